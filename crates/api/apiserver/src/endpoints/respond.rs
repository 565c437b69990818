//! Helpers that build responses, error responses and headers.

use std::io;

use apimachinery::status::Status;
use bytes::Bytes;
use futures::stream::BoxStream;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WARNING};
use http::{Response, StatusCode};
use http_body::Body as _;
use serde_json::Value;

use crate::endpoints::body::Body;

/// A `Warning:` header is at most this long (upstream: apiserver/pkg/endpoints/filters/warning.go).
const MAX_WARNING_BYTES: usize = 256;
/// The maximum number of warnings per response.
const MAX_WARNINGS: usize = 16;

pub(crate) type ApiResponse = Response<Body>;

/// Builds a response from serialized JSON.
pub(crate) fn json_bytes(code: StatusCode, bytes: impl Into<Bytes>) -> ApiResponse {
    typed(code, "application/json", bytes)
}

/// Builds a response from a JSON value.
pub(crate) fn json_value(code: StatusCode, value: &Value) -> ApiResponse {
    let mut bytes = serde_json::to_vec(value).expect("JSON values always serialize");
    // Like upstream's encoder, end with a newline for terminal output.
    bytes.push(b'\n');
    json_bytes(code, bytes)
}

/// Builds a health check response. `verbose` lists the checks (upstream: apiserver/pkg/server/healthz).
pub(crate) fn health(check: &str, verbose: bool) -> ApiResponse {
    let body = if verbose { format!("[+]ping ok\n{check} check passed\n") } else { "ok".to_owned() };
    typed(StatusCode::OK, "text/plain; charset=utf-8", body)
}

/// Strips the body for a HEAD request. HTTP/1 does this automatically, but HTTP/2 does not.
pub(crate) fn without_body(mut response: ApiResponse) -> ApiResponse {
    if let Some(length) = response.body().size_hint().exact().filter(|length| *length > 0) {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    *response.body_mut() = Body::empty();
    response
}

/// Builds a response with the given media type.
pub(crate) fn typed(code: StatusCode, media_type: &'static str, bytes: impl Into<Bytes>) -> ApiResponse {
    let mut response = Response::new(Body::full(bytes));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

/// Builds a streaming response with the given media type.
pub(crate) fn stream(media_type: &'static str, chunks: BoxStream<'static, io::Result<Bytes>>) -> ApiResponse {
    let mut response = typed(StatusCode::OK, media_type, Bytes::new());
    *response.body_mut() = Body::stream(chunks);
    response
}

/// Builds an error response, with a `Retry-After` header if the status has a retry delay (RFC 9110 section 10.2.3).
pub(crate) fn error_response(status: &Status) -> ApiResponse {
    let code = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = json_value(code, &status.to_json());
    if let Some(seconds) = status.details["retryAfterSeconds"].as_u64().filter(|seconds| *seconds > 0) {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}

/// Adds a retry delay to a status, which makes clients retry automatically.
pub(crate) fn with_retry_after(mut status: Status, seconds: u64) -> Status {
    status.details["retryAfterSeconds"] = seconds.into();
    status
}

/// Adds `Warning:` headers (RFC 9111 section 5.5, KEP-1693).
pub(crate) fn with_warnings(mut response: ApiResponse, warnings: &[String]) -> ApiResponse {
    for warning in warnings.iter().take(MAX_WARNINGS) {
        let mut text: String = warning.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        if text.len() > MAX_WARNING_BYTES {
            let end = (0..=MAX_WARNING_BYTES).rev().find(|index| text.is_char_boundary(*index)).unwrap_or(0);
            text.truncate(end);
        }
        let quoted = text.replace('\\', r"\\").replace('"', r#"\""#);
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - \"{quoted}\"").as_bytes()) {
            response.headers_mut().append(WARNING, value);
        }
    }
    response
}
