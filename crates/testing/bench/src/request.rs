//! API requests whose response body is ignored.

use anyhow::Result;
use kube::Client;
use serde::de::IgnoredAny;
use serde_json::Value;

/// Sends a request and returns only whether it succeeded. PATCH uses a JSON merge patch.
pub(crate) async fn send_request(
    client: &Client,
    verb: &str,
    path: &str,
    body: &Value,
) -> Result<(), kube::Error> {
    let content_type = if verb == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let request = http::Request::builder()
        .method(verb)
        .uri(path)
        .header(http::header::CONTENT_TYPE, content_type)
        .body(body.to_string().into_bytes())
        .map_err(kube::Error::HttpError)?;
    client.request::<IgnoredAny>(request).await.map(drop)
}
