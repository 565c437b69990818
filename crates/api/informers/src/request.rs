//! Sends a JSON request and decodes the response.

use http::{Method, Request};
use kube::Client;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Sends `body` (none if null) and returns the response. A PATCH is a JSON merge patch (RFC 7396).
///
/// # Errors
///
/// Fails if the server rejects the request or is unreachable.
pub async fn send_json(
    client: &Client,
    method: Method,
    path: &str,
    body: &Value,
) -> Result<Value, kube::Error> {
    send_for(client, method, path, body).await
}

/// Like [`send_json`], but decodes the response as `T`.
pub(crate) async fn send_for<T: DeserializeOwned>(
    client: &Client,
    method: Method,
    path: &str,
    body: &Value,
) -> Result<T, kube::Error> {
    let content_type =
        if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let bytes =
        if body.is_null() { Vec::new() } else { serde_json::to_vec(body).expect("writing to memory") };
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(http::header::CONTENT_TYPE, content_type)
        .body(bytes)
        .map_err(kube::Error::HttpError)?;
    client.request(request).await
}
