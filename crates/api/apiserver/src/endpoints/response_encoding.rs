//! Encodes responses as the client requested: pretty-printed JSON, YAML or protobuf, optionally compressed (upstream:
//! apiserver/pkg/endpoints/handlers/responsewriters, negotiation).

use std::io::Write as _;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue, USER_AGENT, VARY,
};
use http::{HeaderMap, Uri};
use serde_json::Value;

use crate::endpoints::body::Body;
use crate::endpoints::negotiate::{self, MediaType, ResponseShape};
use crate::endpoints::query::Query;
use crate::endpoints::respond::ApiResponse;
use crate::metrics::exposition;

/// Smaller responses are not compressed (upstream: `defaultGzipThresholdBytes`) and are encoded inline.
const GZIP_THRESHOLD_BYTES: usize = 128 << 10;
/// The gzip compression level (upstream: `defaultGzipContentEncodingLevel`).
const GZIP_LEVEL: u32 = 1;
/// User agents that get pretty-printed output by default (upstream: `isPrettyPrint`).
const PRETTY_USER_AGENTS: [&str; 3] = ["curl", "Wget", "Mozilla/5.0"];

/// The negotiated format and encoding of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResponseFormat {
    pretty: bool,
    media_type: MediaType,
    gzip: bool,
}

impl ResponseFormat {
    pub(crate) fn negotiate(uri: &Uri, headers: &HeaderMap) -> Self {
        let is_api_path = uri.path().starts_with("/api");
        Self {
            // Upstream always pretty-prints `/version`.
            pretty: uri.path() == "/version" || (is_api_path && wants_pretty(uri, headers)),
            media_type: if is_api_path {
                negotiate::media_type(headers, ResponseShape::Single, true)
            } else {
                MediaType::Json
            },
            gzip: accepts_gzip(headers),
        }
    }

    /// Re-encodes a response in this format. Streamed bodies are unchanged.
    pub(crate) async fn apply(self, mut response: ApiResponse) -> ApiResponse {
        if !self.pretty && self.media_type == MediaType::Json && !self.gzip {
            return response;
        }
        let content_type =
            response.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
        let is_json = content_type == b"application/json";
        let is_metrics = exposition::is_metrics(content_type);
        // Like Prometheus' client libraries, compress metrics of any size.
        let gzip_threshold = if is_metrics { 0 } else { GZIP_THRESHOLD_BYTES };
        // Non-JSON bodies are only compressed.
        let is_compressed = self.gzip && (is_metrics || content_type.ends_with(b"+protobuf"));
        if !is_json && !is_compressed {
            return response;
        }
        let Some(body) = response.body_mut().take_buffered() else { return response };
        let encoded = if body.len() > GZIP_THRESHOLD_BYTES {
            // Encoding takes milliseconds per megabyte, so keep it off the async workers.
            let plain = body.clone();
            let encoded =
                tokio::task::spawn_blocking(move || self.encode(plain, is_json, gzip_threshold)).await;
            encoded.unwrap_or(EncodedBody { bytes: body, media_type: None, is_compressed: false })
        } else {
            self.encode(body, is_json, gzip_threshold)
        };
        let headers = response.headers_mut();
        if let Some(media_type) = encoded.media_type {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type.name()));
        }
        if encoded.is_compressed {
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        headers.remove(CONTENT_LENGTH);
        *response.body_mut() = Body::full(encoded.bytes);
        response
    }

    fn encode(self, body: Bytes, is_json: bool, gzip_threshold: usize) -> EncodedBody {
        let transcoded = if is_json { self.transcode(&body) } else { None };
        let (mut bytes, media_type) = match transcoded {
            Some((bytes, media_type)) => (bytes, Some(media_type)),
            None => (body, None),
        };
        let compressed = if self.gzip && bytes.len() > gzip_threshold { gzip(&bytes) } else { None };
        let is_compressed = compressed.is_some();
        if let Some(compressed) = compressed {
            bytes = compressed;
        }
        EncodedBody { bytes, media_type, is_compressed }
    }

    /// Converts JSON to the negotiated format. Returns `None` to send it unchanged.
    fn transcode(self, json: &[u8]) -> Option<(Bytes, MediaType)> {
        match self.media_type {
            MediaType::Yaml => {
                let value: Value = serde_json::from_slice(json).ok()?;
                Some((apimachinery::yaml::to_string(&value).into(), MediaType::Yaml))
            }
            MediaType::Protobuf => {
                let transcoded = apimachinery::protobuf::encode(json);
                // Falling back is safe: protobuf clients also decode JSON, based on the `Content-Type`.
                let transcoded = transcoded.inspect_err(
                    |error| tracing::warn!(%error, "cannot encode the response as protobuf; sending JSON"),
                );
                Some((transcoded.ok()??.into(), MediaType::Protobuf))
            }
            MediaType::Json => self.pretty.then(|| (indented(json).into(), MediaType::Json)),
        }
    }
}

/// A response body in the negotiated format.
struct EncodedBody {
    bytes: Bytes,
    /// The new media type, if the body was transcoded.
    media_type: Option<MediaType>,
    is_compressed: bool,
}

fn wants_pretty(uri: &Uri, headers: &HeaderMap) -> bool {
    match Query::parse(uri.query().unwrap_or_default()).get("pretty") {
        // Upstream: `strconv.ParseBool`.
        Some(value) => matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True"),
        None => {
            let agent = headers.get(USER_AGENT).map(HeaderValue::as_bytes).unwrap_or_default();
            PRETTY_USER_AGENTS.iter().any(|client| agent.starts_with(client.as_bytes()))
        }
    }
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT_ENCODING).into_iter().filter_map(|v| v.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|encoding| encoding.trim() == "gzip")
}

fn gzip(plain: &[u8]) -> Option<Bytes> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(plain.len() / 8), Compression::new(GZIP_LEVEL));
    encoder.write_all(plain).ok()?;
    encoder.finish().ok().map(Bytes::from)
}

/// Indents JSON like Go's `json.Indent`.
fn indented(json: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(json.len() * 2);
    let (mut depth, mut in_string, mut escaped) = (0_usize, false, false);
    let mut bytes = json.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        if in_string {
            out.push(byte);
            in_string = escaped || byte != b'"';
            escaped = !escaped && byte == b'\\';
            continue;
        }
        match byte {
            b'{' | b'[' => {
                out.push(byte);
                if matches!(bytes.peek(), Some(b'}' | b']')) {
                    out.extend(bytes.next());
                } else {
                    depth += 1;
                    new_line(&mut out, depth);
                }
            }
            b'}' | b']' => {
                depth = depth.saturating_sub(1);
                new_line(&mut out, depth);
                out.push(byte);
            }
            b',' => {
                out.push(byte);
                new_line(&mut out, depth);
            }
            b':' => out.extend_from_slice(b": "),
            b' ' | b'\n' | b'\r' | b'\t' => {}
            _ => {
                in_string = byte == b'"';
                out.push(byte);
            }
        }
    }
    out
}

fn new_line(out: &mut Vec<u8>, depth: usize) {
    out.push(b'\n');
    out.extend(std::iter::repeat_n(b' ', depth * 2));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn indenting_preserves_json() {
        let value = json!({"a": {"b": [1, "x, {\"y\": 2}\\", []], "c": {}}, "d": null});
        let pretty = indented(format!("{value}\n").as_bytes());
        assert_eq!(serde_json::from_slice::<Value>(&pretty).expect("JSON"), value);
        assert_eq!(
            String::from_utf8(pretty).expect("text"),
            serde_json::to_string_pretty(&value).expect("JSON")
        );
    }

    #[test]
    fn interactive_clients_get_pretty_json_by_default() {
        let check = |uri: &str, agent: &str, expect: bool| {
            let mut headers = HeaderMap::new();
            headers.insert(USER_AGENT, agent.parse().expect("a header value"));
            let format = ResponseFormat::negotiate(&uri.parse().expect("a URI"), &headers);
            assert_eq!(format.pretty, expect, "{uri} {agent}");
        };
        check("/api/v1/pods", "curl/8.5.0", true);
        check("/api/v1/pods?pretty=false", "curl/8.5.0", false);
        check("/api/v1/pods?pretty=true", "kubectl/v1.36", true);
        check("/api/v1/pods", "kubectl/v1.36", false);
        check("/openapi/v3", "curl/8.5.0", false);
        check("/version", "kubectl/v1.36", true);
    }
}
