//! The API client: sends requests, parses JSON responses and converts failures to [`Error`].

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use apimachinery::size::format_bytes;
use bytes::BytesMut;
use http::header::{ACCEPT, CONNECTION, CONTENT_TYPE, UPGRADE, USER_AGENT, WARNING};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use kube::client::Body;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use stead_console::Out;

use crate::error::Error;

/// The percent-encoding set: everything except unreserved URL characters.
const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// The `Accept` header that requests a table, as kubectl does.
pub(crate) const AS_TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
/// The `Accept` header that requests full objects.
pub(crate) const AS_JSON: &str = "application/json";
/// The `User-Agent`, from which servers derive the field manager.
const CLIENT_USER_AGENT: &str = concat!("stead/", env!("CARGO_PKG_VERSION"));
/// The maximum length of a watch line. An object can be 3 MB, and a table row one and a half times that.
const MAX_LINE_BYTES: usize = 16 << 20;
/// The start of a warning that comes with every response, and is printed once.
const EXPIRY_WARNING: &str = "the client certificate expires";

/// The supported patch types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum PatchType {
    /// JSON patch (RFC 6902)
    Json,
    /// JSON merge patch (RFC 7396)
    Merge,
    /// Strategic merge patch: lists are merged by their keys
    Strategic,
}

impl PatchType {
    fn media_type(self) -> &'static str {
        match self {
            Self::Json => "application/json-patch+json",
            Self::Merge => "application/merge-patch+json",
            Self::Strategic => "application/strategic-merge-patch+json",
        }
    }
}

/// Percent-encodes a name as a path segment.
pub(crate) fn segment(name: &str) -> String {
    utf8_percent_encode(name, UNRESERVED).to_string()
}

/// A path with parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Url(String);

impl Url {
    pub(crate) fn new(path: impl Into<String>) -> Self {
        Self(path.into())
    }

    /// Adds a parameter; an empty value adds none.
    pub(crate) fn with(self, key: &str, value: impl AsRef<str>) -> Self {
        let value = value.as_ref();
        if value.is_empty() { self } else { self.repeated(key, value) }
    }

    /// Adds a repeatable parameter, even if its value is empty.
    pub(crate) fn repeated(mut self, key: &str, value: &str) -> Self {
        self.0.push(if self.0.contains('?') { '&' } else { '?' });
        self.0 += &format!("{key}={}", utf8_percent_encode(value, UNRESERVED));
        self
    }

    /// Adds `key=true` if `set` is true.
    pub(crate) fn flag(self, key: &str, set: bool) -> Self {
        self.with(key, if set { "true" } else { "" })
    }

    /// Returns the encoded path and query.
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// A client for one API server.
#[derive(Clone)]
pub(crate) struct Api {
    client: kube::Client,
    server: String,
    /// The command that starts the server, suggested when the connection is refused.
    start_command: String,
    err: Out,
    has_warned_of_expiry: Arc<AtomicBool>,
}

impl Api {
    pub(crate) fn new(client: kube::Client, server: String, start_command: String, err: Out) -> Self {
        Self { client, server, start_command, err, has_warned_of_expiry: Arc::default() }
    }

    /// Returns a client that discards server warnings, for requests that the user did not make.
    pub(crate) fn quiet(&self) -> Self {
        self.with_warnings_to(Out::null())
    }

    /// Returns a client that writes server warnings to `err`.
    pub(crate) fn with_warnings_to(&self, err: Out) -> Self {
        Self { err, has_warned_of_expiry: Arc::default(), ..self.clone() }
    }

    /// Returns the command that starts the server.
    pub(crate) fn start_command(&self) -> &str {
        &self.start_command
    }

    /// Returns the server URL.
    pub(crate) fn server(&self) -> &str {
        &self.server
    }

    /// Returns the underlying kube client, for uses beyond plain requests.
    pub(crate) fn client(&self) -> &kube::Client {
        &self.client
    }

    /// Sends a request, prints its warnings and converts a non-success status to an error.
    pub(crate) async fn send(
        &self,
        method: Method,
        url: &Url,
        headers: &[(http::HeaderName, &str)],
        body: Vec<u8>,
    ) -> Result<Response<Body>, Error> {
        let mut request =
            Request::builder().method(method).uri(url.as_str()).header(USER_AGENT, CLIENT_USER_AGENT);
        for (name, value) in headers {
            request = request.header(name, *value);
        }
        let request = request
            .body(Body::from(body))
            .map_err(|e| Error::plain(format!("cannot build the request for {}: {e}", url.as_str())))?;
        let response = self.client.send(request).await.map_err(|e| self.unreachable(&e))?;
        for warning in response.headers().get_all(WARNING) {
            if let Some(text) = warning.to_str().ok().and_then(warning_text) {
                if text.starts_with(EXPIRY_WARNING) && self.has_warned_of_expiry.swap(true, Ordering::Relaxed)
                {
                    continue;
                }
                self.err.line(&format!("Warning: {text}"))?;
            }
        }
        if response.status().is_success() {
            return Ok(response);
        }
        let code = response.status().as_u16();
        Err(Error::from_status(code, &self.collect(response).await?))
    }

    /// Posts to `url`, and upgrades the connection to `protocol`.
    pub(crate) async fn upgrade(&self, url: &Url, protocol: &str) -> Result<TokioIo<Upgraded>, Error> {
        let request = Request::post(url.as_str())
            .header(USER_AGENT, CLIENT_USER_AGENT)
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, protocol)
            .body(Body::empty())
            .map_err(|e| Error::plain(format!("cannot build the request for {}: {e}", url.as_str())))?;
        let response = self.client.send(request).await.map_err(|e| self.unreachable(&e))?;
        let code = response.status();
        if code != StatusCode::SWITCHING_PROTOCOLS {
            return Err(Error::from_status(code.as_u16(), &self.collect(response).await?));
        }
        Ok(TokioIo::new(hyper::upgrade::on(response).await.map_err(|e| self.unreachable(&e))?))
    }

    async fn collect(&self, response: Response<Body>) -> Result<Vec<u8>, Error> {
        let body = response.into_body().collect().await.map_err(|e| self.unreachable(&e))?;
        Ok(body.to_bytes().to_vec())
    }

    async fn json(
        &self,
        method: Method,
        url: &Url,
        headers: &[(http::HeaderName, &str)],
        body: Vec<u8>,
    ) -> Result<Value, Error> {
        let response = self.send(method, url, headers, body).await?;
        let bytes = self.collect(response).await?;
        serde_json::from_slice(&bytes)
            .map_err(|e| Error::plain(format!("the server's response to {} is not JSON: {e}", url.as_str())))
    }

    /// Sends `body`, unless it is null. A patch is a merge patch.
    pub(crate) async fn request(&self, method: Method, url: &Url, body: &Value) -> Result<Value, Error> {
        let media_type = if method == Method::PATCH { PatchType::Merge.media_type() } else { AS_JSON };
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        self.json(method, url, &[(ACCEPT, AS_JSON), (CONTENT_TYPE, media_type)], body).await
    }

    /// Gets `url` and returns the body as text.
    pub(crate) async fn get_text(&self, url: &Url) -> Result<String, Error> {
        let response = self.send(Method::GET, url, &[], Vec::new()).await?;
        Ok(String::from_utf8_lossy(&self.collect(response).await?).into_owned())
    }

    /// The object or list at `url`.
    pub(crate) async fn get(&self, url: &Url) -> Result<Value, Error> {
        self.get_as(url, AS_JSON).await
    }

    /// Gets `url` with the given `Accept` header.
    pub(crate) async fn get_as(&self, url: &Url, accept: &str) -> Result<Value, Error> {
        self.json(Method::GET, url, &[(ACCEPT, accept)], Vec::new()).await
    }

    /// The object at `url`, or `None` when there is none.
    pub(crate) async fn find(&self, url: &Url) -> Result<Option<Value>, Error> {
        match self.get(url).await {
            Ok(object) => Ok(Some(object)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Creates an object, rejecting unknown fields.
    pub(crate) async fn create(&self, url: &Url, object: &Value) -> Result<Value, Error> {
        let url = url.clone().with("fieldValidation", "Strict");
        let headers = [(ACCEPT, AS_JSON), (CONTENT_TYPE, AS_JSON)];
        self.json(Method::POST, &url, &headers, object.to_string().into_bytes()).await
    }

    /// Returns whether the user may send a request with these `resourceAttributes`.
    pub(crate) async fn is_allowed(&self, attributes: &Value) -> Result<bool, Error> {
        let review = serde_json::json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
            "spec": {"resourceAttributes": attributes}});
        let url = Url::new("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews");
        Ok(self.create(&url, &review).await?["status"]["allowed"] == true)
    }

    /// Patches an object, rejecting unknown fields.
    pub(crate) async fn patch(
        &self,
        url: &Url,
        patch_type: PatchType,
        patch: &Value,
    ) -> Result<Value, Error> {
        let url = url.clone().with("fieldValidation", "Strict");
        let headers = [(ACCEPT, AS_JSON), (CONTENT_TYPE, patch_type.media_type())];
        self.json(Method::PATCH, &url, &headers, patch.to_string().into_bytes()).await
    }

    /// Performs a server-side apply, rejecting unknown fields.
    pub(crate) async fn apply(&self, url: &Url, config: &Value) -> Result<Value, Error> {
        let url = url.clone().with("fieldValidation", "Strict");
        let headers = [(ACCEPT, AS_JSON), (CONTENT_TYPE, "application/apply-patch+yaml")];
        self.json(Method::PATCH, &url, &headers, config.to_string().into_bytes()).await
    }

    /// Deletes an object with `DeleteOptions`. Returns the object or a `Status`.
    pub(crate) async fn delete(&self, url: &Url, options: &Value) -> Result<Value, Error> {
        let headers = [(ACCEPT, AS_JSON), (CONTENT_TYPE, AS_JSON)];
        self.json(Method::DELETE, url, &headers, options.to_string().into_bytes()).await
    }

    /// Gets `url` as a stream of lines.
    pub(crate) async fn stream(&self, url: &Url) -> Result<Lines<'_>, Error> {
        self.stream_as(url, "*/*").await
    }

    /// Starts a watch at `url`, which includes the resourceVersion. Events carry tables if `as_table` is set.
    pub(crate) async fn watch(&self, url: &Url, as_table: bool) -> Result<Watch<'_>, Error> {
        let url = url.clone().with("watch", "true");
        let accept = if as_table { AS_TABLE } else { AS_JSON };
        Ok(Watch(self.stream_as(&url, accept).await?))
    }

    async fn stream_as(&self, url: &Url, accept: &str) -> Result<Lines<'_>, Error> {
        let response = self.send(Method::GET, url, &[(ACCEPT, accept)], Vec::new()).await?;
        Ok(Lines { api: self, body: response.into_body(), buffer: BytesMut::new(), ended: false })
    }

    /// Converts a transport error to a user-facing error.
    pub(crate) fn unreachable(&self, error: &(dyn std::error::Error + 'static)) -> Error {
        let mut cause = error;
        loop {
            let kind = cause.downcast_ref::<io::Error>().map(io::Error::kind);
            if kind == Some(io::ErrorKind::ConnectionRefused) {
                let reason = format!("connection to {} refused", self.server);
                if crate::connection::is_client_only() {
                    return Error::Unreachable(format!(
                        "{reason}: check that stead runs there, with --listen"
                    ));
                }
                return Error::NotRunning { cause: reason, start_command: self.start_command.clone() };
            }
            match cause.source() {
                Some(source) => cause = source,
                None => return Error::Unreachable(format!("{}: {cause}", self.server)),
            }
        }
    }
}

/// Reads a response body line by line.
pub(crate) struct Lines<'a> {
    api: &'a Api,
    body: Body,
    buffer: BytesMut,
    ended: bool,
}

impl Lines<'_> {
    /// Returns the next line with its newline, or the unterminated remainder at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<BytesMut>, Error> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..].iter().position(|b| *b == b'\n') {
                return Ok(Some(self.buffer.split_to(searched + end + 1)));
            }
            searched = self.buffer.len();
            if self.ended {
                return Ok(if searched == 0 { None } else { Some(self.buffer.split()) });
            }
            if searched > MAX_LINE_BYTES {
                return Err(Error::plain(format!(
                    "the server sent a line of more than {}",
                    format_bytes(MAX_LINE_BYTES as u64)
                )));
            }
            match self.body.frame().await {
                Some(Ok(frame)) => self.buffer.extend(frame.into_data().ok()),
                Some(Err(error)) => return Err(self.api.unreachable(&error)),
                None => self.ended = true,
            }
        }
    }
}

/// A stream of watch events.
pub(crate) struct Watch<'a>(Lines<'a>);

impl Watch<'_> {
    /// The next event (`type`, `object`), or `None` when the server ended the watch. A 410 inside the stream
    /// is an error.
    pub(crate) async fn next(&mut self) -> Result<Option<Value>, Error> {
        let Some(line) = self.0.next().await? else { return Ok(None) };
        let event: Value = serde_json::from_slice(&line)
            .map_err(|e| Error::plain(format!("a watch event is not JSON: {e}")))?;
        if event["type"] == "ERROR" {
            return Err(Error::from_status(500, event["object"].to_string().as_bytes()));
        }
        Ok(Some(event))
    }
}

/// Extracts the text of a `Warning` header: `299 - "text"` (RFC 7234, section 5.5).
fn warning_text(header: &str) -> Option<String> {
    let quoted = header.splitn(3, ' ').nth(2)?.trim();
    let inner = quoted.strip_prefix('"')?.strip_suffix('"')?;
    Some(inner.replace("\\\"", "\"").replace("\\\\", "\\"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_encoded_and_empty_ones_left_out() {
        let url = Url::new("/api/v1/pods")
            .with("labelSelector", "app in (a,b)")
            .with("fieldSelector", "")
            .flag("watch", true);
        assert_eq!(url.as_str(), "/api/v1/pods?labelSelector=app%20in%20%28a%2Cb%29&watch=true");
    }

    #[test]
    fn warning_header_text_is_extracted() {
        assert_eq!(
            warning_text(r#"299 - "unknown field \"spec.x\"""#).as_deref(),
            Some("unknown field \"spec.x\"")
        );
        assert_eq!(warning_text("nonsense"), None);
    }
}
