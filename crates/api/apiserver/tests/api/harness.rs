//! An API server over an in-memory store, with request helpers.

use std::sync::Arc;

use apimachinery::inject::{Clock, Random};
use apimachinery::status::Status;
use apiserver::node_streams::{
    ContainerRef, ExecOptions, ExecSession, LogOptions, LogStream, NodeStreams, PodConnection, StreamOptions,
};
use apiserver::{ApiServer, Body, Config, UserInfo};
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::{FutureExt, SinkExt, StreamExt, stream};
use http::header::{ACCEPT, CONTENT_TYPE, WARNING};
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use jiff::Timestamp;
use serde_json::{Value, json};
use store::Store;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_tungstenite::tungstenite::Message;
use tower::Service;

pub(crate) const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";

pub(crate) struct Harness {
    pub(crate) api: ApiServer,
    pub(crate) store: Arc<store::Memory>,
}

/// A parsed response.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) code: u16,
    pub(crate) body: Value,
    pub(crate) warnings: Vec<String>,
}

impl Reply {
    async fn read(response: Response<Body>) -> Self {
        let code = response.status().as_u16();
        let warnings = response.headers().get_all(WARNING).iter();
        let warnings = warnings.map(|w| String::from_utf8_lossy(w.as_bytes()).into_owned()).collect();
        let bytes = response.into_body().collect().await.expect("a whole body").to_bytes();
        let body = serde_json::from_slice(&bytes).unwrap_or_else(|_| json!(String::from_utf8_lossy(&bytes)));
        Self { code, body, warnings }
    }

    #[track_caller]
    pub(crate) fn expect(self, code: u16) -> Value {
        assert_eq!(self.code, code, "{}", self.body);
        self.body
    }

    #[track_caller]
    pub(crate) fn expect_error(self, code: u16) -> String {
        self.expect(code)["message"].as_str().expect("a message").to_owned()
    }
}

/// An API over any store.
pub(crate) async fn server(store: Arc<dyn Store>, service_cidr: &str, random: Random) -> ApiServer {
    let api = ApiServer::new(Config {
        store,
        service_cidr: service_cidr.to_owned(),
        streams: Arc::new(FakeNode),
        tokens: Arc::new(apiserver::TokenKey::generate().expect("a key")),
        clock: Clock::new(Timestamp::now),
        random,
    });
    api.bootstrap().await.expect("bootstrapped");
    api
}

impl Harness {
    pub(crate) async fn start() -> Self {
        Self::with_random(Random::seeded(1)).await
    }

    /// Starts an API server with the given source of randomness.
    pub(crate) async fn with_random(random: Random) -> Self {
        Self::with_store(Arc::new(store::Memory::new()), "10.43.0.0/16", random).await
    }

    /// Starts an API server over an existing store.
    pub(crate) async fn with_store(store: Arc<store::Memory>, service_cidr: &str, random: Random) -> Self {
        let api = server(Arc::clone(&store) as _, service_cidr, random).await;
        Self { api, store }
    }

    pub(crate) async fn raw(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Response<Body> {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body.into())).expect("a request");
        let Ok(response) = self.api.service(UserInfo::internal("test")).call(request).await;
        response
    }

    /// Sends a request as the given user.
    pub(crate) async fn call_as(
        &self,
        user: &str,
        groups: &[&str],
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Reply {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body.into())).expect("a request");
        let Ok(response) = self.api.service(UserInfo::new(user, groups)).call(request).await;
        Reply::read(response).await
    }

    /// Sends a JSON object as the given user.
    pub(crate) async fn send_as(
        &self,
        user: &str,
        groups: &[&str],
        method: &str,
        path: &str,
        body: &Value,
    ) -> Reply {
        let headers = [(CONTENT_TYPE.as_str(), "application/json")];
        self.call_as(user, groups, method, path, &headers, body.to_string()).await
    }

    /// Sends a JSON object as a stead component.
    pub(crate) async fn send_as_component(
        &self,
        user: &str,
        method: &str,
        path: &str,
        body: &Value,
    ) -> Reply {
        let request = Request::builder().method(method).uri(path).header(CONTENT_TYPE, "application/json");
        let request = request.body(Full::<Bytes>::from(body.to_string())).expect("a request");
        let Ok(response) = self.api.service(UserInfo::component(user)).call(request).await;
        Reply::read(response).await
    }

    /// Sends a GET as the given user and returns the status code and message.
    pub(crate) async fn get_as_user(&self, path: &str, name: &str, groups: &[&str]) -> (u16, String) {
        let user = UserInfo::new(name, groups);
        let request = Request::get(path).body(Full::<Bytes>::default()).expect("a request");
        let Ok(response) = self.api.service(user).call(request).await;
        let code = response.status().as_u16();
        let bytes = response.into_body().collect().await.expect("a whole body").to_bytes();
        let body: Value = serde_json::from_slice(&bytes).expect("JSON");
        (code, body["message"].as_str().unwrap_or_default().to_owned())
    }

    pub(crate) async fn call(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Reply {
        Reply::read(self.raw(method, path, headers, body).await).await
    }

    pub(crate) async fn get(&self, path: &str) -> Reply {
        self.call("GET", path, &[], "").await
    }

    pub(crate) async fn get_as(&self, path: &str, accept: &str) -> Reply {
        self.call("GET", path, &[(ACCEPT.as_str(), accept)], "").await
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: &Value) -> Reply {
        self.call(method, path, &[(CONTENT_TYPE.as_str(), "application/json")], body.to_string()).await
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Reply {
        self.send("POST", path, body).await
    }

    pub(crate) async fn put(&self, path: &str, body: &Value) -> Reply {
        self.send("PUT", path, body).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Reply {
        self.call("DELETE", path, &[], "").await
    }

    /// `kind` is `json`, `merge` or `strategic-merge`.
    pub(crate) async fn patch(&self, kind: &str, path: &str, patch: &Value) -> Reply {
        let media_type = format!("application/{kind}-patch+json");
        self.call("PATCH", path, &[(CONTENT_TYPE.as_str(), &media_type)], patch.to_string()).await
    }

    /// Starts a watch and waits for its response headers.
    pub(crate) async fn watch(&self, path: &str) -> WatchLines {
        self.watch_as(path, "application/json").await
    }

    pub(crate) async fn watch_as(&self, path: &str, accept: &str) -> WatchLines {
        let response = self.raw("GET", path, &[(ACCEPT.as_str(), accept)], "").await;
        assert_eq!(response.status(), 200);
        WatchLines { body: response.into_body(), buffer: BytesMut::new() }
    }
}

/// The events of a watch, one by one.
pub(crate) struct WatchLines {
    body: Body,
    buffer: BytesMut,
}

impl WatchLines {
    /// The next event, or `None` when the watch has ended.
    pub(crate) async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.buffer.iter().position(|b| *b == b'\n') {
                let line = self.buffer.split_to(end + 1);
                return Some(serde_json::from_slice(&line).expect("a line of JSON"));
            }
            let frame = self.body.frame().await?.expect("an unbroken body");
            self.buffer.extend_from_slice(&frame.into_data().expect("data"));
        }
    }

    /// The next event as `TYPE name`.
    pub(crate) async fn next_short(&mut self) -> String {
        let event = self.next().await.expect("an event");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        format!("{} {}", text(&event["type"]), text(&event["object"]["metadata"]["name"]))
            .trim_end()
            .to_owned()
    }
}

/// A node that does not run in the process of the API.
pub(crate) const REMOTE_NODE: &str = "far";

/// A fake node that echoes the parameters of its requests.
pub(crate) struct FakeNode;

impl NodeStreams for FakeNode {
    fn serves_node(&self, node: &str) -> bool {
        node != REMOTE_NODE
    }

    fn logs<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: LogOptions,
    ) -> BoxFuture<'a, Result<LogStream, Status>> {
        Box::pin(async move {
            let line = format!("{}/{} tail={:?}\n", container.pod, container.container, options.tail_lines);
            Ok(stream::iter([Ok(Bytes::from(line))]).boxed())
        })
    }

    /// `cat` echoes its input, `exit N` exits with N, and any other command fails.
    fn exec<'a>(
        &'a self,
        _: &'a ContainerRef,
        options: ExecOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(async move {
            let command: Vec<&str> = options.command.iter().map(String::as_str).collect();
            let (stdin, stdout, code) = match command.as_slice() {
                ["cat"] => {
                    let (client_end, pod_end) = tokio::io::duplex(1024);
                    let (read, mut write) = tokio::io::split(pod_end);
                    let (output_side, output) = tokio::io::duplex(1024);
                    tokio::spawn(async move {
                        let (mut read, mut output_side) = (read, output_side);
                        let _ = tokio::io::copy(&mut read, &mut output_side).await;
                        let _ = write.shutdown().await;
                    });
                    (Some(Box::pin(client_end) as _), Some(Box::pin(output) as _), 0)
                }
                ["exit", code] => (None, None, code.parse().expect("a number")),
                _ => return Err(Status::internal("exec: no such file")),
            };
            Ok(ExecSession {
                stdin,
                stdout,
                stderr: None,
                resize: None,
                exit: std::future::ready(Ok(code)).boxed(),
            })
        })
    }

    /// Prints the container name and the stream options.
    fn attach<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: StreamOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(async move {
            let output = format!("{} stdin={} tty={}", container.container, options.stdin, options.tty);
            Ok(ExecSession {
                stdin: None,
                stdout: Some(Box::pin(std::io::Cursor::new(output))),
                stderr: None,
                resize: None,
                exit: std::future::ready(Ok(0)).boxed(),
            })
        })
    }

    /// Port 7 echoes its input; all other ports refuse the connection.
    fn port_forward<'a>(
        &'a self,
        _: &'a ContainerRef,
        port: u16,
    ) -> BoxFuture<'a, std::io::Result<PodConnection>> {
        Box::pin(async move {
            if port != 7 {
                return Err(std::io::ErrorKind::ConnectionRefused.into());
            }
            let (client_end, pod_end) = tokio::io::duplex(1024);
            tokio::spawn(async move {
                let (mut read, mut write) = tokio::io::split(pod_end);
                let _ = tokio::io::copy(&mut read, &mut write).await;
                let _ = write.shutdown().await;
            });
            Ok(Box::pin(client_end) as PodConnection)
        })
    }

    /// Serves HTTP on every address, except that port 9 refuses the connection. High ports connect to a server that the
    /// test started on loopback.
    fn dial(
        &self,
        address: std::net::SocketAddr,
        with_tls: bool,
    ) -> BoxFuture<'_, std::io::Result<PodConnection>> {
        Box::pin(async move {
            if address.port() >= 10_000 {
                let loopback = (std::net::Ipv4Addr::LOCALHOST, address.port());
                return Ok(Box::pin(tokio::net::TcpStream::connect(loopback).await?) as PodConnection);
            }
            if address.port() == 9 {
                return Err(std::io::ErrorKind::ConnectionRefused.into());
            }
            let (client_end, pod_end) = tokio::io::duplex(1024);
            assert_eq!(with_tls, address.port() == 443);
            if address.port() == 81 {
                tokio::spawn(serve_websocket_echo(pod_end));
            } else {
                tokio::spawn(serve_http(pod_end));
            }
            Ok(Box::pin(client_end) as PodConnection)
        })
    }
}

/// A pod's HTTP server that echoes the request. `/away` redirects, and `/page` contains a link.
async fn serve_http(mut connection: tokio::io::DuplexStream) {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n")
        && connection.read_buf(&mut request).await.is_ok_and(|count| count > 0)
    {}
    let request = String::from_utf8_lossy(&request).into_owned();
    let (head, body) = match request.split(' ').nth(1) {
        Some("/away") => ("302 Found\r\nLocation: /login", &*request),
        Some("/page") => ("200 OK\r\nContent-Type: text/html; charset=utf-8", r#"<a href="/login">in</a>"#),
        _ => ("200 OK\r\nX-Pod: yes", &*request),
    };
    let response =
        format!("HTTP/1.1 {head}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
    let _ = connection.write_all(response.as_bytes()).await;
}

/// A pod's WebSocket server that echoes each message, prefixed with the request path.
async fn serve_websocket_echo(connection: tokio::io::DuplexStream) {
    let mut path = String::new();
    let on_handshake =
        |request: &Request<()>, mut response: Response<()>| -> Result<_, Response<Option<String>>> {
            path = request.uri().to_string();
            let protocol = request.headers()["sec-websocket-protocol"].to_str().expect("text");
            let first = protocol.split(',').next().unwrap_or_default();
            response.headers_mut().insert("sec-websocket-protocol", first.parse().expect("a word"));
            Ok(response)
        };
    let mut socket =
        tokio_tungstenite::accept_hdr_async(connection, on_handshake).await.expect("a WebSocket");
    while let Some(Ok(Message::Text(received))) = socket.next().await {
        socket.send(Message::text(format!("{path} {received}"))).await.expect("a live receiver");
    }
}

pub(crate) fn config_map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "1"}})
}

pub(crate) fn pod(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"containers": [{"name": "c", "image": "busybox"}]}})
}

pub(crate) const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub(crate) const PODS: &str = "/api/v1/namespaces/default/pods";
pub(crate) const STATEFUL_SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";
