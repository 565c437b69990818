//! The node's end: answers what the server at the other end asks.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use apimachinery::status::Status;
use futures::StreamExt;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::ask::{Ask, Begun, Refusal, SESSION_HEADER};
use crate::figures::FigureSource;
use crate::frames::{self, Body, Channel, Kind, Reader, Writer};
use crate::limits::{
    CONNECTION_WINDOW, KEEP_ALIVE, KEEP_ALIVE_TIMEOUT, MAX_SESSIONS, SEND_BUFFER, STREAM_WINDOW, finish,
};
use crate::node_streams::{ExecSession, Input, LogStream, NodeStreams, Output, PodConnection, TerminalSize};
use crate::pieces::{copy, give};

/// Who answers for a node.
#[derive(Clone)]
pub struct Answering {
    /// Logs, commands, connections.
    pub streams: Arc<dyn NodeStreams>,
    /// What it and its pods use.
    pub figures: Arc<dyn FigureSource>,
}

/// The running sessions of one connection, by [`SESSION_HEADER`].
#[derive(Clone, Default)]
struct Sessions(Arc<Mutex<HashMap<u64, CancellationToken>>>);

impl Sessions {
    fn lock(&self) -> MutexGuard<'_, HashMap<u64, CancellationToken>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cancel(&self, session: u64) {
        if let Some(token) = self.lock().remove(&session) {
            token.cancel();
        }
    }
}

/// Answers over a connection until it ends.
///
/// # Errors
/// When it breaks, or the other side has not answered for [`KEEP_ALIVE`] and [`KEEP_ALIVE_TIMEOUT`] together.
pub async fn serve(
    io: impl hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
    node: Answering,
) -> io::Result<()> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        // Those that are ending may still be there when others begin.
        .max_concurrent_streams(2 * MAX_SESSIONS as u32)
        .max_send_buf_size(SEND_BUFFER)
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        // The server is trusted, and a client of its that goes while something is sent to it is nobody's fault.
        .max_local_error_reset_streams(None)
        .max_pending_accept_reset_streams(MAX_SESSIONS);
    let sessions = Sessions::default();
    let service = service_fn(move |request| std::future::ready(begin(&node, sessions.clone(), request)));
    builder.serve_connection(io, service).await.map_err(io::Error::other)
}

fn begin(
    node: &Answering,
    sessions: Sessions,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let (to, body) = frames::body();
    let session =
        request.headers().get(SESSION_HEADER).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    let from = Reader::new(request.into_body());
    let node = node.clone();
    tokio::spawn(async move {
        let gone = to.clone();
        let left = CancellationToken::new();
        let _guard = left.clone().drop_guard();
        sessions.lock().extend(session.map(|session| (session, left.clone())));
        tokio::select! {
            biased;
            // Whoever asked has gone: what was begun is dropped, as if they had sat at this machine.
            () = gone.closed() => {}
            () = left.cancelled() => {}
            () = answer(&node, &sessions, from, &to, &left) => {}
        }
        if let Some(session) = session {
            sessions.cancel(session);
        }
    });
    Ok(Response::new(body))
}

async fn answer(
    node: &Answering,
    sessions: &Sessions,
    mut from: Reader,
    to: &Writer,
    left: &CancellationToken,
) {
    let Ok(Some(asked)) = from.next().await else { return };
    let ask = match asked.read::<Ask>() {
        Ok(ask) if asked.kind == Kind::Ask => ask,
        _ => {
            let why =
                "the node's stead is older than this server and does not know how to do that: upgrade it";
            return refuse(to, &Refusal::from(&Status::new(501, "NotImplemented", why))).await;
        }
    };
    let outcome = match ask {
        Ask::Logs { container, options } => log(node.streams.logs(&container, options), to).await,
        Ask::Exec { container, options } => {
            carry(node.streams.exec(&container, options), (from, left), to).await
        }
        Ask::Attach { container, options } => {
            carry(node.streams.attach(&container, options), (from, left), to).await
        }
        Ask::PortForward { pod, port } => {
            connect(node.streams.port_forward(&pod, port), (from, left), to).await
        }
        Ask::Dial { address, with_tls } => {
            connect(node.streams.dial(address, with_tls), (from, left), to).await
        }
        Ask::Cancel { session } => return sessions.cancel(session),
        Ask::Figures => tell(to, node.figures.text().await.as_bytes()).await,
        Ask::NodeUsage => tell_json(to, &node.figures.nodes().await).await,
        Ask::PodsUsage => {
            // Keys of JSON are words.
            let pods = node.figures.pods().await.into_iter().collect::<Vec<_>>();
            tell_json(to, &pods).await
        }
        Ask::Summary { node: name, with_disk } => {
            tell_json(to, &node.figures.summary(&name, with_disk).await).await
        }
    };
    if let Err(refusal) = outcome {
        refuse(to, &refusal).await;
    }
}

async fn refuse(to: &Writer, refusal: &Refusal) {
    // Who has gone does not want to know.
    let _ = to.say(Kind::Refused, refusal).await;
}

async fn tell_json(to: &Writer, what: &impl serde::Serialize) -> Result<(), Refusal> {
    match serde_json::to_vec(what) {
        Ok(bytes) => tell(to, &bytes).await,
        Err(error) => Err(Refusal::from(&Status::internal(error))),
    }
}

async fn tell(to: &Writer, bytes: &[u8]) -> Result<(), Refusal> {
    let all = async {
        to.send(Kind::Begun, &[]).await?;
        to.send_all(Kind::Output, bytes).await?;
        to.send(Kind::Done, &[]).await
    };
    let _ = all.await;
    Ok(())
}

async fn log(reading: impl Future<Output = Result<LogStream, Status>>, to: &Writer) -> Result<(), Refusal> {
    let mut log = reading.await.map_err(|status| Refusal::from(&status))?;
    let mut told = to.send(Kind::Begun, &[]).await;
    while told.is_ok()
        && let Some(piece) = log.next().await
    {
        told = to.send_all(Kind::Output, &piece.map_err(|error| Refusal::from(&error))?).await;
    }
    let _ = to.send(Kind::Done, &[]).await;
    Ok(())
}

/// What the other side sends, and when it has gone.
type From<'a> = (Reader, &'a CancellationToken);

/// Carries a command until it has ended.
async fn carry(
    session: impl Future<Output = Result<ExecSession, Status>>,
    (from, left): From<'_>,
    to: &Writer,
) -> Result<(), Refusal> {
    let ExecSession { stdin, stdout, stderr, resize, exit } =
        session.await.map_err(|status| Refusal::from(&status))?;
    let begun = Begun {
        stdin: stdin.is_some(),
        stdout: stdout.is_some(),
        stderr: stderr.is_some(),
        resize: resize.is_some(),
    };
    if to.say(Kind::Begun, &begun).await.is_err() {
        return Ok(());
    }
    tokio::spawn(take_input(from, stdin, resize, left.clone()));
    let end = CancellationToken::new();
    let ending = async {
        let outcome = exit.await;
        end.cancel();
        outcome
    };
    let (outcome, ..) = tokio::join!(
        ending,
        give_output(stdout, Kind::Output, to, &end),
        give_output(stderr, Kind::Errors, to, &end)
    );
    let _ = to.say(Kind::Done, &outcome.map_err(|status| Refusal::from(&status))?).await;
    Ok(())
}

async fn give_output(output: Option<Output>, kind: Kind, to: &Writer, end: &CancellationToken) {
    let Some(output) = output else { return };
    // What breaks off has ended.
    let _ = copy(output, &mut Channel { kind, to: to.clone() }, end).await;
    let _ = to.send(kind, &[]).await;
}

/// Hands on what the other side sends. It may have sent its last bytes and gone: they still arrive, if they are taken
/// soon.
async fn take_input(
    mut from: Reader,
    mut stdin: Option<Input>,
    resize: Option<mpsc::Sender<TerminalSize>>,
    left: CancellationToken,
) {
    let taking = async {
        while let Ok(Some(frame)) = from.next().await {
            match frame.kind {
                Kind::Input if frame.bytes.is_empty() => {
                    if let Some(mut ended) = stdin.take() {
                        let _ = ended.shutdown().await;
                    }
                }
                Kind::Input => {
                    let Some(sink) = stdin.as_mut() else { continue };
                    if give(sink, &frame.bytes).await.is_err() {
                        // It reads no more; what it says still counts.
                        stdin = None;
                    }
                }
                Kind::Size => {
                    if let (Some(resize), Ok(size)) = (&resize, frame.read()) {
                        let _ = resize.send(size).await;
                    }
                }
                _ => return,
            }
        }
    };
    finish(taking, left.cancelled()).await;
}

/// Carries a connection until both directions have ended.
async fn connect(
    connecting: impl Future<Output = io::Result<PodConnection>>,
    (from, left): From<'_>,
    to: &Writer,
) -> Result<(), Refusal> {
    let connection = connecting.await.map_err(|error| Refusal::from(&error))?;
    if to.send(Kind::Begun, &[]).await.is_err() {
        return Ok(());
    }
    let (read, write) = tokio::io::split(connection);
    let input = tokio::spawn(take_input(from, Some(Box::pin(write)), None, left.clone()));
    let mut output = Channel { kind: Kind::Output, to: to.clone() };
    copy(read, &mut output, &CancellationToken::new()).await.map_err(|error| Refusal::from(&error))?;
    let _ = to.send(Kind::Output, &[]).await;
    // It has said all; it may still be told something.
    let _ = input.await;
    let _ = to.send(Kind::Done, &[]).await;
    Ok(())
}
