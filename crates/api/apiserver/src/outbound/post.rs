//! JSON POST requests over pooled connections.

use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, USER_AGENT};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use registry::admission::webhooks::ClientConfig;
use serde_json::Value;

use super::Outbound;

/// The maximum response size. A conversion response can hold a whole page of objects.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// The maximum number of bytes of an unstructured response that an error quotes.
const MAX_ERROR_BODY_BYTES: usize = 2048;

impl Outbound {
    /// Posts JSON and returns the parsed response within `timeout`. Errors are returned to the API client and are
    /// worded like Go's.
    pub(crate) async fn post_json(
        &self,
        config: &ClientConfig,
        query: &str,
        body: &Value,
        timeout: Duration,
    ) -> Result<Value, String> {
        let url = format!("{}{query}", config.url());
        let post_error = |reason: String| format!("Post {url:?}: {reason}");
        let uri: Uri = url.parse().map_err(|error| format!("invalid URL {url:?}: {error}"))?;
        let body = Bytes::from(body.to_string());
        let call = async {
            let (status, response) = self.post(config, &uri, body).await.map_err(post_error)?;
            parse_response(status, &response)
        };
        tokio::time::timeout(timeout, call)
            .await
            .unwrap_or_else(|_| Err(post_error("context deadline exceeded".to_owned())))
    }

    async fn post(
        &self,
        config: &ClientConfig,
        uri: &Uri,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), String> {
        let request = || {
            Request::post(uri)
                .header(CONTENT_TYPE, "application/json")
                .header(ACCEPT, "application/json")
                .header(USER_AGENT, "kube-apiserver-admission")
                .body(Full::new(body.clone()))
                .map_err(|error| error.to_string())
        };
        let client = self.clients.get(&self.dialer, config)?;
        let response = match client.request(request()?).await {
            // The server may have closed an idle connection while the request was on its way.
            Err(error) if !error.is_connect() => client.request(request()?).await,
            outcome => outcome,
        };
        let response = response.map_err(|error| ::outbound::root_cause(&error))?;
        let status = response.status();
        let read = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let bytes = read.map_err(|error| error.to_string())?.to_bytes();
        Ok((status, bytes))
    }
}

/// Parses a response into JSON or an error message (upstream: `Request.transformResponse` of client-go,
/// `NewGenericServerResponse`).
fn parse_response(status: StatusCode, response: &[u8]) -> Result<Value, String> {
    let parsed: Result<Value, _> = serde_json::from_slice(response);
    if status.is_success() {
        return parsed.map_err(|error| format!("the response is not valid JSON: {error}"));
    }
    if let Ok(error_body) = &parsed
        && error_body["kind"] == "Status"
        && let Some(message) = error_body["message"].as_str()
    {
        return Err(message.to_owned());
    }
    let excerpt = String::from_utf8_lossy(&response[..response.len().min(MAX_ERROR_BODY_BYTES)]);
    Err(match status.as_u16() {
        400 => "the server rejected our request for an unknown reason".to_owned(),
        401 => "the server has asked for the client to provide credentials".to_owned(),
        404 => "the server could not find the requested resource".to_owned(),
        405 => "the server does not allow this method on the requested resource".to_owned(),
        500.. => {
            format!("an error on the server ({:?}) has prevented the request from succeeding", excerpt.trim())
        }
        code => {
            format!("the server responded with the status code {code} but did not return more information")
        }
    })
}
