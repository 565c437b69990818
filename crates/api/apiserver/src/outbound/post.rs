//! JSON POST requests over pooled connections.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HOST, USER_AGENT};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use registry::admission::webhooks::ClientConfig;
use serde_json::Value;

use super::Outbound;
use super::trust::{self, Trust};

/// The maximum number of idle connections per server, and of servers in the pool.
const MAX_IDLE_PER_SERVER: usize = 4;
const MAX_POOLED_SERVERS: usize = 64;
/// The maximum response size. A conversion response can hold a whole page of objects.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// The maximum number of bytes of an unstructured response that an error quotes.
const MAX_ERROR_BODY_BYTES: usize = 2048;

type Sender = SendRequest<Full<Bytes>>;

/// A pool of idle connections.
#[derive(Default)]
pub(crate) struct ConnectionPool(Mutex<HashMap<ClientConfig, Vec<Sender>>>);

impl ConnectionPool {
    fn take(&self, config: &ClientConfig) -> Option<Sender> {
        let mut pool = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let senders = pool.get_mut(config)?;
        senders.retain(|sender| !sender.is_closed());
        senders.pop()
    }

    fn put(&self, config: &ClientConfig, sender: Sender) {
        let mut pool = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pool.retain(|_, senders| {
            senders.retain(|sender| !sender.is_closed());
            !senders.is_empty()
        });
        if pool.len() < MAX_POOLED_SERVERS || pool.contains_key(config) {
            let senders = pool.entry(config.clone()).or_default();
            if senders.len() < MAX_IDLE_PER_SERVER {
                senders.push(sender);
            }
        }
    }
}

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
            let path = uri.path_and_query().map_or("/", |path| path.as_str());
            let host = uri.authority().map(|authority| authority.as_str()).unwrap_or_default();
            Request::post(path)
                .header(HOST, host)
                .header(CONTENT_TYPE, "application/json")
                .header(ACCEPT, "application/json")
                .header(USER_AGENT, "kube-apiserver-admission")
                .body(Full::new(body.clone()))
                .map_err(|error| error.to_string())
        };
        // The server may have closed an idle connection before reading the request; fall back to a new one.
        if let Some(mut sender) = self.pool.take(config)
            && sender.ready().await.is_ok()
            && let Ok(response) = sender.try_send_request(request()?).await
        {
            return self.read_outbound_response(config, sender, response).await;
        }
        let tls = trust::client(Trust::Bundle(&config.ca_bundle), None)?;
        let connection = self.connect_tls(config, tls).await?;
        let (mut sender, driver) =
            http1::handshake(TokioIo::new(connection)).await.map_err(|error| error.to_string())?;
        tokio::spawn(driver);
        let response = sender.send_request(request()?).await.map_err(|error| error.to_string())?;
        self.read_outbound_response(config, sender, response).await
    }

    async fn read_outbound_response(
        &self,
        config: &ClientConfig,
        sender: Sender,
        response: http::Response<hyper::body::Incoming>,
    ) -> Result<(StatusCode, Bytes), String> {
        let status = response.status();
        let read = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let bytes = read.map_err(|error| error.to_string())?.to_bytes();
        self.pool.put(config, sender);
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
