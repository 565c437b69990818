//! Tests of requests to remote nodes through their tunnels.

use std::sync::Arc;

use apiserver::metrics::MetricsSource;
use http::Request;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, AttachParams, LogParams};
use kube::client::Body;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;
use tunnel::Handler;

use crate::harness::{FakeNode, PODS, REMOTE_NODE, pod};
use crate::metrics::FakeMetricsSource;
use crate::tls::Server;

/// Starts a server with a pod `p` on a remote node.
async fn with_remote_pod() -> Server {
    let server = Server::start().await;
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": REMOTE_NODE}});
    server.harness.post("/api/v1/nodes", &node).await.expect(201);
    server.harness.post(PODS, &pod("p")).await.expect(201);
    let binding = json!({"metadata": {"name": "p"}, "target": {"name": REMOTE_NODE}});
    server.harness.post(&format!("{PODS}/p/binding"), &binding).await.expect(201);
    server
}

/// Connects the node, which stays connected until the returned task is aborted.
async fn connect(server: &Server) -> JoinHandle<()> {
    let client = server.as_node(REMOTE_NODE).await;
    let metrics_source: Arc<dyn MetricsSource> = Arc::new(FakeMetricsSource { node: REMOTE_NODE, pod: "p" });
    let tunnel_task = tokio::spawn(async move {
        let send = |request: Request<()>| client.send(request.map(|()| Body::empty()));
        match tunnel::maintain_connection(
            send,
            Handler { streams: Arc::new(FakeNode), metrics: metrics_source },
        )
        .await {}
    });
    while server.harness.get(&format!("{PODS}/p/log")).await.code == 503 {
        tokio::task::yield_now().await;
    }
    tunnel_task
}

#[tokio::test]
async fn logs_and_exec_go_through_tunnel() {
    let server = with_remote_pod().await;
    let log = format!("{PODS}/p/log");
    let error_message = "node far is not connected to this server: check that its host is up and running stead (`stead why node/far`)";
    assert_eq!(server.harness.get(&log).await.expect_error(503), error_message);
    let tunnel_task = connect(&server).await;
    let pods: Api<Pod> = Api::default_namespaced(server.client(|_| {}).await);
    assert_eq!(pods.logs("p", &LogParams::default()).await.expect("a log"), "p/c tail=None\n");

    let params = AttachParams::default().stdin(true).stderr(false);
    let mut session = pods.exec("p", ["cat"], &params).await.expect("running");
    let (mut stdin, mut stdout) = (session.stdin().expect("an input"), session.stdout().expect("an output"));
    stdin.write_all(b"hello").await.expect("written");
    stdin.shutdown().await.expect("closed");
    let mut output = String::new();
    stdout.read_to_string(&mut output).await.expect("read");
    assert_eq!(output, "hello");

    tunnel_task.abort();
    while server.harness.get(&log).await.code != 503 {
        tokio::task::yield_now().await;
    }
    server.stop().await;
}

#[tokio::test]
async fn metrics_go_through_tunnel() {
    let server = with_remote_pod().await;
    let tunnel_task = connect(&server).await;
    let get = async |path: &str| server.harness.get(path).await.expect(200);
    let metrics = "/apis/metrics.k8s.io/v1beta1";
    assert_eq!(get(&format!("{metrics}/nodes")).await["items"][0]["metadata"]["name"], REMOTE_NODE);
    let pods = get(&format!("{metrics}/pods")).await;
    assert_eq!(pods["items"][0]["containers"][0]["usage"]["cpu"], "250000000n");
    let proxy = format!("/api/v1/nodes/{REMOTE_NODE}/proxy");
    assert_eq!(get(&format!("{proxy}/stats/summary")).await["node"]["nodeName"], REMOTE_NODE);
    assert_eq!(get(&format!("{proxy}/metrics")).await, "# TYPE others gauge\nothers 1\n# EOF\n");
    let error = server.harness.get(&format!("{proxy}/metrics/cadvisor")).await.expect_error(503);
    assert!(error.contains("node far runs an older release"), "{error}");
    tunnel_task.abort();
    server.stop().await;
}

#[tokio::test]
async fn only_nodes_can_open_tunnel() {
    let server = Server::start().await;
    let error_message = async |client: kube::Client| {
        let request =
            Request::post(tunnel::PATH).header("connection", "upgrade").header("upgrade", tunnel::PROTOCOL);
        let result = client.request_text(request.body(Vec::new()).expect("a request")).await;
        result.expect_err("a refusal").to_string()
    };
    let master = error_message(server.client(|_| {}).await).await;
    assert!(master.contains("is not a node: opening a tunnel requires a node certificate"), "{master}");
    let (certificate, key) = server.certificate("system:node:far", "others");
    let pretender = error_message(server.with_certificate(&certificate, &key).await).await;
    assert!(pretender.contains("cannot post path \\\"/tunnel\\\""), "{pretender}");
    server.stop().await;
}

#[tokio::test]
async fn outdated_node_cannot_join_and_gets_no_tunnel_until_it_is_upgraded() {
    let server = with_remote_pod().await;
    let client = server.as_node(REMOTE_NODE).await;
    let report = async |version: &str| {
        let status = json!({"status": {"nodeInfo": {"kubeletVersion": format!("v1.36.0+stead{version}")}}});
        let path = format!("/api/v1/nodes/{REMOTE_NODE}/status");
        let request = Request::patch(path).header("content-type", "application/merge-patch+json");
        client.request_text(request.body(status.to_string().into_bytes()).expect("a request")).await
    };
    let error = report("0.4.0").await.expect_err("a refusal").to_string();
    assert!(error.contains("runs stead 0.4, which cannot join"), "{error}");
    report("0.5.0").await.expect("a member");

    report("0.4.0").await.expect("a member's status keeps its pods from being evicted");
    let request =
        Request::post(tunnel::PATH).header("connection", "upgrade").header("upgrade", tunnel::PROTOCOL);
    let response = client.send(request.body(Body::empty()).expect("a request")).await.expect("a response");
    assert_eq!(response.status(), 403);

    report("0.5.0").await.expect("an upgrade");
    connect(&server).await.abort();
    server.stop().await;
}
