//! Tests of isolation between clients.

use std::sync::Mutex;

use apimachinery::inject::{Clock, Random};
use bytes::Bytes;
use futures::StreamExt;
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2;
use hyper_util::service::TowerToHyperService;
use jiff::Timestamp;
use serde_json::{Value, json};
use store::Store;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;
use tower::Service;
use tunnel::node_streams::NoStreams;

use super::*;
use crate::api::Config;
use crate::endpoints::respond::ApiResponse;
use crate::user::UserInfo;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn api() -> ApiServer {
    api_with_store(Arc::new(store::Memory::new())).await
}

pub(crate) async fn api_with_store(store: Arc<dyn Store>) -> ApiServer {
    let api = ApiServer::new(Config {
        store,
        service_cidr: "10.43.0.0/16".to_owned(),
        streams: Arc::new(NoStreams),
        tokens: Arc::new(crate::TokenKey::generate().expect("a key")),
        clock: Clock::new(|| Timestamp::UNIX_EPOCH),
        random: Random::seeded(1),
    });
    api.bootstrap().await.expect("bootstrapped");
    api
}

pub(crate) async fn send_request(
    mut service: ApiService,
    method: &str,
    path: &str,
    body: String,
) -> ApiResponse {
    let request =
        Request::builder().method(method).uri(path).body(Full::<Bytes>::from(body)).expect("a request");
    let Ok(response) = service.call(request).await;
    response
}

async fn create_config_map(api: &ApiServer, name: &str, size: usize) {
    let object = json!({"metadata": {"name": name}, "data": {"a": "x".repeat(size)}});
    let created =
        send_request(api.service(UserInfo::internal("test")), "POST", CONFIG_MAPS, object.to_string()).await;
    assert_eq!(created.status(), 201);
}

/// The paused clock advances only when all tasks are idle, so anything that completes before then was not blocked.
#[tokio::test(start_paused = true)]
async fn stalled_watcher_is_disconnected_without_blocking_others() {
    let api = api().await;
    let (mut stuck, server) = tokio::io::duplex(16 << 10);
    let (connection, service) = api.connection(UserInfo::internal("stuck"));
    let io = TokioIo::new(WriteTimeoutStream::new(server, WATCH_WRITE_TIMEOUT, Arc::clone(&connection)));
    let served = http1_builder().serve_connection(io, TowerToHyperService::new(service));
    let served = tokio::spawn(served);
    let request = format!("GET {CONFIG_MAPS}?watch=true HTTP/1.1\r\nhost: stead\r\n\r\n");
    stuck.write_all(request.as_bytes()).await.expect("sent");
    while !connection.has_watches() {
        tokio::task::yield_now().await;
    }
    let path = format!("{CONFIG_MAPS}?watch=true");
    let response_body =
        send_request(api.service(UserInfo::internal("reader")), "GET", &path, String::new()).await;
    let mut response_body = response_body.into_body();
    let start = tokio::time::Instant::now();
    for n in 0..100 {
        create_config_map(&api, &format!("m{n}"), 10_000).await;
        // Simulate the yield of a disk write.
        tokio::task::yield_now().await;
    }
    let mut lines = 0;
    while lines < 100 {
        let chunk =
            response_body.frame().await.expect("an event").expect("unbroken").into_data().expect("data");
        lines += chunk.iter().filter(|byte| **byte == b'\n').count();
    }
    assert!(start.elapsed() < WATCH_WRITE_TIMEOUT, "writers and other watchers were not blocked");
    assert!(connection.has_watches());
    served.await.expect("no panic").expect_err("cut off");
    assert!(!connection.has_watches(), "its place is free");
    assert!(start.elapsed() < 2 * WATCH_WRITE_TIMEOUT);
}

/// Connects an HTTP/2 client whose requests share one connection.
async fn connect(
    api: &ApiServer,
    user: &str,
) -> (http2::SendRequest<Full<Bytes>>, Arc<origin::Connection>, JoinHandle<()>) {
    let (client, server) = tokio::io::duplex(16 << 10);
    let (connection, service) = api.connection(UserInfo::internal(user));
    let io = TokioIo::new(WriteTimeoutStream::new(server, WATCH_WRITE_TIMEOUT, Arc::clone(&connection)));
    let served = http2_builder().serve_connection(io, TowerToHyperService::new(service));
    let origin = Arc::clone(&connection);
    let served = tokio::spawn(async move { serve_until_stuck(served, &origin).await });
    let (sender, driver) = http2::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(64 << 10)
        .handshake(TokioIo::new(client))
        .await
        .expect("a handshake");
    tokio::spawn(driver);
    (sender, connection, served)
}

fn get(path: &str) -> Request<Full<Bytes>> {
    Request::get(format!("https://stead{path}")).body(Full::default()).expect("a request")
}

async fn read_lines(body: &mut hyper::body::Incoming, count: usize) {
    let mut lines = 0;
    while lines < count {
        let chunk = body.frame().await.expect("an event").expect("unbroken").into_data().expect("data");
        lines += chunk.iter().filter(|byte| **byte == b'\n').count();
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_http2_stream_closes_connection_without_blocking_others() {
    let api = api().await;
    let path = format!("{CONFIG_MAPS}?watch=true");
    let (mut stuck, connection, served) = connect(&api, "stuck").await;
    let (mut reader, ..) = connect(&api, "reader").await;
    // Two watches over one connection, one of which is not read.
    let unread = stuck.send_request(get(&path)).await.expect("answered");
    let mut sibling = stuck.send_request(get(&path)).await.expect("answered").into_body();
    let mut response_body = reader.send_request(get(&path)).await.expect("answered").into_body();
    let start = tokio::time::Instant::now();
    for n in 0..100 {
        create_config_map(&api, &format!("m{n}"), 10_000).await;
        tokio::task::yield_now().await;
    }
    read_lines(&mut response_body, 100).await;
    read_lines(&mut sibling, 100).await;
    let sent = stuck.send_request(get(&format!("{CONFIG_MAPS}/m1"))).await.expect("answered");
    assert_eq!(sent.status(), 200, "nor does another request on the same connection wait");
    assert!(start.elapsed() < WATCH_WRITE_TIMEOUT, "the unread stream blocked nothing");
    assert!(connection.has_watches());
    served.await.expect("no panic");
    assert!(
        start.elapsed() >= WATCH_WRITE_TIMEOUT && start.elapsed() < 2 * WATCH_WRITE_TIMEOUT,
        "{:?}",
        start.elapsed()
    );
    while connection.has_watches() {
        tokio::task::yield_now().await;
    }
    let mut unread = unread.into_body();
    while let Some(Ok(_)) = unread.frame().await {}
    // The client that keeps reading is unaffected.
    create_config_map(&api, "later", 1).await;
    read_lines(&mut response_body, 1).await;
}

#[tokio::test(start_paused = true)]
async fn large_response_disconnects_stalled_but_not_slow_reader() {
    let api = api().await;
    for n in 0..20 {
        create_config_map(&api, &format!("m{n}"), 100_000).await;
    }
    let (mut slow, ..) = connect(&api, "slow").await;
    let (mut stuck, _, served) = connect(&api, "stuck").await;
    let start = tokio::time::Instant::now();
    let unread = stuck.send_request(get(CONFIG_MAPS)).await.expect("answered");
    let mut response_body = slow.send_request(get(CONFIG_MAPS)).await.expect("answered").into_body();
    let mut length = 0;
    while let Some(frame) = response_body.frame().await {
        length += frame.expect("unbroken").into_data().expect("data").len();
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    assert!(length > 2_000_000, "{length}");
    served.await.expect("no panic");
    assert!(start.elapsed() >= Duration::from_secs(60));
    drop(unread);
}

#[tokio::test(start_paused = true)]
async fn flooding_connection_does_not_delay_later_client() {
    const FLOOD: usize = 500;
    let api = api().await;
    let order: Arc<Mutex<Vec<&str>>> = Arc::default();
    let (_, flood) = api.connection(UserInfo::internal("admin"));
    let (_, other) = api.connection(UserInfo::internal("admin"));
    let mut tasks = Vec::new();
    for (name, service) in std::iter::repeat_n(("flood", flood), FLOOD).chain([("other", other)]) {
        let order = Arc::clone(&order);
        tasks.push(tokio::spawn(async move {
            let response = send_request(service, "GET", CONFIG_MAPS, String::new()).await;
            assert_eq!(response.status(), 200);
            order.lock().expect("an order").push(name);
        }));
    }
    for task in tasks {
        task.await.expect("answered");
    }
    let order = order.lock().expect("an order");
    let position = order.iter().position(|name| *name == "other").expect("answered");
    assert!(position < FLOOD / 10, "{position} came before");
    assert_eq!(order.len(), FLOOD + 1, "nobody of the flood is lost");
}

#[tokio::test(start_paused = true)]
async fn only_back_to_back_requests_yield() {
    let api = api().await;
    let (_connection, service) = api.connection(UserInfo::internal("admin"));
    let first = async || {
        let order: Arc<Mutex<Vec<&str>>> = Arc::default();
        let (client_order, sibling, service) = (Arc::clone(&order), Arc::clone(&order), service.clone());
        let client_task = tokio::spawn(async move {
            send_request(service, "GET", CONFIG_MAPS, String::new()).await;
            client_order.lock().expect("an order").push("client");
        });
        let other = tokio::spawn(async move { sibling.lock().expect("an order").push("other") });
        client_task.await.and(other.await).expect("answered");
        let order = order.lock().expect("an order");
        order[0]
    };
    assert_eq!([first().await, first().await], ["client", "other"]);
    tokio::time::advance(Duration::from_millis(1)).await;
    assert_eq!(first().await, "client");
}

#[tokio::test(start_paused = true)]
async fn queue_overflow_returns_429() {
    let api = api().await;
    let (_, flood) = api.connection(UserInfo::internal("admin"));
    let sent = (0..1200).map(|_| send_request(flood.clone(), "GET", CONFIG_MAPS, String::new()));
    let responses = futures::future::join_all(sent).await;
    let rejected: Vec<_> = responses.into_iter().filter(|response| response.status() != 200).collect();
    assert!(!rejected.is_empty() && rejected.len() < 300, "{}", rejected.len());
    for response in rejected {
        assert_eq!(response.status(), 429);
        assert_eq!(response.headers()["retry-after"], "1");
    }
    // In-process requests from controllers bypass the queue.
    let sent = (0..1200)
        .map(|_| send_request(api.service(UserInfo::internal("kcm")), "GET", CONFIG_MAPS, String::new()));
    assert!(futures::future::join_all(sent).await.iter().all(|response| response.status() == 200));
}

#[tokio::test]
async fn watch_limit_is_enforced_per_user() {
    let api = api().await;
    let (_, service) = api.connection(UserInfo::internal("greedy"));
    let mut permits: Vec<_> = std::iter::from_fn(|| api.watches().try_acquire("greedy")).collect();
    let path = format!("{CONFIG_MAPS}?watch=true");
    let rejected = send_request(service.clone(), "GET", &path, String::new()).await;
    assert_eq!(rejected.status(), 429);
    let body = rejected.into_body().collect().await.expect("a body").to_bytes();
    let status: Value = serde_json::from_slice(&body).expect("JSON");
    assert_eq!(
        status["message"],
        "too many watches from user \"greedy\", please try again later or reduce concurrency"
    );
    let (_, other) = api.connection(UserInfo::internal("modest"));
    assert_eq!(send_request(other, "GET", &path, String::new()).await.status(), 200);
    permits.pop();
    assert_eq!(send_request(service, "GET", &path, String::new()).await.status(), 200);
}

#[tokio::test]
async fn a_browser_watches_over_a_websocket() {
    let api = api().await;
    let (client, server) = tokio::io::duplex(64 << 10);
    let (connection, service) = api.connection(UserInfo::internal("browser"));
    let builder = http1_builder();
    let served =
        builder.serve_connection(TokioIo::new(server), TowerToHyperService::new(service)).with_upgrades();
    tokio::spawn(served);
    let url = format!("ws://stead{CONFIG_MAPS}?watch=true&timeoutSeconds=3600");
    let (mut socket, response) = tokio_tungstenite::client_async(url, client).await.expect("a handshake");
    assert_eq!(response.status(), 101);
    for name in ["a", "b"] {
        create_config_map(&api, name, 1).await;
        let message = socket.next().await.expect("a message").expect("unbroken");
        let event: Value = serde_json::from_str(message.to_text().expect("text")).expect("JSON");
        assert_eq!((&event["type"], &event["object"]["metadata"]["name"]), (&json!("ADDED"), &json!(name)));
    }
    assert!(connection.has_watches());
    // The watch ends when its client disconnects.
    socket.close(None).await.expect("closed");
    while connection.has_watches() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn query_with_invalid_uri_characters_is_rejected() {
    let api = api().await;
    let (mut client, server) = tokio::io::duplex(16 << 10);
    let (_, service) = api.connection(UserInfo::internal("test"));
    let served = http1_builder().serve_connection(TokioIo::new(server), TowerToHyperService::new(service));
    tokio::spawn(served);
    client.write_all(b"GET /api/v1/pods?fieldSelector=a>b HTTP/1.1\r\nhost: a\r\n\r\n").await.expect("sent");
    let mut response = String::new();
    client.read_to_string(&mut response).await.expect("answered, and closed");
    assert!(response.starts_with("HTTP/1.1 400 "), "{response}");
}

#[tokio::test]
async fn renewed_front_proxy_certificate_is_used_without_a_restart() {
    let (api, dir) = (api().await, tempfile::tempdir().expect("a directory"));
    let mut used = Vec::new();
    for time in ["2027-01-01T00:00:00Z", "2028-01-01T00:00:00Z", "2029-06-01T00:00:00Z"] {
        let pki = Pki::with_clock(dir.path(), &[], Clock::new(move || time.parse().expect("a time")))
            .expect("a PKI");
        api.publish_front_proxy(&pki).await.expect("published");
        let identity = api.aggregator().front_proxy().expect("an identity");
        used.push(identity.certificate_pem.clone());
    }
    assert!(used[0] == used[1] && used[1] != used[2]);
}

#[tokio::test]
async fn lease_renewal_does_not_wait_behind_queued_requests() {
    use futures::FutureExt;

    let (api, node) = (api().await, UserInfo::component("system:node:b"));
    let origin = origin::Origin::Connection(api.connection(node.clone()).0);
    let acquire = |path: &str| api.acquire_permit(&node, path, &origin, true).now_or_never();
    let _running: Vec<_> = std::iter::from_fn(|| acquire(CONFIG_MAPS)).collect();
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    assert!(acquire(&format!("{leases}/b")).is_some_and(|permit| permit.is_ok()));
    assert!(acquire(&format!("{leases}/c")).is_none());
}
