//! Answers, and what browsers must know of each.

use bytes::Bytes;
use http::header::{
    ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, REFERRER_POLICY,
    SET_COOKIE, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderValue, Response, StatusCode};
use http_body::Body;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};

use crate::error::Error;

/// What an answer carries.
pub(super) type Content = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

/// For what is no page of ours: a pod behind the API's proxy may answer with one, which must not act as ours.
const DATA_CSP: &str = "default-src 'none'; frame-ancestors 'none'; sandbox";
/// What other sites may do with an answer: nothing.
const CROSS_ORIGIN_HEADERS: [(HeaderName, &str); 2] = [
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
];

/// A body of any kind.
pub(super) fn content<B>(body: B) -> Content
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    body.map_err(Into::into).boxed_unsync()
}

/// An answer that is known as a whole.
pub(super) fn buffered(code: StatusCode, media_type: &str, body: impl Into<Bytes>) -> Response<Content> {
    let mut response = Response::new(content(Full::new(body.into())));
    *response.status_mut() = code;
    if let Ok(media_type) = HeaderValue::from_str(media_type) {
        response.headers_mut().insert(CONTENT_TYPE, media_type);
    }
    response
}

/// Data.
pub(super) fn json(code: StatusCode, value: &Value) -> Response<Content> {
    buffered(code, "application/json", value.to_string())
}

/// A refusal as the API says it.
pub(super) fn status_error(code: StatusCode, message: &str) -> Response<Content> {
    let status = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code.as_u16(),
        "message": message});
    json(code, &status)
}

/// What went wrong, as a `Status`.
pub(super) fn status_of(error: &Error) -> Value {
    let (code, reason, message) = match error {
        Error::Server(refusal) => (refusal.code, refusal.reason.as_str(), refusal.message.clone()),
        Error::NotRunning { .. } | Error::Unreachable(_) => {
            (StatusCode::BAD_GATEWAY.as_u16(), "ServiceUnavailable", error.to_string())
        }
        Error::Plain(_) | Error::Exit(_) => {
            (StatusCode::BAD_REQUEST.as_u16(), "BadRequest", error.to_string())
        }
    };
    let message = message.strip_prefix("error: ").unwrap_or(&message);
    json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason,
        "message": message})
}

/// [`status_of`] as an answer.
pub(super) fn failure(error: &Error) -> Response<Content> {
    let status = status_of(error);
    let code = status["code"].as_u64().and_then(|code| u16::try_from(code).ok());
    let code = code.and_then(|code| StatusCode::from_u16(code).ok()).unwrap_or(StatusCode::BAD_GATEWAY);
    json(code, &status)
}

/// Adds what every answer says to browsers; those that are pages have said their policy already.
pub(super) fn with_security_headers(mut response: Response<Content>) -> Response<Content> {
    let headers = response.headers_mut();
    headers.entry(CONTENT_SECURITY_POLICY).or_insert(HeaderValue::from_static(DATA_CSP));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    for (name, value) in CROSS_ORIGIN_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Takes from an answer of the API, or of a pod behind it, what would speak for this page.
pub(super) fn as_data<B>(mut response: Response<B>) -> Response<B> {
    for name in [CONTENT_SECURITY_POLICY, SET_COOKIE, ACCESS_CONTROL_ALLOW_ORIGIN] {
        response.headers_mut().remove(name);
    }
    response
}
