//! Both ends over a socket, with a node that says what it is asked.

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
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::*;
use crate::figures::{FigureSource, Measured, Usage};
use crate::limits::MAX_SESSIONS;
use crate::node_streams::{
    ContainerRef, ExecOptions, ExecSession, LogOptions, LogStream, NodeStreams, PodConnection, StreamOptions,
};

/// Nothing here takes so long, unless it hangs.
const PATIENCE: Duration = Duration::from_secs(30);

/// A node. Each log that is read and each command that runs is counted.
#[derive(Clone)]
struct Node(Arc<watch::Sender<usize>>);

struct Counted(Arc<watch::Sender<usize>>);

impl Node {
    fn new() -> Self {
        Self(Arc::new(watch::Sender::new(0)))
    }

    fn begin(&self) -> Counted {
        self.0.send_modify(|count| *count += 1);
        Counted(Arc::clone(&self.0))
    }

    async fn is_left_alone(&self) {
        let mut count = self.0.subscribe();
        timeout(PATIENCE, count.wait_for(|count| *count == 0)).await.expect("an end").expect("a count");
    }

    fn answering(&self) -> Answering {
        Answering { streams: Arc::new(self.clone()), figures: Arc::new(self.clone()) }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl NodeStreams for Node {
    /// Without an end, when it is followed.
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
                let (reads, piece) = (self.begin(), Bytes::from(vec![b'x'; 16 << 10]));
                return Ok(stream::repeat_with(move || {
                    let _ = &reads;
                    Ok(piece.clone())
                })
                .boxed());
            }
            Ok(stream::iter([Ok(Bytes::from("one\n")), Ok(Bytes::from("two\n"))]).boxed())
        })
    }

    /// Gives back what it gets, and says on the side how its terminal changes; then it ends with 3.
    fn exec<'a>(
        &'a self,
        _: &'a ContainerRef,
        options: ExecOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(async move {
            if options.command != ["cat"] {
                return Err(Status::bad_request("exec: no such file"));
            }
            let (runs, (stdin, mut input), (mut output, stdout)) =
                (self.begin(), tokio::io::duplex(64), tokio::io::duplex(64));
            let (resize, mut sizes) = mpsc::channel::<node_streams::TerminalSize>(1);
            let (mut errors, stderr) = tokio::io::duplex(64);
            let copied = tokio::spawn(async move {
                let telling = async {
                    let size = sizes.recv().await.expect("a size");
                    let said = format!("{}x{}", size.width, size.height);
                    errors.write_all(said.as_bytes()).await.expect("somebody who reads");
                };
                let ((), _) = tokio::join!(telling, tokio::io::copy(&mut input, &mut output));
                drop(runs);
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

    /// Says nothing for ever.
    fn attach<'a>(
        &'a self,
        _: &'a ContainerRef,
        _: StreamOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(async move {
            let (silent, stdout) = tokio::io::duplex(64);
            let joined = self.begin();
            let exit = async move {
                let _held = (silent, joined);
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

    /// Gives back what it gets once that has ended.
    fn port_forward<'a>(
        &'a self,
        _: &'a ContainerRef,
        port: u16,
    ) -> BoxFuture<'a, io::Result<PodConnection>> {
        Box::pin(async move {
            if port != 7 {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let (ours, mut theirs) = tokio::io::duplex(1024);
            let open = self.begin();
            tokio::spawn(async move {
                let mut all = Vec::new();
                let _ = theirs.read_to_end(&mut all).await;
                let _ = theirs.write_all(&all).await;
                drop(open);
            });
            Ok(Box::pin(ours) as PodConnection)
        })
    }

    /// Sends as many bytes as the port says, in KiB.
    fn dial(&self, address: SocketAddr, _: bool) -> BoxFuture<'_, io::Result<PodConnection>> {
        Box::pin(async move {
            let (mut ours, theirs) = tokio::io::duplex(64 << 10);
            tokio::spawn(async move {
                let piece = vec![b'y'; 1 << 10];
                for _ in 0..address.port() {
                    if ours.write_all(&piece).await.is_err() {
                        return;
                    }
                }
            });
            Ok(Box::pin(theirs) as PodConnection)
        })
    }
}

impl FigureSource for Node {
    fn text(&self) -> BoxFuture<'_, String> {
        Box::pin(async move { "node_cpu 1\n".repeat(200_000) })
    }

    fn nodes(&self) -> BoxFuture<'_, BTreeMap<String, Measured>> {
        Box::pin(async move { ["b", "other"].map(|node| (node.to_owned(), measured())).into() })
    }

    fn pods(&self) -> BoxFuture<'_, BTreeMap<(String, String), Measured>> {
        Box::pin(async move { [(("default".to_owned(), "db-0".to_owned()), measured())].into() })
    }

    fn summary<'a>(&'a self, node: &'a str, with_disk: bool) -> BoxFuture<'a, Option<Value>> {
        Box::pin(async move { Some(json!({"node": node, "disk": with_disk})) })
    }
}

fn measured() -> Measured {
    let usage = [("db".to_owned(), Usage { cpu_nanocores: 5, memory: 6 })].into();
    Measured { at: Timestamp::UNIX_EPOCH, window: Duration::from_millis(1500), usage }
}

fn container(name: &str) -> ContainerRef {
    let word = str::to_owned;
    ContainerRef {
        node: word("b"),
        namespace: word("default"),
        pod: word("db-0"),
        uid: word("1"),
        container: word(name),
    }
}

/// A server that a node has called.
struct Server {
    tunnels: Arc<Tunnels>,
    node: Node,
    ends: Vec<JoinHandle<io::Result<()>>>,
}

impl Server {
    async fn new() -> Self {
        let mut server = Self { tunnels: Arc::default(), node: Node::new(), ends: Vec::new() };
        server.connect().await;
        server
    }

    /// The node calls (again).
    async fn connect(&mut self) {
        let before = self.tunnels.find("b");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let calling = TcpStream::connect(listener.local_addr().expect("an address"));
        let (called, accepted) = tokio::join!(calling, listener.accept());
        let node = self.node.answering();
        self.ends.push(tokio::spawn(serve(TokioIo::new(called.expect("a connection")), node)));
        let (tunnels, (stream, _)) = (Arc::clone(&self.tunnels), accepted.expect("a connection"));
        self.ends.push(tokio::spawn(async move { tunnels.hold("b", TokioIo::new(stream)).await }));
        let is_new = || {
            let now = self.tunnels.find("b");
            now.is_some_and(|now| before.as_ref().is_none_or(|before| !Arc::ptr_eq(before, &now)))
        };
        while !is_new() {
            tokio::task::yield_now().await;
        }
    }

    fn link(&self) -> Arc<Link> {
        self.tunnels.find("b").expect("a node")
    }

    /// Reads so many KiB from a pod.
    async fn read(&self, size: u16) {
        let reading = async {
            let mut from = self.link().dial(([10, 0, 0, 1], size).into(), false).await.expect("a connection");
            tokio::io::copy(&mut from, &mut tokio::io::sink()).await.expect("all of it")
        };
        let count = timeout(PATIENCE, reading).await.expect("others keep nobody waiting");
        assert_eq!(count, u64::from(size) << 10);
    }
}

#[tokio::test]
async fn a_command_feels_as_if_it_ran_here() {
    let server = Server::new().await;
    let options = ExecOptions { command: vec!["cat".to_owned()], ..ExecOptions::default() };
    let session = server.link().exec(&container("db"), options).await.expect("a command");
    let (mut stdin, mut stdout) = (session.stdin.expect("an input"), session.stdout.expect("an output"));
    let size = node_streams::TerminalSize { width: 80, height: 24 };
    session.resize.expect("a terminal").send(size).await.expect("somebody who listens");
    let sent = "a line\n".repeat(100_000);
    let writing = async {
        stdin.write_all(sent.as_bytes()).await.expect("somebody who reads");
        drop(stdin);
    };
    let (mut said, mut sizes) = (String::new(), String::new());
    let reading = stdout.read_to_string(&mut said);
    let (exit, (), _) = tokio::join!(session.exit, writing, reading);
    session.stderr.expect("errors").read_to_string(&mut sizes).await.expect("an end");
    assert!(said == sent, "{} bytes of {}", said.len(), sent.len());
    assert_eq!((exit, sizes.as_str()), (Ok(3), "80x24"));
}

#[tokio::test]
async fn what_the_node_refuses_it_refuses_in_its_own_words() {
    let server = Server::new().await;
    let link = server.link();
    let refusal = |message| Some(Status::bad_request(message));
    let log = link.logs(&container("gone"), LogOptions::default()).await;
    assert_eq!(log.err(), refusal("container \"gone\" has written no log"));
    assert_eq!(
        link.exec(&container("db"), ExecOptions::default()).await.err(),
        refusal("exec: no such file")
    );
    let refused = link.port_forward(&container("db"), 8).await.err().expect("nobody listens there");
    assert_eq!(
        (refused.kind(), refused.to_string()),
        (io::ErrorKind::ConnectionRefused, "connection refused".into())
    );
}

#[tokio::test]
async fn a_connection_ends_one_way_at_a_time() {
    let server = Server::new().await;
    let mut pod = server.link().port_forward(&container("db"), 7).await.expect("a connection");
    pod.write_all(b"question").await.expect("a pod that reads");
    pod.shutdown().await.expect("an end");
    let mut answer = String::new();
    pod.read_to_string(&mut answer).await.expect("an answer");
    assert_eq!(answer, "question");
}

#[tokio::test]
async fn the_last_bytes_of_who_has_gone_arrive() {
    let server = Server::new().await;
    let options = ExecOptions { command: vec!["cat".to_owned()], ..ExecOptions::default() };
    let mut session = server.link().exec(&container("db"), options).await.expect("a command");
    let size = node_streams::TerminalSize { width: 1, height: 1 };
    session.resize.take().expect("a terminal").send(size).await.expect("somebody who listens");
    let mut pod = server.link().port_forward(&container("db"), 7).await.expect("a connection");
    pod.write_all(&[b'x'; 1000]).await.expect("a pod that reads");
    drop((session, pod));
    server.node.is_left_alone().await;
}

#[tokio::test]
async fn who_does_not_read_keeps_nobody_waiting() {
    let server = Server::new().await;
    let following = LogOptions { follow: true, ..LogOptions::default() };
    let mut stalled = Vec::new();
    for _ in 0..MAX_SESSIONS - 1 {
        stalled.push(server.link().logs(&container("db"), following.clone()).await.expect("a log"));
    }
    server.read(u16::MAX).await;
    // Nor do those who went without having read.
    drop(stalled);
    server.node.is_left_alone().await;
    server.read(u16::MAX).await;
}

#[tokio::test]
async fn who_asks_for_too_much_at_once_is_told() {
    let server = Server::new().await;
    let link = server.link();
    let mut joined = Vec::new();
    for _ in 0..MAX_SESSIONS {
        joined
            .push(link.attach(&container("db"), StreamOptions::default()).await.expect("a silent container"));
    }
    let refused = link.attach(&container("db"), StreamOptions::default()).await.err().expect("a refusal");
    assert_eq!(
        refused.message,
        "node b already serves 500 logs, commands and connections through this server: close some"
    );
    drop(joined);
    server.node.is_left_alone().await;
    server.read(1).await;
}

#[tokio::test]
async fn a_new_connection_takes_the_place_of_the_last_one() {
    let mut server = Server::new().await;
    let session =
        server.link().attach(&container("db"), StreamOptions::default()).await.expect("a container");
    let following = LogOptions { follow: true, ..LogOptions::default() };
    let log = server.link().logs(&container("db"), following).await.expect("a log");
    let mut pod = server.link().port_forward(&container("db"), 7).await.expect("a connection");
    server.connect().await;
    let sentence = "the connection to node b was cut; try again when the node is back";
    let exit = timeout(PATIENCE, session.exit).await.expect("an end");
    assert_eq!(exit.expect_err("no exit code").message, sentence);
    let mut ends = log.filter_map(async |piece| piece.err()).boxed();
    assert_eq!(
        timeout(PATIENCE, ends.next()).await.expect("an end").expect("an error").to_string(),
        sentence
    );
    let read = timeout(PATIENCE, pod.read_u8()).await.expect("an end");
    assert_eq!(read.expect_err("no byte").to_string(), sentence);
    server.read(1).await;
    for end in server.ends.drain(..2) {
        let _ = timeout(PATIENCE, end).await.expect("the first connection has ended");
    }
    for end in &server.ends {
        assert!(!end.is_finished());
    }
}

#[tokio::test]
async fn a_node_says_what_it_uses_and_nothing_of_others() {
    let server = Server::new().await;
    let link = server.link();
    assert_eq!(link.nodes().await, [("b".to_owned(), measured())].into());
    assert_eq!(link.pods().await, server.node.pods().await);
    assert_eq!(link.summary("b", true).await, Some(json!({"node": "b", "disk": true})));
    assert_eq!(link.summary("other", true).await, None);
    assert!(link.text().await == server.node.text().await, "all of a long text");
}

#[tokio::test(start_paused = true)]
async fn a_vanished_host_is_noticed_in_seconds() {
    let (server, _vanished) = tokio::io::duplex(1 << 20);
    let (tunnels, begun) = (Tunnels::default(), Instant::now());
    tunnels.hold("b", TokioIo::new(server)).await.expect_err("nobody answers");
    assert!(begun.elapsed() < Duration::from_secs(10), "{:?}", begun.elapsed());
    assert!(tunnels.find("b").is_none());
}

#[tokio::test(start_paused = true)]
async fn a_node_calls_again_at_once_and_then_ever_later() {
    let (calls, mut called) = mpsc::unbounded_channel();
    let refuse = move |request: http::Request<()>| {
        assert_eq!(request.uri().path(), PATH);
        assert_eq!(request.headers()["upgrade"], PROTOCOL);
        calls.send(Instant::now()).expect("somebody who counts");
        std::future::ready(Err::<http::Response<http_body_util::Empty<Bytes>>, _>("connection refused"))
    };
    let keeping = tokio::spawn(keep(refuse, Node::new().answering()));
    let mut at = Vec::new();
    while at.len() < 12 {
        at.push(called.recv().await.expect("a call"));
    }
    keeping.abort();
    let pauses: Vec<u128> = at.windows(2).map(|pair| (pair[1] - pair[0]).as_millis()).collect();
    assert_eq!(pauses[..5], [0, 100, 200, 400, 800]);
    assert_eq!(pauses.last(), Some(&10_000));
}
