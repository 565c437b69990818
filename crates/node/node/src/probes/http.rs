//! httpGet for probes, which check the status (`pkg/probe/http`), and for hooks, which accept any response.

use std::collections::HashMap;
use std::net::Ipv6Addr;

use bytes::Bytes;
use http::header::{ACCEPT, CONNECTION, HOST, LOCATION, USER_AGENT};
use http::{Request, Response, StatusCode};
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::HTTPGetAction;
use tokio::io::{AsyncRead, AsyncWrite};
use url::{Position, Url};

use super::Target;
use super::attempt::{AbortOnDrop, connect, port};

/// The maximum number of redirects, as in Go's client.
const MAX_REDIRECTS: usize = 10;

/// Runs an HTTP probe. Any status from 200 to 399 succeeds; a redirect to another host adds a warning.
pub(super) async fn check(
    action: &HTTPGetAction,
    ports: &HashMap<String, u16>,
    target: &Target,
) -> Result<Option<String>, String> {
    let (ProbeUrl { path, port, .. }, status) = get(action, ports, target).await?;
    let code = status.as_u16();
    if status.is_success() {
        Ok(None)
    } else if status.is_redirection() {
        let detail = format!("GET {path} on port {port} was redirected ({code})");
        Ok(Some(format!("Probe terminated redirects: {detail}")))
    } else {
        Err(format!("HTTP probe failed with statuscode: {code} (GET {path} on port {port})"))
    }
}

/// Sends the request, following redirects on the same host. Returns the final URL and status.
pub(crate) async fn get(
    action: &HTTPGetAction,
    ports: &HashMap<String, u16>,
    target: &Target,
) -> Result<(ProbeUrl, StatusCode), String> {
    let path = action.path.as_deref().unwrap_or_default();
    let slash = if path.starts_with('/') { "" } else { "/" };
    let mut url = ProbeUrl {
        is_https: action.scheme.as_deref() == Some("HTTPS"),
        port: port(&action.port, ports)?,
        path: format!("{slash}{path}"),
    };
    for _ in 0..MAX_REDIRECTS {
        let response = url.get(action, target).await?;
        match url.redirect_target(&response, action, target) {
            Some(next) => url = next,
            None => return Ok((url, response.status())),
        }
    }
    Err(format!("stopped after {MAX_REDIRECTS} redirects"))
}

/// The scheme, port and path of a request to a container.
#[derive(Debug, PartialEq)]
pub(crate) struct ProbeUrl {
    is_https: bool,
    port: u16,
    path: String,
}

impl ProbeUrl {
    async fn get(&self, action: &HTTPGetAction, target: &Target) -> Result<Response<Incoming>, String> {
        let stream = connect(action.host.as_deref(), self.port, target).await?;
        if !self.is_https {
            return self.send(stream, action, target).await;
        }
        let tls_stream =
            crate::tls::connect(stream).await.map_err(|e| format!("tls to port {}: {e}", self.port))?;
        self.send(tls_stream, action, target).await
    }

    /// Sends the request over an open connection.
    async fn send(
        &self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        action: &HTTPGetAction,
        target: &Target,
    ) -> Result<Response<Incoming>, String> {
        let Self { port, path, .. } = self;
        let probe_error = |error: hyper::Error| format!("GET {path} on port {port}: {error}");
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(probe_error)?;
        let _connection = AbortOnDrop(tokio::spawn(connection));
        let mut request = Request::get(path).header(CONNECTION, "close");
        let host = format!("{}:{port}", host(action, target));
        let headers = action.http_headers.as_deref().unwrap_or_default();
        // A custom header replaces the default of the same name (`newProbeRequest` in pkg/probe/http).
        for (name, default_value) in [(HOST, &*host), (USER_AGENT, "kube-probe/1.36"), (ACCEPT, "*/*")] {
            if !headers.iter().any(|header| header.name.eq_ignore_ascii_case(name.as_str())) {
                request = request.header(name, default_value);
            }
        }
        for header in headers {
            request = request.header(&header.name, header.value.as_bytes());
        }
        let request = request.body(Empty::<Bytes>::new()).map_err(|e| format!("GET {path}: {e}"))?;
        sender.send_request(request).await.map_err(probe_error)
    }

    /// Resolves the `Location` of a redirect against this URL. Returns `None` unless it is on the same host.
    fn redirect_target<B>(
        &self,
        response: &Response<B>,
        action: &HTTPGetAction,
        target: &Target,
    ) -> Option<Self> {
        let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection())?;
        let location = location.to_str().ok().filter(|location| !location.is_empty())?;
        let scheme = if self.is_https { "https" } else { "http" };
        let host = host(action, target);
        let base = Url::parse(&format!("{scheme}://{host}:{}{}", self.port, self.path)).ok()?;
        let next = base.join(location).ok().filter(|next| next.host() == base.host())?;
        Some(Self {
            is_https: next.scheme() == "https",
            port: next.port_or_known_default()?,
            path: next[Position::BeforePath..Position::AfterQuery].to_owned(),
        })
    }
}

/// Returns the probe's `host`, which defaults to the pod IP, as it appears in a URL.
fn host(action: &HTTPGetAction, target: &Target) -> String {
    let host = action.host.clone().filter(|host| !host.is_empty()).unwrap_or_else(|| target.ip.to_string());
    if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]") } else { host }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::super::attempt::tests::NoExec;
    use super::*;

    #[tokio::test]
    async fn custom_headers_replace_defaults() {
        let target = Target { ip: [10, 42, 0, 7].into(), exec: Arc::new(NoExec) };
        let sent_request = async |action: serde_json::Value| {
            let action: HTTPGetAction = serde_json::from_value(action).unwrap();
            let (client, mut server) = tokio::io::duplex(4096);
            let url = ProbeUrl { is_https: false, port: 80, path: "/".to_owned() };
            let response = async {
                let mut text = Vec::new();
                while !text.ends_with(b"\r\n\r\n") {
                    text.push(server.read_u8().await.unwrap());
                }
                server.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
                String::from_utf8(text).unwrap().replace("\r\n", "\n")
            };
            tokio::join!(url.send(client, &action, &target), response).1
        };
        assert!(sent_request(json!({"port": 80, "host": "fd00::7"})).await.contains("host: [fd00::7]:80\n"));
        assert_eq!(
            sent_request(json!({"port": 80, "host": "db.example"})).await,
            "GET / HTTP/1.1\nconnection: close\nhost: db.example:80\nuser-agent: kube-probe/1.36\naccept: */*\n\n"
        );
        let headers = json!([{"name": "Host", "value": "a"}, {"name": "User-Agent", "value": "é"}]);
        assert_eq!(
            sent_request(json!({"port": 80, "httpHeaders": headers})).await,
            "GET / HTTP/1.1\nconnection: close\naccept: */*\nhost: a\nuser-agent: é\n\n"
        );
    }

    #[test]
    fn a_redirect_is_followed_on_the_same_host_alone() {
        let target = Target { ip: [10, 42, 0, 7].into(), exec: Arc::new(NoExec) };
        let action: HTTPGetAction = serde_json::from_value(json!({"port": 8080})).unwrap();
        let url = |is_https, port, path: &str| ProbeUrl { is_https, port, path: path.to_owned() };
        let next = |status: u16, location: &str| {
            let response = Response::builder().status(status).header(LOCATION, location).body(()).unwrap();
            url(false, 8080, "/app/health").redirect_target(&response, &action, &target)
        };
        assert_eq!(next(302, "/login?to=x"), Some(url(false, 8080, "/login?to=x")));
        assert_eq!(next(301, "https://10.42.0.7/up"), Some(url(true, 443, "/up")));
        assert_eq!(next(301, "http://10.42.0.7:81/up"), Some(url(false, 81, "/up")));
        assert_eq!(next(302, "http://elsewhere.example/"), None);
        assert_eq!(next(302, "ready"), Some(url(false, 8080, "/app/ready")));
        assert_eq!(next(302, "../up#top"), Some(url(false, 8080, "/up")));
        assert_eq!(next(302, "?full=1"), Some(url(false, 8080, "/app/health?full=1")));
        assert_eq!(next(302, "//10.42.0.7:81/up"), Some(url(false, 81, "/up")));
        assert_eq!(next(302, "//elsewhere.example/"), None);
        assert_eq!(next(302, ""), None);
        assert_eq!(next(200, "/up"), None);
    }
}
