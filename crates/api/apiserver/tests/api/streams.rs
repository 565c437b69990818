//! Logs and exec.

use futures::{SinkExt, StreamExt};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, AttachParams, LogParams};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_tungstenite::tungstenite::{Message, client::IntoClientRequest};

use crate::harness::{Harness, PODS, pod};
use crate::tls::Server;

pub(crate) async fn bound_pod(api: &Harness, name: &str) {
    api.post(PODS, &pod(name)).await.expect(201);
    let binding = json!({"metadata": {"name": name}, "target": {"name": "n1"}});
    api.post(&format!("{PODS}/{name}/binding"), &binding).await.expect(201);
}

#[tokio::test]
async fn logs_come_from_the_pods_node() {
    let api = Harness::start().await;
    bound_pod(&api, "p").await;
    let log = api.get(&format!("{PODS}/p/log?tailLines=3")).await.expect(200);
    assert_eq!(log, "p/c tail=Some(3)\n");
    assert_eq!(
        api.get(&format!("{PODS}/p/log?container=x")).await.expect_error(400),
        "container x is not valid for pod p"
    );
    assert_eq!(api.get(&format!("{PODS}/q/log")).await.expect_error(404), "pods \"q\" not found");
    api.post(PODS, &pod("waiting")).await.expect(201);
    assert_eq!(api.get(&format!("{PODS}/waiting/log")).await.expect(200), "");
}

#[tokio::test]
async fn exec_needs_a_websocket() {
    let api = Harness::start().await;
    bound_pod(&api, "p").await;
    let error = api.get(&format!("{PODS}/p/exec?command=ls&stdout=true")).await.expect_error(400);
    assert!(
        error.contains("needs a WebSocket in one of v5.channel.k8s.io, v4.channel.k8s.io, v4.base64"),
        "{error}"
    );
    let error = api.get(&format!("{PODS}/p/exec?stdout=true")).await.expect_error(400);
    assert!(error.starts_with("command: Required value"), "{error}");
    let error = api.get(&format!("{PODS}/p/exec?command=ls")).await.expect_error(400);
    assert_eq!(error, "you must specify at least 1 of stdin, stdout, stderr");
}

#[tokio::test]
async fn exec_streams_stdin_and_stdout_until_eof() {
    let server = Server::start().await;
    bound_pod(&server.harness, "p").await;
    let pods: Api<Pod> = Api::default_namespaced(server.client(|_| {}).await);
    assert_eq!(pods.logs("p", &LogParams::default()).await.expect("a log"), "p/c tail=None\n");
    let params = AttachParams::default().stdin(true).stderr(false);
    let mut session = pods.exec("p", ["cat"], &params).await.expect("running");
    let mut stdin = session.stdin().expect("an input");
    let mut stdout = session.stdout().expect("an output");
    let status = session.take_status().expect("a status");
    stdin.write_all(b"hello").await.expect("written");
    stdin.shutdown().await.expect("closed");
    drop(stdin);
    let mut payload = String::new();
    stdout.read_to_string(&mut payload).await.expect("read");
    assert_eq!(payload, "hello");
    assert_eq!(status.await.expect("a status").status.as_deref(), Some("Success"));
    server.stop().await;
}

#[tokio::test]
async fn exit_code_is_reported_as_status() {
    let server = Server::start().await;
    bound_pod(&server.harness, "p").await;
    let pods: Api<Pod> = Api::default_namespaced(server.client(|_| {}).await);
    let params = AttachParams::default().stderr(false);
    let mut session = pods.exec("p", ["exit", "3"], &params).await.expect("running");
    let status = session.take_status().expect("a status").await.expect("a status");
    assert_eq!(status.reason.as_deref(), Some("NonZeroExitCode"));
    let causes = status.details.expect("details").causes.expect("causes");
    assert_eq!((causes[0].reason.as_deref(), causes[0].message.as_deref()), (Some("ExitCode"), Some("3")));
    server.stop().await;
}

/// Web consoles do not support v5, and often only text messages.
#[tokio::test]
async fn all_kubelet_websocket_protocols_are_supported() {
    let server = Server::start().await;
    bound_pod(&server.harness, "p").await;
    let open = async |query: &str, protocol: Option<&str>| {
        let stream = server.connect("http/1.1", &[&rustls::version::TLS13]).await;
        let path = format!("wss://localhost{PODS}/p/exec?stdin=true&stdout=true&{query}");
        let mut request = path.into_client_request().expect("a request");
        if let Some(protocol) = protocol {
            request.headers_mut().insert("sec-websocket-protocol", protocol.parse().expect("a header"));
        }
        let (socket, response) = tokio_tungstenite::client_async(request, stream).await.expect("a WebSocket");
        let negotiated =
            response.headers().get("sec-websocket-protocol").map(|name| name.to_str().expect("text"));
        assert_eq!(negotiated, protocol);
        socket
    };
    let exit_message = "command terminated with non-zero exit code: exit status 3";
    let binary = |channel: u8, payload: &str| Message::binary([&[channel], payload.as_bytes()].concat());
    let text = |channel: u8, payload: &str| {
        Message::text(format!(
            "{channel}{}",
            base64::Engine::encode(&base64::prelude::BASE64_STANDARD, payload)
        ))
    };
    for protocol in [None, Some("channel.k8s.io"), Some("base64.channel.k8s.io")] {
        let is_text = protocol.is_some_and(|name| name.starts_with("base64"));
        let message =
            |channel, payload| if is_text { text(channel, payload) } else { binary(channel, payload) };
        let mut cat = open("command=cat", protocol).await;
        cat.send(message(0, "hello")).await.expect("sent");
        assert_eq!(cat.next().await.expect("a first word").expect("a message"), message(1, ""));
        assert_eq!(cat.next().await.expect("an answer").expect("a message"), message(1, "hello"));
        let mut failed = open("command=exit&command=3", protocol).await;
        failed.next().await.expect("a first word").expect("a message");
        assert_eq!(failed.next().await.expect("an end").expect("a message"), message(3, exit_message));
        let mut done = open("command=exit&command=0", protocol).await;
        done.next().await.expect("a first word").expect("a message");
        assert!(
            done.next().await.expect("an end").expect("a message").is_close(),
            "nothing is said of a success"
        );
    }
    let mut failed = open("command=exit&command=3", Some("v4.base64.channel.k8s.io")).await;
    failed.next().await.expect("a first word").expect("a message");
    let status = failed.next().await.expect("an end").expect("a message").into_text().expect("text");
    let status = base64::Engine::decode(&base64::prelude::BASE64_STANDARD, &status[1..]).expect("base64");
    let status: serde_json::Value = serde_json::from_slice(&status).expect("a status");
    assert_eq!(status["reason"], "NonZeroExitCode");
    server.stop().await;
}

#[tokio::test]
async fn node_error_is_reported_as_status() {
    let server = Server::start().await;
    bound_pod(&server.harness, "p").await;
    let pods: Api<Pod> = Api::default_namespaced(server.client(|_| {}).await);
    let mut session = pods.exec("p", ["nonsense"], &AttachParams::default()).await.expect("a connection");
    let status = session.take_status().expect("a status").await.expect("a status");
    assert_eq!(status.message.as_deref(), Some("Internal error occurred: exec: no such file"));
    server.stop().await;
}

#[tokio::test]
async fn attach_connects_to_container() {
    let server = Server::start().await;
    bound_pod(&server.harness, "p").await;
    let pods: Api<Pod> = Api::default_namespaced(server.client(|_| {}).await);
    let params = AttachParams::default().stdin(true).stderr(false);
    let mut session = pods.attach("p", &params).await.expect("attached");
    let mut payload = String::new();
    session.stdout().expect("an output").read_to_string(&mut payload).await.expect("read");
    assert_eq!(payload, "c stdin=true tty=false");
    let status = session.take_status().expect("a status").await.expect("a status");
    assert_eq!(status.status.as_deref(), Some("Success"));
    server.stop().await;
}

/// Creates a running pod with an IP address.
async fn running_pod(api: &Harness, name: &str) {
    bound_pod(api, name).await;
    let path = format!("{PODS}/{name}/status");
    let status =
        json!({"status": {"phase": "Running", "podIP": "10.42.0.7", "podIPs": [{"ip": "10.42.0.7"}]}});
    api.patch("merge", &path, &status).await.expect(200);
}

#[tokio::test]
async fn ports_are_forwarded_in_channels() {
    let server = Server::start().await;
    running_pod(&server.harness, "p").await;
    let pods: Api<Pod> = Api::default_namespaced(server.client(|_| {}).await);
    let mut forward = pods.portforward("p", &[7, 8]).await.expect("a connection");
    let mut echo = forward.take_stream(7).expect("a stream");
    let error = forward.take_error(8).expect("errors");
    echo.write_all(b"hello").await.expect("written");
    let mut payload = [0; 5];
    echo.read_exact(&mut payload).await.expect("read");
    assert_eq!(&payload, b"hello");
    let error = error.await.expect("a sentence");
    assert!(
        error.starts_with("error forwarding port 8 to pod p, uid ") && error.ends_with("refused"),
        "{error}"
    );
    server.stop().await;
}

#[tokio::test]
async fn port_forward_needs_a_running_pod_and_an_upgrade() {
    let api = Harness::start().await;
    bound_pod(&api, "p").await;
    let error = api.get(&format!("{PODS}/p/portforward?ports=7")).await.expect_error(400);
    assert_eq!(error, "unable to forward port because pod is not running. Current status=Pending");
    running_pod(&api, "q").await;
    let error = api.get(&format!("{PODS}/q/portforward?ports=7")).await.expect_error(400);
    assert!(
        error.contains("port-forward here needs a WebSocket in one of SPDY/3.1+portforward.k8s.io"),
        "{error}"
    );
}

#[tokio::test]
async fn single_log_stream_cannot_be_tailed() {
    let api = Harness::start().await;
    bound_pod(&api, "p").await;
    let error = api.get(&format!("{PODS}/p/log?stream=Both")).await.expect_error(422);
    assert!(error.contains("is invalid: stream: Unsupported value: \"Both\""), "{error}");
    let error = api.get(&format!("{PODS}/p/log?stream=Stdout&tailLines=1")).await.expect_error(422);
    assert!(
        error
            .ends_with("stream: Forbidden: `tailLines` and specific `stream` are mutually exclusive for now"),
        "{error}"
    );
    api.get(&format!("{PODS}/p/log?stream=Stderr&insecureSkipTLSVerifyBackend=true")).await.expect(200);
}

#[tokio::test]
async fn proxy_forwards_requests_and_responses() {
    let server = Server::start().await;
    running_pod(&server.harness, "p").await;
    let client = server.client(|_| {}).await;
    let get = async |path: &str| {
        let request = http::Request::get(format!("{PODS}/{path}"))
            .header("x-mine", "1")
            .body(kube::client::Body::empty())
            .expect("a request");
        let (head, body) = client.send(request).await.expect("an answer").into_parts();
        let body = http_body_util::BodyExt::collect(body).await.expect("a body").to_bytes();
        (head, String::from_utf8_lossy(&body).into_owned())
    };
    let (head, echoed) = get("http:p:80/proxy/a//b%2Fc?x=1").await;
    assert_eq!((head.status.as_u16(), head.headers["x-pod"].to_str().ok()), (200, Some("yes")));
    assert!(echoed.starts_with("GET /a//b%2Fc?x=1 HTTP/1.1\r\n"), "{echoed}");
    for header in ["host: 10.42.0.7:80", "x-mine: 1", "x-forwarded-proto: https"] {
        assert!(echoed.contains(&format!("\r\n{header}\r\n")), "{header}: {echoed}");
    }
    let (head, echoed) = get("https:p:443/proxy/a").await;
    assert_eq!((head.status.as_u16(), echoed.lines().next()), (200, Some("GET /a HTTP/1.1")));
    let (head, _) = get("p/proxy/away").await;
    let location = head.headers["location"].to_str().expect("a place");
    assert_eq!((head.status.as_u16(), location), (302, format!("{PODS}/p/proxy/login").as_str()));
    let (_, page) = get("p/proxy/page").await;
    assert_eq!(page, format!("<a href=\"{PODS}/p/proxy/login\">in</a>"));
    let (head, _) = get("p/proxy?x=1").await;
    let location = head.headers["location"].to_str().expect("a place");
    assert_eq!((head.status.as_u16(), location), (301, format!("{PODS}/p/proxy/?x=1").as_str()));
    server.stop().await;
}

#[tokio::test]
async fn a_websocket_goes_through_the_proxy() {
    let server = Server::start().await;
    running_pod(&server.harness, "p").await;
    let client = server.client(|_| {}).await;
    let request =
        http::Request::get(format!("{PODS}/p:81/proxy/room?x=1")).body(Vec::new()).expect("a request");
    let mut socket = client.connect(request).await.expect("an upgrade").into_stream();
    for payload in ["hello", "again"] {
        socket.send(Message::text(payload)).await.expect("sent");
        let received = socket.next().await.expect("an answer").expect("a message");
        assert_eq!(received, Message::text(format!("/room?x=1 {payload}")));
    }
    server.stop().await;
}

#[tokio::test]
async fn proxy_reports_unreachable_targets() {
    let api = Harness::start().await;
    running_pod(&api, "p").await;
    let error = api.get(&format!("{PODS}/p:9/proxy/")).await.expect_error(503);
    assert_eq!(error, "error trying to reach service: dial tcp 10.42.0.7:9: connection refused");
    api.post("/api/v1/nodes", &json!({"metadata": {"name": "n1"}})).await.expect(201);
    let error = api.get("/api/v1/nodes/n1/proxy/configz").await.expect_error(501);
    assert!(error.contains("node n1 serves only /metrics, "), "{error}");
    bound_pod(&api, "nowhere").await;
    assert_eq!(api.get(&format!("{PODS}/nowhere/proxy/")).await.expect_error(400), "address not allowed");
    assert_eq!(
        api.get(&format!("{PODS}/ftp:p:1/proxy/")).await.expect_error(400),
        "invalid pod request \"ftp:p:1\""
    );
}

#[tokio::test]
async fn ephemeral_containers_are_append_only() {
    let api = Harness::start().await;
    api.post(PODS, &pod("p")).await.expect(201);
    let path = format!("{PODS}/p/ephemeralcontainers");
    let add = |name: &str| json!({"spec": {"ephemeralContainers": [{"name": name, "image": "busybox"}]}});
    let stored = api.patch("strategic-merge", &path, &add("look")).await.expect(200);
    assert_eq!(stored["spec"]["ephemeralContainers"][0]["terminationMessagePolicy"], "File");
    let both = api.patch("strategic-merge", &path, &add("more")).await.expect(200);
    assert_eq!(both["spec"]["ephemeralContainers"].as_array().map(Vec::len), Some(2));
    let error = api.patch("merge", &path, &add("other")).await.expect_error(422);
    assert!(error.contains("existing ephemeral containers \"look\" may not be removed"), "{error}");
    let error = api.patch("strategic-merge", &path, &add("c")).await.expect_error(422);
    assert!(error.contains("spec.ephemeralContainers[0].name: Duplicate value: \"c\""), "{error}");
    // The subresource ignores changes to other fields.
    let patch = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"nodeName": "n1"}});
    let stored = api.patch("merge", &path, &patch).await.expect(200);
    assert!(stored["metadata"]["labels"].is_null() && stored["spec"]["nodeName"].is_null(), "{stored}");
    let mut put = api.get(&path).await.expect(200);
    put["spec"]["ephemeralContainers"][0]["command"] = json!(["sh"]);
    let error = api.put(&path, &put).await.expect_error(422);
    let name = put["spec"]["ephemeralContainers"][0]["name"].as_str().expect("a name");
    assert!(error.contains(&format!("existing ephemeral containers {name:?} may not be changed")), "{error}");
    let error = api.patch("merge", &format!("{PODS}/p"), &add("late")).await.expect_error(422);
    assert!(error.contains("pod updates may not change fields"), "{error}");
}
