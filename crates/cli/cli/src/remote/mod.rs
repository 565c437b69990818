//! Connects the local stdin, stdout and terminal to a container process over a WebSocket.

mod attach;
mod channels;
mod terminal;

use std::io;

use apimachinery::meta::ObjectExt;
use futures::{Sink, SinkExt, Stream, StreamExt};
use http::Request;
use kube::client::Connection;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::signal::unix::{SignalKind, signal};
use tokio_tungstenite::tungstenite::{Error as WebSocketError, Message};

use crate::api::Url;
use crate::error::Error;
use crate::session::Session;
pub(crate) use attach::{attach_when_started, wait_for_pod};
use channels::{Incoming, Outcome};
use terminal::RawMode;

/// The maximum number of stdin bytes per message.
const STDIN_CHUNK: usize = 32 << 10;
/// The exit code after SIGTERM, as shells report it.
const SIGTERM_EXIT_CODE: u8 = 143;

/// Stream options for `exec` and `attach`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Streams {
    /// Whether to forward stdin.
    pub(crate) stdin: bool,
    /// Whether stdin is a terminal and the process has a TTY.
    pub(crate) tty: bool,
}

/// Returns whether a requested TTY can be used, and prints the reason if not.
pub(crate) fn can_use_tty(session: &Session, stdin: bool, tty: bool) -> Result<bool, Error> {
    let usable = tty && stdin && terminal::is_terminal();
    if tty && !usable {
        let hint = if stdin { "input is not a terminal" } else { "-t requires -i" };
        session.eprintln(format!("Unable to use a TTY - {hint}"))?;
    }
    Ok(usable)
}

/// Returns the `exec` or `attach` URL of a container.
pub(crate) async fn url(
    session: &Session,
    pod: &Value,
    container: &str,
    subresource: &str,
    streams: Streams,
) -> Result<Url, Error> {
    let pods = session.resource("pods").await?;
    Ok(pods
        .subresource_url(pod.namespace(), pod.name(), subresource)
        .with("container", container)
        .flag("stdin", streams.stdin)
        .flag("stdout", true)
        // A TTY merges stderr into stdout.
        .flag("stderr", !streams.tty)
        .flag("tty", streams.tty))
}

/// Returns the `exec` URL that runs `command` in a container.
pub(crate) async fn command_url(
    session: &Session,
    pod: &Value,
    container: &str,
    command: &[impl AsRef<str>],
    streams: Streams,
) -> Result<Url, Error> {
    let url = url(session, pod, container, "exec", streams).await?;
    Ok(command.iter().fold(url, |url, arg| url.repeated("command", arg.as_ref())))
}

/// Opens a WebSocket connection.
pub(crate) async fn connect(session: &Session, url: &Url) -> Result<Connection, Error> {
    let request = Request::get(url.as_str())
        .body(Vec::new())
        .map_err(|e| Error::plain(format!("cannot build a request for {}: {e}", url.as_str())))?;
    session.api.client().connect(request).await.map_err(|error| match error {
        kube::Error::Api(status) => {
            let body = serde_json::to_vec(&*status).unwrap_or_default();
            Error::from_status(status.code, &body)
        }
        other => session.api.unreachable(&other),
    })
}

/// Relays the standard streams until the process exits, and propagates its exit code.
pub(crate) async fn run(session: &Session, url: &Url, streams: Streams) -> Result<(), Error> {
    run_with_output(session, url, streams, async |data| session.out.write(data)).await
}

/// Like [`run`], but sends the process's stdout to `output`.
async fn run_with_output(
    session: &Session,
    url: &Url,
    streams: Streams,
    output: impl AsyncFnMut(&[u8]) -> io::Result<()>,
) -> Result<(), Error> {
    let connection = connect(session, url).await?;
    let raw_mode = if streams.tty { Some(RawMode::enter()?) } else { None };
    let outcome = relay_streams(session, connection, streams, tokio::io::stdin(), output).await;
    // Leave raw mode before printing: in raw mode, a newline does not return the cursor to the first column.
    drop(raw_mode);
    outcome?.into_result(session)
}

/// Runs a command with `input` as stdin and `output` as stdout, and returns whether it succeeded. Unread input is
/// discarded on exit.
pub(crate) async fn pipe(
    session: &Session,
    (pod, container): (&Value, &str),
    command: &[&str],
    input: impl AsyncRead + Unpin,
    output: impl AsyncFnMut(&[u8]) -> io::Result<()>,
) -> Result<bool, Error> {
    let streams = Streams { stdin: true, tty: false };
    let url = command_url(session, pod, container, command, streams).await?;
    let connection = connect(session, &url).await?;
    match relay_streams(session, connection, streams, input, output).await? {
        Outcome::Success => Ok(true),
        Outcome::ExitCode(_) => Ok(false),
        Outcome::Failed(status) => Err(Error::from_status(500, &status)),
    }
}

/// The result of a command that has run to its end.
pub(crate) struct Finished {
    pub(crate) exit_code: u8,
    pub(crate) stdout: String,
}

/// Runs a command without stdin, and collects its stdout. It leaves the handling of signals unchanged.
pub(crate) async fn capture(
    session: &Session,
    pod: &Value,
    container: &str,
    command: &[String],
) -> Result<Finished, Error> {
    let mut stdout = Vec::new();
    let output = async |data: &[u8]| io::Write::write_all(&mut stdout, data);
    let exit_code = feed(session, (pod, container), command, &[], output).await?;
    Ok(Finished { exit_code, stdout: String::from_utf8_lossy(&stdout).into_owned() })
}

/// Runs a command with a short `input`, and returns its exit code. It leaves the handling of signals unchanged.
pub(crate) async fn feed(
    session: &Session,
    (pod, container): (&Value, &str),
    command: &[String],
    input: &[u8],
    output: impl AsyncFnMut(&[u8]) -> io::Result<()>,
) -> Result<u8, Error> {
    let streams = Streams { stdin: !input.is_empty(), tty: false };
    let url = command_url(session, pod, container, command, streams).await?;
    let mut stream = connect(session, &url).await?.into_stream();
    for message in [channels::stdin(input), channels::close_stdin()].into_iter().filter(|_| streams.stdin) {
        // The receiving side reports why the connection broke.
        if stream.send(message).await.is_err() {
            break;
        }
    }
    match receive(session, stream, output).await? {
        Outcome::Success => Ok(0),
        Outcome::ExitCode(code) => Ok(code),
        Outcome::Failed(status) => Err(Error::from_status(500, &status)),
    }
}

async fn relay_streams(
    session: &Session,
    connection: Connection,
    streams: Streams,
    input: impl AsyncRead + Unpin,
    output: impl AsyncFnMut(&[u8]) -> io::Result<()>,
) -> Result<Outcome, Error> {
    let can_close = connection.supports_stream_close();
    let (sink, stream) = connection.into_stream().split();
    let mut terminated = signal(SignalKind::terminate())?;
    // Send and receive concurrently: a process that is blocked on output stops reading its input.
    tokio::select! {
        outcome = receive(session, stream, output) => outcome,
        Err(error) = send(sink, input, streams, can_close) => Err(error),
        _ = terminated.recv() => Err(Error::Exit(SIGTERM_EXIT_CODE)),
    }
}

/// Forwards the process's output until it exits.
async fn receive(
    session: &Session,
    mut stream: impl Stream<Item = Result<Message, WebSocketError>> + Unpin,
    mut output: impl AsyncFnMut(&[u8]) -> io::Result<()>,
) -> Result<Outcome, Error> {
    let mut outcome = None;
    while let Some(message) = stream.next().await {
        match message {
            Ok(Message::Binary(bytes)) => match channels::read(&bytes) {
                Some(Incoming::Stdout(data)) => output(data).await?,
                Some(Incoming::Stderr(data)) => session.err.write(data)?,
                Some(Incoming::Status(status)) => outcome = Some(Outcome::from_status(status)),
                None => {}
            },
            Ok(Message::Close(_)) => break,
            Ok(_) => {}
            // Some servers disconnect after the status without sending a close frame.
            Err(_) if outcome.is_some() => break,
            Err(error) => {
                return Err(Error::Unreachable(format!("the connection to the container broke: {error}")));
            }
        }
    }
    outcome
        .ok_or_else(|| Error::Unreachable("the server closed the connection without an exit code".to_owned()))
}

/// Sends stdin until EOF, and terminal resize events. Returns without error if the connection breaks; the receiving
/// side reports the cause.
async fn send(
    mut sink: impl Sink<Message> + Unpin,
    mut input: impl AsyncRead + Unpin,
    Streams { stdin: mut reads_stdin, tty }: Streams,
    can_close: bool,
) -> Result<(), Error> {
    let mut buffer = vec![0; STDIN_CHUNK];
    let mut resized = signal(SignalKind::window_change())?;
    let mut message = if tty { Some(channels::size(terminal::size()?)) } else { None };
    loop {
        if let Some(message) = message.take()
            && sink.send(message).await.is_err()
        {
            return Ok(());
        }
        tokio::select! {
            read = input.read(&mut buffer), if reads_stdin => match read {
                Ok(count @ 1..) => message = Some(channels::stdin(&buffer[..count])),
                _ => {
                    reads_stdin = false;
                    message = can_close.then(channels::close_stdin);
                }
            },
            _ = resized.recv(), if tty => message = Some(channels::size(terminal::size()?)),
            else => return Ok(()),
        }
    }
}
