//! Conditional responses: sets `ETag`, and returns 304 if the client's copy is current (RFC 9110 section 13).

use bytes::Bytes;
use http::StatusCode;
use http::header::{ETAG, HeaderMap, HeaderValue, IF_NONE_MATCH};
use serde_json::Value;
use sha2::{Digest, Sha512};

use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};

/// Returns the SHA-512 hash in uppercase hex, as upstream uses for these documents.
pub(crate) fn hash(bytes: &[u8]) -> String {
    hex::encode_upper(Sha512::digest(bytes))
}

/// Returns a conditional JSON response.
pub(crate) fn json(request: &Request, value: &Value) -> ApiResponse {
    typed(request, "application/json", serde_json::to_vec(value).expect("JSON values always serialize"))
}

/// Returns a response of the given media type, or 304 if the `ETag` matches.
pub(crate) fn typed(request: &Request, media_type: &'static str, bytes: impl Into<Bytes>) -> ApiResponse {
    let bytes = bytes.into();
    let tag = entity_tag(&bytes);
    with_etag(media_type, &tag, (!matches_etag(&request.headers, &tag)).then_some(bytes))
}

/// Returns the `ETag` of a body.
pub(crate) fn entity_tag(bytes: &[u8]) -> String {
    format!("\"{}\"", hash(bytes))
}

/// Returns whether the request's `If-None-Match` matches the tag.
pub(crate) fn matches_etag(headers: &HeaderMap, tag: &str) -> bool {
    let candidate = headers.get_all(IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    candidate.flat_map(|list| list.split(',')).any(|candidate| {
        let candidate = candidate.trim();
        candidate == "*" || candidate.strip_prefix("W/").unwrap_or(candidate) == tag
    })
}

/// Returns a response with this tag: a 200 with the body, or a 304 without one.
pub(crate) fn with_etag(media_type: &'static str, tag: &str, body: Option<Bytes>) -> ApiResponse {
    let status = if body.is_some() { StatusCode::OK } else { StatusCode::NOT_MODIFIED };
    let mut response = respond::typed(status, media_type, body.unwrap_or_default());
    if let Ok(tag) = HeaderValue::from_str(tag) {
        response.headers_mut().insert(ETAG, tag);
    }
    response
}
