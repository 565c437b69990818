//! Tests both ends over a socket, with a fake node.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::status::Status;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use node_rpc::services::{BACKUP_DATA, IMAGE_RESUME};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::*;
use crate::limits::MAX_SESSIONS;
use crate::metrics::{MetricsSource, Usage, UsageSample};
use crate::node_streams::{
    ContainerRef, ExecOptions, ExecSession, LogOptions, LogStream, NodeStreams, PodConnection, StreamOptions,
};

/// A timeout that only a hanging test reaches.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone)]
struct FakeNode {
    /// The number of open sessions.
    sessions: Arc<watch::Sender<usize>>,
    /// The input of the last forwarded connection that has ended.
    forwarded: Arc<watch::Sender<Vec<u8>>>,
}

struct SessionGuard(Arc<watch::Sender<usize>>);

impl FakeNode {
    fn new() -> Self {
        Self {
            sessions: Arc::new(watch::Sender::new(0)),
            forwarded: Arc::new(watch::Sender::new(Vec::new())),
        }
    }

    fn start_session(&self) -> SessionGuard {
        self.sessions.send_modify(|count| *count += 1);
        SessionGuard(Arc::clone(&self.sessions))
    }

    async fn wait_until_idle(&self) {
        let mut count = self.sessions.subscribe();
        timeout(TIMEOUT, count.wait_for(|count| *count == 0)).await.expect("an end").expect("a count");
    }

    fn handler(&self) -> Handler {
        Handler { streams: Arc::new(self.clone()), metrics: Arc::new(self.clone()) }
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl NodeStreams for FakeNode {
    /// Returns an endless log if `follow` is set.
    fn logs<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: LogOptions,
    ) -> BoxFuture<'a, Result<LogStream, Status>> {
        Box::pin(async move {
            if container.container == "gone" {
                return Err(Status::bad_request("container \"gone\" has written no log"));
            }
            if options.follow {
                let guard = self.start_session();
                let chunk = Bytes::from(vec![b'x'; 16 << 10]);
                return Ok(stream::repeat_with(move || {
                    let _ = &guard;
                    Ok(chunk.clone())
                })
                .boxed());
            }
            Ok(stream::iter([Ok(Bytes::from("one\n")), Ok(Bytes::from("two\n"))]).boxed())
        })
    }

    /// Echoes stdin, writes the terminal size to stderr, and exits with code 3.
    fn exec<'a>(
        &'a self,
        _: &'a ContainerRef,
        options: ExecOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(async move {
            if options.command != ["cat"] {
                return Err(Status::bad_request("exec: no such file"));
            }
            let guard = self.start_session();
            let (stdin, mut input) = tokio::io::duplex(64);
            let (mut output, stdout) = tokio::io::duplex(64);
            let (resize, mut sizes) = mpsc::channel::<node_streams::TerminalSize>(1);
            let (mut errors, stderr) = tokio::io::duplex(64);
            let copied = tokio::spawn(async move {
                let report_size = async {
                    let size = sizes.recv().await.expect("a size");
                    let text = format!("{}x{}", size.width, size.height);
                    errors.write_all(text.as_bytes()).await.expect("a reader");
                };
                let ((), _) = tokio::join!(report_size, tokio::io::copy(&mut input, &mut output));
                drop(guard);
            });
            let exit = async move {
                copied.await.map_err(Status::internal)?;
                Ok(3)
            };
            Ok(ExecSession {
                stdin: Some(Box::pin(stdin)),
                stdout: Some(Box::pin(stdout)),
                stderr: Some(Box::pin(stderr)),
                resize: Some(resize),
                exit: exit.boxed(),
            })
        })
    }

    /// Never produces output or exits.
    fn attach<'a>(
        &'a self,
        _: &'a ContainerRef,
        _: StreamOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(async move {
            let (silent, stdout) = tokio::io::duplex(64);
            let attached = self.start_session();
            let exit = async move {
                let _guards = (silent, attached);
                std::future::pending().await
            };
            Ok(ExecSession {
                stdin: None,
                stdout: Some(Box::pin(stdout)),
                stderr: None,
                resize: None,
                exit: exit.boxed(),
            })
        })
    }

    /// Echoes its input after EOF.
    fn port_forward<'a>(
        &'a self,
        _: &'a ContainerRef,
        port: u16,
    ) -> BoxFuture<'a, io::Result<PodConnection>> {
        Box::pin(async move {
            if port != 7 {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let (local, mut remote) = tokio::io::duplex(1024);
            let guard = self.start_session();
            let forwarded = Arc::clone(&self.forwarded);
            tokio::spawn(async move {
                let mut all = Vec::new();
                let _ = remote.read_to_end(&mut all).await;
                forwarded.send_replace(all.clone());
                let _ = remote.write_all(&all).await;
                drop(guard);
            });
            Ok(Box::pin(local) as PodConnection)
        })
    }

    /// Has one service, which echoes its input after EOF.
    fn open_service<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<PodConnection>> {
        Box::pin(async move {
            if name != BACKUP_DATA {
                return Err(io::ErrorKind::Unsupported.into());
            }
            let (local, mut remote) = tokio::io::duplex(256 << 10);
            let guard = self.start_session();
            tokio::spawn(async move {
                let _guard = guard;
                let mut all = Vec::new();
                remote.read_to_end(&mut all).await?;
                remote.write_all(&all).await
            });
            Ok(Box::pin(local) as PodConnection)
        })
    }

    /// Sends as many KiB as the port number.
    fn dial(&self, address: SocketAddr, _: bool) -> BoxFuture<'_, io::Result<PodConnection>> {
        Box::pin(async move {
            let (mut local, remote) = tokio::io::duplex(64 << 10);
            tokio::spawn(async move {
                let chunk = vec![b'y'; 1 << 10];
                for _ in 0..address.port() {
                    if local.write_all(&chunk).await.is_err() {
                        return;
                    }
                }
            });
            Ok(Box::pin(remote) as PodConnection)
        })
    }
}

impl MetricsSource for FakeNode {
    fn text(&self) -> BoxFuture<'_, String> {
        Box::pin(async move { "node_cpu 1\n".repeat(200_000) })
    }

    fn nodes(&self) -> BoxFuture<'_, BTreeMap<String, UsageSample>> {
        Box::pin(async move { ["b", "other"].map(|node| (node.to_owned(), sample())).into() })
    }

    fn pods(&self) -> BoxFuture<'_, BTreeMap<(String, String), UsageSample>> {
        Box::pin(async move { [(("default".to_owned(), "db-0".to_owned()), sample())].into() })
    }

    fn summary<'a>(&'a self, node: &'a str, with_disk: bool) -> BoxFuture<'a, Option<Value>> {
        Box::pin(async move { Some(json!({"node": node, "disk": with_disk})) })
    }
}

fn sample() -> UsageSample {
    let usage = [("db".to_owned(), Usage { cpu_nanocores: 5, memory: 6 })].into();
    UsageSample { timestamp: Timestamp::UNIX_EPOCH, window: Duration::from_millis(1500), usage }
}

fn container(name: &str) -> ContainerRef {
    let owned = str::to_owned;
    ContainerRef {
        node: owned("b"),
        namespace: owned("default"),
        pod: owned("db-0"),
        uid: owned("1"),
        container: owned(name),
    }
}

/// A server with a connected node.
struct Server {
    tunnels: Arc<Tunnels>,
    node: FakeNode,
    tasks: Vec<JoinHandle<io::Result<()>>>,
}

impl Server {
    async fn new() -> Self {
        let mut server = Self { tunnels: Arc::default(), node: FakeNode::new(), tasks: Vec::new() };
        server.connect().await;
        server
    }

    /// Connects or reconnects the node.
    async fn connect(&mut self) {
        let before = self.tunnels.find("b");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let connecting = TcpStream::connect(listener.local_addr().expect("an address"));
        let (connected, accepted) = tokio::join!(connecting, listener.accept());
        let node = self.node.handler();
        self.tasks.push(tokio::spawn(serve(TokioIo::new(connected.expect("a connection")), node)));
        let tunnels = Arc::clone(&self.tunnels);
        let (stream, _) = accepted.expect("a connection");
        self.tasks.push(tokio::spawn(async move { tunnels.run("b", TokioIo::new(stream)).await }));
        let is_new = || {
            let current = self.tunnels.find("b");
            current.is_some_and(|current| before.as_ref().is_none_or(|before| !Arc::ptr_eq(before, &current)))
        };
        while !is_new() {
            tokio::task::yield_now().await;
        }
    }

    fn link(&self) -> Arc<Link> {
        self.tunnels.find("b").expect("a node")
    }

    /// Reads `size` KiB from a pod.
    async fn read(&self, size: u16) {
        let reading = async {
            let mut connection =
                self.link().dial(([10, 0, 0, 1], size).into(), false).await.expect("a connection");
            tokio::io::copy(&mut connection, &mut tokio::io::sink()).await.expect("all of it")
        };
        let count = timeout(TIMEOUT, reading).await.expect("other clients do not block");
        assert_eq!(count, u64::from(size) << 10);
    }
}

#[tokio::test]
async fn exec_relays_streams_resize_and_exit_code() {
    let server = Server::new().await;
    let options = ExecOptions { command: vec!["cat".to_owned()], ..ExecOptions::default() };
    let session = server.link().exec(&container("db"), options).await.expect("a command");
    let mut stdin = session.stdin.expect("an input");
    let mut stdout = session.stdout.expect("an output");
    let size = node_streams::TerminalSize { width: 80, height: 24 };
    session.resize.expect("a terminal").send(size).await.expect("a listener");
    let sent = "a line\n".repeat(100_000);
    let writing = async {
        stdin.write_all(sent.as_bytes()).await.expect("a reader");
        drop(stdin);
    };
    let mut text = String::new();
    let mut sizes = String::new();
    let reading = stdout.read_to_string(&mut text);
    let (exit, (), _) = tokio::join!(session.exit, writing, reading);
    session.stderr.expect("errors").read_to_string(&mut sizes).await.expect("an end");
    assert!(text == sent, "{} bytes of {}", text.len(), sent.len());
    assert_eq!((exit, sizes.as_str()), (Ok(3), "80x24"));
}

#[tokio::test]
async fn node_errors_are_passed_through() {
    let server = Server::new().await;
    let link = server.link();
    let bad_request = |message| Some(Status::bad_request(message));
    let log = link.logs(&container("gone"), LogOptions::default()).await;
    assert_eq!(log.err(), bad_request("container \"gone\" has written no log"));
    assert_eq!(
        link.exec(&container("db"), ExecOptions::default()).await.err(),
        bad_request("exec: no such file")
    );
    let error = link.port_forward(&container("db"), 8).await.err().expect("the listener did not start");
    assert_eq!(
        (error.kind(), error.to_string()),
        (io::ErrorKind::ConnectionRefused, "connection refused".into())
    );
}

#[tokio::test]
async fn connection_supports_half_close() {
    let server = Server::new().await;
    let mut pod = server.link().port_forward(&container("db"), 7).await.expect("a connection");
    pod.write_all(b"question").await.expect("a pod that reads");
    pod.shutdown().await.expect("an end");
    let mut response = String::new();
    pod.read_to_string(&mut response).await.expect("an answer");
    assert_eq!(response, "question");
}

#[tokio::test]
async fn last_bytes_arrive_after_client_disconnects() {
    let server = Server::new().await;
    let options = ExecOptions { command: vec!["cat".to_owned()], ..ExecOptions::default() };
    let mut session = server.link().exec(&container("db"), options).await.expect("a command");
    let size = node_streams::TerminalSize { width: 1, height: 1 };
    session.resize.take().expect("a terminal").send(size).await.expect("a listener");
    let mut pod = server.link().port_forward(&container("db"), 7).await.expect("a connection");
    pod.write_all(&[b'x'; 1000]).await.expect("a pod that reads");
    drop((session, pod));
    server.node.wait_until_idle().await;
    assert_eq!(*server.node.forwarded.borrow(), [b'x'; 1000]);
}

#[tokio::test]
async fn stalled_readers_do_not_block_other_sessions() {
    let server = Server::new().await;
    let following = LogOptions { follow: true, ..LogOptions::default() };
    let mut stalled = Vec::new();
    for _ in 0..MAX_SESSIONS - 1 {
        stalled.push(server.link().logs(&container("db"), following.clone()).await.expect("a log"));
    }
    server.read(u16::MAX).await;
    // Clients that disconnect without reading do not block others either.
    drop(stalled);
    server.node.wait_until_idle().await;
    server.read(u16::MAX).await;
}

#[tokio::test]
async fn sessions_over_limit_are_rejected() {
    let server = Server::new().await;
    let link = server.link();
    let mut attached = Vec::new();
    for _ in 0..MAX_SESSIONS {
        attached
            .push(link.attach(&container("db"), StreamOptions::default()).await.expect("a silent container"));
    }
    let error = link.attach(&container("db"), StreamOptions::default()).await.err().expect("a refusal");
    assert_eq!(
        error.message,
        "node b already serves 500 logs, commands and connections through this server: close some"
    );
    drop(attached);
    server.node.wait_until_idle().await;
    server.read(1).await;
}

#[tokio::test]
async fn new_connection_replaces_previous_one() {
    let mut server = Server::new().await;
    let session =
        server.link().attach(&container("db"), StreamOptions::default()).await.expect("a container");
    let following = LogOptions { follow: true, ..LogOptions::default() };
    let log = server.link().logs(&container("db"), following).await.expect("a log");
    let mut pod = server.link().port_forward(&container("db"), 7).await.expect("a connection");
    server.connect().await;
    let message = "the connection to node b was lost; try again when the node is back";
    let exit = timeout(TIMEOUT, session.exit).await.expect("an end");
    assert_eq!(exit.expect_err("no exit code").message, message);
    let mut errors = log.filter_map(async |chunk| chunk.err()).boxed();
    assert_eq!(
        timeout(TIMEOUT, errors.next()).await.expect("an end").expect("an error").to_string(),
        message
    );
    let read = timeout(TIMEOUT, pod.read_u8()).await.expect("an end");
    assert_eq!(read.expect_err("no byte").to_string(), message);
    server.read(1).await;
    for task in server.tasks.drain(..2) {
        let _ = timeout(TIMEOUT, task).await.expect("the first connection has ended");
    }
    for task in &server.tasks {
        assert!(!task.is_finished());
    }
}

#[tokio::test]
async fn node_reports_only_its_own_usage() {
    let server = Server::new().await;
    let link = server.link();
    assert_eq!(link.nodes().await, [("b".to_owned(), sample())].into());
    assert_eq!(link.pods().await, server.node.pods().await);
    assert_eq!(link.summary("b", true).await, Some(json!({"node": "b", "disk": true})));
    assert_eq!(link.summary("other", true).await, None);
    assert!(link.text().await == server.node.text().await, "all of a long text");
}

#[tokio::test(start_paused = true)]
async fn dead_peer_is_detected_within_seconds() {
    let (server, _vanished) = tokio::io::duplex(1 << 20);
    let tunnels = Tunnels::default();
    let started = Instant::now();
    tunnels.run("b", TokioIo::new(server)).await.expect_err("nobody answers");
    assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
    assert!(tunnels.find("b").is_none());
}

#[tokio::test(start_paused = true)]
async fn node_reconnects_with_exponential_backoff() {
    let (calls, mut connected) = mpsc::unbounded_channel();
    let refuse = move |request: http::Request<()>| {
        assert_eq!(request.uri().path(), PATH);
        assert_eq!(request.headers()["upgrade"], PROTOCOL);
        calls.send(Instant::now()).expect("a counter");
        std::future::ready(Err::<http::Response<http_body_util::Empty<Bytes>>, _>("connection refused"))
    };
    let task = tokio::spawn(maintain_connection(refuse, FakeNode::new().handler()));
    let mut attempts = Vec::new();
    while attempts.len() < 12 {
        attempts.push(connected.recv().await.expect("a call"));
    }
    task.abort();
    let delays: Vec<u128> = attempts.windows(2).map(|pair| (pair[1] - pair[0]).as_millis()).collect();
    assert_eq!(delays[..5], [0, 100, 200, 400, 800]);
    assert_eq!(delays.last(), Some(&10_000));
}

#[tokio::test]
async fn unknown_service_is_reported_as_unsupported() {
    let server = Server::new().await;
    let error = server.link().open_service("unknown").await.err().expect("an error");
    assert_eq!(error.kind(), io::ErrorKind::Unsupported);
}

/// Returns the ends of a connection with unlimited bandwidth.
fn distant_pair(round_trip: Duration) -> [DuplexStream; 2] {
    let [(near, a), (far, b)] = [(); 2].map(|()| tokio::io::duplex(1 << 20));
    let (from_a, to_a) = tokio::io::split(a);
    let (from_b, to_b) = tokio::io::split(b);
    for (from, mut to) in [(from_a, to_b), (from_b, to_a)] {
        let (sender, mut in_flight) = futures::channel::mpsc::unbounded();
        let chunks = tokio_util::io::ReaderStream::with_capacity(from, 64 << 10);
        tokio::spawn(chunks.map(move |chunk| Ok((Instant::now() + round_trip / 2, chunk))).forward(sender));
        tokio::spawn(async move {
            while let Some((arrival, chunk)) = in_flight.next().await {
                tokio::time::sleep_until(arrival).await;
                to.write_all(&chunk?).await?;
            }
            io::Result::Ok(())
        });
    }
    [near, far]
}

#[tokio::test(start_paused = true)]
async fn bulk_service_sends_megabytes_per_round_trip_in_both_directions() {
    let round_trip = Duration::from_millis(20);
    let node = FakeNode::new();
    let tunnels = Arc::<Tunnels>::default();
    let [near, far] = distant_pair(round_trip);
    let server = Arc::clone(&tunnels);
    tokio::spawn(serve(TokioIo::new(far), node.handler()));
    tokio::spawn(async move { server.run("b", TokioIo::new(near)).await });
    while tunnels.find("b").is_none() {
        tokio::task::yield_now().await;
    }
    let link = tunnels.find("b").expect("a node");
    assert_eq!(
        link.open_service(IMAGE_RESUME).await.err().expect("an error").kind(),
        io::ErrorKind::Unsupported
    );
    let sent = Vec::from_iter(0..251_u8).repeat((32 << 20) / 251);
    for is_abandoned in [true, false] {
        let mut stream = link.open_service(BACKUP_DATA).await.expect("a stream");
        let start = Instant::now();
        let mut received = Vec::new();
        stream.write_all(&sent).await.expect("a reader");
        stream.shutdown().await.expect("an end");
        if !is_abandoned {
            stream.read_to_end(&mut received).await.expect("an echo");
            let round_trips = start.elapsed().div_duration_f64(round_trip);
            assert!(
                received == sent && round_trips < 12.0,
                "{} bytes in {round_trips} round trips",
                received.len()
            );
        }
        drop(stream);
        node.wait_until_idle().await;
    }
}
