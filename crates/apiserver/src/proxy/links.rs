//! Links in pages that come through the proxy: those to the pod's own paths lead through the proxy again (upstream:
//! `apimachinery/pkg/util/proxy/transport.go`).

use std::io::{self, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::{GzDecoder, GzEncoder};
use futures::future;
use futures::stream::{self, BoxStream, StreamExt};
use http::{HeaderMap, header};

use super::Place;

/// The attributes that hold addresses, by element.
const ADDRESSES: [(&str, &[&str]); 27] = [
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
/// Elements whose content is text, whatever it looks like.
const TEXT: [&str; 5] = ["script", "style", "textarea", "title", "xmp"];
/// A tag that is longer passes as it is: somebody waits for it.
const LONGEST_TAG: usize = 64 << 10;
/// The most compressed input that is processed at once. gzip expands up to a thousandfold.
const MAX_COMPRESSED_CHUNK: usize = 4 << 10;

/// The address as the client has to say it, if it leads to the same place by a path from the top.
pub(super) fn through(address: &str, place: &Place) -> Option<String> {
    let with_host = ["http://", "https://", "//"].iter().find_map(|begin| address.strip_prefix(begin));
    let path = match with_host {
        Some(rest) => {
            let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            (host == place.host).then_some(if path.is_empty() { "/" } else { path })?
        }
        None => Some(address).filter(|address| address.starts_with('/'))?,
    };
    (!path.starts_with(&place.prefix)).then(|| format!("{}{path}", place.prefix))
}

/// What unpacks a page, and what packs it again.
type Packed = (GzDecoder<Vec<u8>>, GzEncoder<Vec<u8>>);

/// A page on its way.
pub(super) struct Page {
    place: Place,
    packed: Option<Packed>,
    /// The beginning of a tag whose end has not come yet.
    held: Vec<u8>,
    /// The element whose text this is.
    text_of: Option<&'static str>,
}

impl Page {
    /// The page that an answer with these headers has, unless it is something else, or packed as nobody here can read.
    pub(super) fn in_answer(headers: &HeaderMap, place: &Place) -> Option<Self> {
        let said = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let kind = said(header::CONTENT_TYPE).split(';').next().unwrap_or_default().trim();
        let is_packed = match said(header::CONTENT_ENCODING) {
            "" | "identity" => false,
            "gzip" => true,
            _ => return None,
        };
        kind.eq_ignore_ascii_case("text/html").then(|| Self::new(place.clone(), is_packed))
    }

    fn new(place: Place, is_packed: bool) -> Self {
        let packed = || (GzDecoder::new(Vec::new()), GzEncoder::new(Vec::new(), Compression::fast()));
        Self { place, packed: is_packed.then(packed), held: Vec::new(), text_of: None }
    }

    /// The page's bytes, as the client gets them.
    pub(super) fn rewrite_all(
        self,
        pieces: BoxStream<'static, io::Result<Bytes>>,
    ) -> BoxStream<'static, io::Result<Bytes>> {
        let limit = if self.packed.is_some() { MAX_COMPRESSED_CHUNK } else { usize::MAX };
        let pieces = pieces.flat_map(move |piece| {
            stream::iter(match piece {
                Ok(piece) => piece.chunks(limit).map(|chunk| Ok(piece.slice_ref(chunk))).collect(),
                Err(error) => vec![Err(error)],
            })
        });
        let rewritten = stream::unfold(Some((pieces, self)), async |state| {
            let (mut pieces, mut page) = state?;
            Some(match pieces.next().await {
                Some(Ok(piece)) => match page.next(Some(&piece)) {
                    Ok(piece) => (Ok(piece.into()), Some((pieces, page))),
                    Err(error) => (Err(error), None),
                },
                Some(Err(error)) => (Err(error), None),
                None => (page.next(None).map(Bytes::from), None),
            })
        });
        rewritten.filter(|piece| future::ready(!piece.as_ref().is_ok_and(Bytes::is_empty))).boxed()
    }

    /// What comes of the next piece, or of the end.
    fn next(&mut self, piece: Option<&[u8]>) -> io::Result<Vec<u8>> {
        let mut packed = self.packed.take();
        let plain = match (&mut packed, piece) {
            (None, piece) => piece.unwrap_or_default().to_vec(),
            (Some((unpack, _)), Some(piece)) => {
                unpack.write_all(piece)?;
                unpack.flush()?;
                std::mem::take(unpack.get_mut())
            }
            (Some((unpack, _)), None) => {
                unpack.try_finish()?;
                std::mem::take(unpack.get_mut())
            }
        };
        let mut out = self.pass(&plain);
        if piece.is_none() {
            out.append(&mut self.held);
        }
        if let Some((_, pack)) = &mut packed {
            pack.write_all(&out)?;
            if piece.is_some() {
                pack.flush()?;
            } else {
                pack.try_finish()?;
            }
            out = std::mem::take(pack.get_mut());
        }
        self.packed = packed;
        Ok(out)
    }

    fn pass(&mut self, piece: &[u8]) -> Vec<u8> {
        let mut all = std::mem::take(&mut self.held);
        all.extend_from_slice(piece);
        let (mut out, mut rest) = (Vec::with_capacity(all.len()), &all[..]);
        while let Some(begin) = rest.iter().position(|byte| *byte == b'<') {
            out.extend_from_slice(&rest[..begin]);
            rest = &rest[begin..];
            let Some(len) = self.markup(rest) else {
                if rest.len() <= LONGEST_TAG {
                    self.held = rest.to_vec();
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

    /// How long the markup is that begins here: a tag, a comment, or the one character of what is text. Nothing when it
    /// is not all there yet.
    fn markup(&self, from: &[u8]) -> Option<usize> {
        if let Some(element) = self.text_of {
            let end = format!("</{element}");
            let begun = from.len().min(end.len());
            if !from[..begun].eq_ignore_ascii_case(&end.as_bytes()[..begun]) {
                return Some(1);
            }
        }
        if from.starts_with(b"<!--") {
            return from.windows(3).skip(4).position(|bytes| bytes == b"-->").map(|at| at + 7);
        }
        let second = from.get(1)?;
        if !second.is_ascii_alphabetic() && !matches!(second, b'/' | b'!' | b'?') {
            return Some(1);
        }
        let mut quote = None;
        for (at, byte) in from.iter().enumerate() {
            match (quote, byte) {
                (None, b'>') => return Some(at + 1),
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
            self.text_of = TEXT.into_iter().find(|element| *element == name);
        }
        let Some((_, addresses)) = ADDRESSES.iter().find(|(element, _)| *element == name) else {
            return out.extend_from_slice(tag);
        };
        let mut copied = 0;
        for (attribute, value) in attributes(text, name.len() + 1) {
            let is_address = addresses.iter().any(|address| attribute.eq_ignore_ascii_case(address));
            if let Some(leads) = is_address.then(|| through(&text[value.clone()], &self.place)).flatten() {
                out.extend_from_slice(&tag[copied..value.start]);
                out.extend_from_slice(leads.as_bytes());
                copied = value.end;
            }
        }
        out.extend_from_slice(&tag[copied..]);
    }
}

/// The attributes of a tag, and where their values stand.
fn attributes(tag: &str, from: usize) -> Vec<(&str, std::ops::Range<usize>)> {
    let (bytes, mut at, mut found) = (tag.as_bytes(), from, Vec::new());
    let skip = |at: usize, what: &dyn Fn(u8) -> bool| {
        bytes[at..].iter().position(|byte| !what(*byte)).map_or(bytes.len(), |len| at + len)
    };
    let is_space = |byte: u8| byte.is_ascii_whitespace();
    loop {
        let begin = skip(at, &|byte| is_space(byte) || byte == b'/');
        let end = skip(begin, &|byte| !is_space(byte) && !matches!(byte, b'=' | b'>' | b'/'));
        if begin == end {
            return found;
        }
        at = skip(end, &is_space);
        if bytes.get(at) != Some(&b'=') {
            continue;
        }
        at = skip(at + 1, &is_space);
        let value = match bytes.get(at) {
            Some(quote @ (b'"' | b'\'')) => at + 1..skip(at + 1, &|byte| byte != *quote),
            _ => at..skip(at, &|byte| !is_space(byte) && byte != b'>'),
        };
        at = if value.start > at { value.end + 1 } else { value.end }.min(bytes.len());
        found.push((&tag[begin..end], value));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// What pages are made of, and what is broken about many.
    const PIECES: [&str; 21] = [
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

    fn place() -> Place {
        Place { host: "10.42.0.7:80".into(), prefix: PREFIX.into(), path: "/".into() }
    }

    /// What comes of a page, however it is cut into pieces, packed or not.
    fn passed(page: &str) -> String {
        let pack = |text: &str| {
            let mut pack = GzEncoder::new(Vec::new(), Compression::fast());
            pack.write_all(text.as_bytes()).expect("packed");
            pack.finish().expect("packed")
        };
        let whole = [(page.len(), false), (1, false), (7, true)].map(|(size, is_packed)| {
            let mut way = Page::new(place(), is_packed);
            let bytes = if is_packed { pack(page) } else { page.as_bytes().to_vec() };
            let pieces = bytes.chunks(size).map(Some).chain([None]);
            let out: Vec<u8> = pieces.flat_map(|piece| way.next(piece).expect("a piece")).collect();
            if !is_packed {
                return String::from_utf8(out).expect("text");
            }
            let mut unpack = GzDecoder::new(Vec::new());
            unpack.write_all(&out).expect("unpacked");
            String::from_utf8(unpack.finish().expect("unpacked")).expect("text")
        });
        assert!(whole.iter().all(|page| *page == whole[0]), "{whole:?}");
        whole[0].clone()
    }

    #[test]
    fn links_from_the_top_lead_through_the_proxy_again() {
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
            assert_eq!(passed(page), expect.replace('P', PREFIX));
        }
    }

    #[test]
    fn redirects_to_the_same_place_lead_through_the_proxy_again() {
        let same = Some(format!("{PREFIX}/login?next=a"));
        assert_eq!(through("/login?next=a", &place()), same);
        assert_eq!(through("http://10.42.0.7:80/login?next=a", &place()), same);
        for other in ["https://example.com/login", "login"] {
            assert_eq!(through(other, &place()), None);
        }
    }

    #[test]
    fn everything_else_of_a_page_stays_as_it_is() {
        for page in [
            "<a href=\"https://example.com/a\">1 < 2 & 3</a>",
            "<a href=\"next\" title=\"/not-a-link\"><p cite=/a>",
            &format!("<a href=\"{PREFIX}/there\">"),
            "<!-- <a href=\"/a\"> --><!DOCTYPE html>",
            "an end in <a href=\"/a",
        ] {
            assert_eq!(passed(page), page);
        }
    }
    proptest! {
        #[test]
        fn whatever_a_page_has_only_links_change_and_however_it_is_cut(
            pieces in prop::collection::vec(prop::sample::select(&PIECES), 1..40),
        ) {
            let page = pieces.concat();
            prop_assert_eq!(passed(&page).replace(PREFIX, ""), page);
        }
    }
}
