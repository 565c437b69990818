//! Rewrites links in proxied HTML so that those to the backend's own paths go through the proxy (upstream:
//! `apimachinery/pkg/util/proxy/transport.go`).

use std::io::{self, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::{GzDecoder, GzEncoder};
use futures::future;
use futures::stream::{self, BoxStream, StreamExt};
use http::{HeaderMap, header};

use super::ProxyTarget;

/// The attributes that contain URLs, by element.
const URL_ATTRIBUTES: [(&str, &[&str]); 27] = [
    ("a", &["href"]),
    ("applet", &["codebase"]),
    ("area", &["href"]),
    ("audio", &["src"]),
    ("base", &["href"]),
    ("blockquote", &["cite"]),
    ("body", &["background"]),
    ("button", &["formaction"]),
    ("command", &["icon"]),
    ("del", &["cite"]),
    ("embed", &["src"]),
    ("form", &["action"]),
    ("frame", &["longdesc", "src"]),
    ("head", &["profile"]),
    ("html", &["manifest"]),
    ("iframe", &["longdesc", "src"]),
    ("img", &["longdesc", "src", "usemap"]),
    ("input", &["formaction", "src", "usemap"]),
    ("ins", &["cite"]),
    ("link", &["href"]),
    ("object", &["classid", "codebase", "data", "usemap"]),
    ("q", &["cite"]),
    ("script", &["src"]),
    ("source", &["src"]),
    ("track", &["src"]),
    ("video", &["poster", "src"]),
    ("xml", &["src"]),
];
/// Elements whose content is raw text, not markup.
const RAW_TEXT_ELEMENTS: [&str; 5] = ["script", "style", "textarea", "title", "xmp"];
/// Longer tags pass through unchanged, so that buffering does not stall the client.
const MAX_TAG_BYTES: usize = 64 << 10;
/// The most compressed input that is processed at once. gzip expands up to a thousandfold.
const MAX_COMPRESSED_CHUNK: usize = 4 << 10;

/// Returns the URL with the proxy prefix, if it is an absolute path or URL on the same backend.
pub(super) fn rewrite_url(url: &str, backend: &ProxyTarget) -> Option<String> {
    let with_host = ["http://", "https://", "//"].iter().find_map(|begin| url.strip_prefix(begin));
    let path = match with_host {
        Some(rest) => {
            let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            (host == backend.host).then_some(if path.is_empty() { "/" } else { path })?
        }
        None => Some(url).filter(|url| url.starts_with('/'))?,
    };
    (!path.starts_with(&backend.prefix)).then(|| format!("{}{path}", backend.prefix))
}

/// The gzip decoder and encoder for a compressed page.
type GzipCodec = (GzDecoder<Vec<u8>>, GzEncoder<Vec<u8>>);

/// A streaming link rewriter for one HTML response.
pub(super) struct HtmlRewriter {
    backend: ProxyTarget,
    gzip: Option<GzipCodec>,
    /// The buffered start of an incomplete tag.
    partial_tag: Vec<u8>,
    /// The raw text element that is currently open.
    raw_text_element: Option<&'static str>,
}

impl HtmlRewriter {
    /// Returns a rewriter if the response is HTML in a supported content encoding.
    pub(super) fn for_response(headers: &HeaderMap, backend: &ProxyTarget) -> Option<Self> {
        let header_value = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let kind = header_value(header::CONTENT_TYPE).split(';').next().unwrap_or_default().trim();
        let is_gzip = match header_value(header::CONTENT_ENCODING) {
            "" | "identity" => false,
            "gzip" => true,
            _ => return None,
        };
        kind.eq_ignore_ascii_case("text/html").then(|| Self::new(backend.clone(), is_gzip))
    }

    fn new(backend: ProxyTarget, is_gzip: bool) -> Self {
        let gzip = || (GzDecoder::new(Vec::new()), GzEncoder::new(Vec::new(), Compression::fast()));
        Self { backend, gzip: is_gzip.then(gzip), partial_tag: Vec::new(), raw_text_element: None }
    }

    /// Returns the body stream with its links rewritten.
    pub(super) fn rewrite_all(
        self,
        chunks: BoxStream<'static, io::Result<Bytes>>,
    ) -> BoxStream<'static, io::Result<Bytes>> {
        let limit = if self.gzip.is_some() { MAX_COMPRESSED_CHUNK } else { usize::MAX };
        let chunks = chunks.flat_map(move |data| {
            stream::iter(match data {
                Ok(data) => data.chunks(limit).map(|chunk| Ok(data.slice_ref(chunk))).collect(),
                Err(error) => vec![Err(error)],
            })
        });
        let rewritten = stream::unfold(Some((chunks, self)), async |state| {
            let (mut chunks, mut page) = state?;
            Some(match chunks.next().await {
                Some(Ok(data)) => match page.process_chunk(Some(&data)) {
                    Ok(data) => (Ok(data.into()), Some((chunks, page))),
                    Err(error) => (Err(error), None),
                },
                Some(Err(error)) => (Err(error), None),
                None => (page.process_chunk(None).map(Bytes::from), None),
            })
        });
        rewritten.filter(|data| future::ready(!data.as_ref().is_ok_and(Bytes::is_empty))).boxed()
    }

    /// Returns the output for the next chunk. `None` marks the end of the input.
    fn process_chunk(&mut self, data: Option<&[u8]>) -> io::Result<Vec<u8>> {
        let mut gzip = self.gzip.take();
        let plain = match (&mut gzip, data) {
            (None, data) => data.unwrap_or_default().to_vec(),
            (Some((decoder, _)), Some(data)) => {
                decoder.write_all(data)?;
                decoder.flush()?;
                std::mem::take(decoder.get_mut())
            }
            (Some((decoder, _)), None) => {
                decoder.try_finish()?;
                std::mem::take(decoder.get_mut())
            }
        };
        let mut out = self.rewrite_chunk(&plain);
        if data.is_none() {
            out.append(&mut self.partial_tag);
        }
        if let Some((_, encoder)) = &mut gzip {
            encoder.write_all(&out)?;
            if data.is_some() {
                encoder.flush()?;
            } else {
                encoder.try_finish()?;
            }
            out = std::mem::take(encoder.get_mut());
        }
        self.gzip = gzip;
        Ok(out)
    }

    fn rewrite_chunk(&mut self, data: &[u8]) -> Vec<u8> {
        let mut all = std::mem::take(&mut self.partial_tag);
        all.extend_from_slice(data);
        let (mut out, mut rest) = (Vec::with_capacity(all.len()), &all[..]);
        while let Some(begin) = rest.iter().position(|byte| *byte == b'<') {
            out.extend_from_slice(&rest[..begin]);
            rest = &rest[begin..];
            let Some(len) = self.markup_len(rest) else {
                if rest.len() <= MAX_TAG_BYTES {
                    self.partial_tag = rest.to_vec();
                    return out;
                }
                break;
            };
            self.rewrite(&rest[..len], &mut out);
            rest = &rest[len..];
        }
        out.extend_from_slice(rest);
        out
    }

    /// Returns the length of the tag or comment at the start of the input, 1 for a literal `<`, or `None` if it is
    /// incomplete.
    fn markup_len(&self, input: &[u8]) -> Option<usize> {
        if let Some(element) = self.raw_text_element {
            let end = format!("</{element}");
            let prefix_len = input.len().min(end.len());
            if !input[..prefix_len].eq_ignore_ascii_case(&end.as_bytes()[..prefix_len]) {
                return Some(1);
            }
        }
        if input.starts_with(b"<!--") {
            return input.windows(3).skip(4).position(|bytes| bytes == b"-->").map(|pos| pos + 7);
        }
        let second = input.get(1)?;
        if !second.is_ascii_alphabetic() && !matches!(second, b'/' | b'!' | b'?') {
            return Some(1);
        }
        let mut quote = None;
        for (pos, byte) in input.iter().enumerate() {
            match (quote, byte) {
                (None, b'>') => return Some(pos + 1),
                (None, b'"' | b'\'') => quote = Some(*byte),
                (Some(open), byte) if open == *byte => quote = None,
                _ => {}
            }
        }
        None
    }

    fn rewrite(&mut self, tag: &[u8], out: &mut Vec<u8>) {
        let Ok(text) = std::str::from_utf8(tag) else { return out.extend_from_slice(tag) };
        let name =
            text.trim_start_matches('<').split(|c: char| !c.is_ascii_alphanumeric() && c != '/').next();
        let name = name.unwrap_or_default().trim_end_matches('/').to_ascii_lowercase();
        if text.len() > 1 {
            self.raw_text_element = RAW_TEXT_ELEMENTS.into_iter().find(|element| *element == name);
        }
        let Some((_, url_attributes)) = URL_ATTRIBUTES.iter().find(|(element, _)| *element == name) else {
            return out.extend_from_slice(tag);
        };
        let mut copied = 0;
        for (attribute, value) in attributes(text, name.len() + 1) {
            let is_url = url_attributes.iter().any(|address| attribute.eq_ignore_ascii_case(address));
            if let Some(new_url) = is_url.then(|| rewrite_url(&text[value.clone()], &self.backend)).flatten()
            {
                out.extend_from_slice(&tag[copied..value.start]);
                out.extend_from_slice(new_url.as_bytes());
                copied = value.end;
            }
        }
        out.extend_from_slice(&tag[copied..]);
    }
}

/// Returns a tag's attribute names and the byte ranges of their values.
fn attributes(tag: &str, start: usize) -> Vec<(&str, std::ops::Range<usize>)> {
    let (bytes, mut pos, mut found) = (tag.as_bytes(), start, Vec::new());
    let skip = |pos: usize, predicate: &dyn Fn(u8) -> bool| {
        bytes[pos..].iter().position(|byte| !predicate(*byte)).map_or(bytes.len(), |len| pos + len)
    };
    let is_space = |byte: u8| byte.is_ascii_whitespace();
    loop {
        let begin = skip(pos, &|byte| is_space(byte) || byte == b'/');
        let end = skip(begin, &|byte| !is_space(byte) && !matches!(byte, b'=' | b'>' | b'/'));
        if begin == end {
            return found;
        }
        pos = skip(end, &is_space);
        if bytes.get(pos) != Some(&b'=') {
            continue;
        }
        pos = skip(pos + 1, &is_space);
        let value = match bytes.get(pos) {
            Some(quote @ (b'"' | b'\'')) => pos + 1..skip(pos + 1, &|byte| byte != *quote),
            _ => pos..skip(pos, &|byte| !is_space(byte) && byte != b'>'),
        };
        pos = if value.start > pos { value.end + 1 } else { value.end }.min(bytes.len());
        found.push((&tag[begin..end], value));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Well-formed and malformed HTML fragments.
    const FRAGMENTS: [&str; 21] = [
        "<a href=\"/x\">",
        "<img src=/y alt='",
        "<script>",
        "</script>",
        "<textarea",
        "</TextArea >",
        "<!--",
        "-->",
        "<",
        ">",
        "/",
        "\"",
        "'",
        "=",
        " ",
        " href=",
        " src",
        "/z",
        "é",
        "<!doctype html>",
        "words",
    ];

    const PREFIX: &str = "/api/v1/namespaces/default/pods/p/proxy";

    fn backend() -> ProxyTarget {
        ProxyTarget { host: "10.42.0.7:80".into(), prefix: PREFIX.into(), path: "/".into() }
    }

    /// Rewrites a page, asserting that chunking and compression do not affect the result.
    fn rewrite_page(page: &str) -> String {
        let encoder = |text: &str| {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(text.as_bytes()).expect("packed");
            encoder.finish().expect("packed")
        };
        let outputs = [(page.len(), false), (1, false), (7, true)].map(|(size, is_gzip)| {
            let mut rewriter = HtmlRewriter::new(backend(), is_gzip);
            let bytes = if is_gzip { encoder(page) } else { page.as_bytes().to_vec() };
            let chunks = bytes.chunks(size).map(Some).chain([None]);
            let out: Vec<u8> =
                chunks.flat_map(|data| rewriter.process_chunk(data).expect("a piece")).collect();
            if !is_gzip {
                return String::from_utf8(out).expect("text");
            }
            let mut decoder = GzDecoder::new(Vec::new());
            decoder.write_all(&out).expect("unpacked");
            String::from_utf8(decoder.finish().expect("unpacked")).expect("text")
        });
        assert!(outputs.iter().all(|page| *page == outputs[0]), "{outputs:?}");
        outputs[0].clone()
    }

    #[test]
    fn absolute_links_get_proxy_prefix() {
        for (page, expect) in [
            (r#"<a href="/rewriteme">test</a>"#, r#"<a href="P/rewriteme">test</a>"#),
            ("<A class=x HREF = '/a?b=1&amp;c'>a</A>", "<A class=x HREF = 'P/a?b=1&amp;c'>a</A>"),
            (r"<img alt src=/i.png><br/>", r"<img alt src=P/i.png><br/>"),
            ("<form action=\"http://10.42.0.7:80\">", "<form action=\"P/\">"),
            (
                "<script src=/x.js>if (a<b) '<a href=\"/no\">'</script><a href=/y>",
                "<script src=P/x.js>if (a<b) '<a href=\"/no\">'</script><a href=P/y>",
            ),
        ] {
            assert_eq!(rewrite_page(page), expect.replace('P', PREFIX));
        }
    }

    #[test]
    fn same_host_redirects_get_proxy_prefix() {
        let same = Some(format!("{PREFIX}/login?next=a"));
        assert_eq!(rewrite_url("/login?next=a", &backend()), same);
        assert_eq!(rewrite_url("http://10.42.0.7:80/login?next=a", &backend()), same);
        for other in ["https://example.com/login", "login"] {
            assert_eq!(rewrite_url(other, &backend()), None);
        }
    }

    #[test]
    fn other_html_is_unchanged() {
        for page in [
            "<a href=\"https://example.com/a\">1 < 2 & 3</a>",
            "<a href=\"next\" title=\"/not-a-link\"><p cite=/a>",
            &format!("<a href=\"{PREFIX}/there\">"),
            "<!-- <a href=\"/a\"> --><!DOCTYPE html>",
            "an end in <a href=\"/a",
        ] {
            assert_eq!(rewrite_page(page), page);
        }
    }
    proptest! {
        #[test]
        fn whatever_a_page_has_only_links_change_and_however_it_is_cut(
            chunks in prop::collection::vec(prop::sample::select(&FRAGMENTS), 1..40),
        ) {
            let page = chunks.concat();
            prop_assert_eq!(rewrite_page(&page).replace(PREFIX, ""), page);
        }
    }
}
