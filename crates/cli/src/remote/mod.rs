//! A process in a container and the user's own stdin, stdout and terminal, over a WebSocket.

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

/// How much of stdin goes in one message.
const STDIN_CHUNK: usize = 32 << 10;
/// The exit code after SIGTERM, as shells report it.
const SIGTERM_EXIT_CODE: u8 = 143;

/// What of the user's goes to the process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Streams {
    /// Stdin is passed on.
    pub(crate) stdin: bool,
    /// It is a terminal, and the process has one too.
    pub(crate) tty: bool,
}

/// Whether there is a terminal to use, when one is asked for; says why not.
pub(crate) fn can_use_tty(session: &Session, stdin: bool, tty: bool) -> Result<bool, Error> {
    let usable = tty && stdin && terminal::is_terminal();
    if tty && !usable {
        let hint = if stdin { "input is not a terminal" } else { "-t goes with -i" };
        session.eprintln(format!("Unable to use a TTY - {hint}"))?;
    }
    Ok(usable)
}

/// Where to ask for `exec` or `attach` in a container.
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
        // A terminal has one stream for both.
        .flag("stderr", !streams.tty)
        .flag("tty", streams.tty))
}

/// Where to ask for a command in a container.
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

/// Asks for a WebSocket.
pub(crate) async fn connect(session: &Session, url: &Url) -> Result<Connection, Error> {
    let request = Request::get(url.as_str())
        .body(Vec::new())
        .map_err(|e| Error::plain(format!("cannot ask for {}: {e}", url.as_str())))?;
    session.api.client().connect(request).await.map_err(|error| match error {
        kube::Error::Api(status) => {
            let body = serde_json::to_vec(&*status).unwrap_or_default();
            Error::from_status(status.code, &body)
        }
        other => session.api.unreachable(&other),
    })
}

/// Joins the two until the process ends; its exit code is the outcome.
pub(crate) async fn run(session: &Session, url: &Url, streams: Streams) -> Result<(), Error> {
    run_with_output(session, url, streams, async |data| session.out.write(data)).await
}

/// The same, with the process's output going elsewhere.
async fn run_with_output(
    session: &Session,
    url: &Url,
    streams: Streams,
    output: impl AsyncFnMut(&[u8]) -> io::Result<()>,
) -> Result<(), Error> {
    let connection = connect(session, url).await?;
    let raw_mode = if streams.tty { Some(RawMode::enter()?) } else { None };
    let outcome = relay_streams(session, connection, streams, tokio::io::stdin(), output).await;
    // Before anything is said: a raw terminal does not return the carriage.
    drop(raw_mode);
    outcome?.into_result(session)
}

/// Runs a command between `input` and `output`; tells whether it succeeded. Input that it did not want is dropped when
/// it has ended.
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
    // At the same time: a process that is not read from does not read either.
    tokio::select! {
        outcome = receive(session, stream, output) => outcome,
        Err(error) = send(sink, input, streams, can_close) => Err(error),
        _ = terminated.recv() => Err(Error::Exit(SIGTERM_EXIT_CODE)),
    }
}

/// Hands on what the process says, until it ends.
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
            // Some servers close without a goodbye after the status.
            Err(_) if outcome.is_some() => break,
            Err(error) => {
                return Err(Error::Unreachable(format!("the connection to the container broke: {error}")));
            }
        }
    }
    outcome
        .ok_or_else(|| Error::Unreachable("the server closed the connection without an exit code".to_owned()))
}

/// Sends the input until it ends, and the sizes of the terminal. A connection that breaks ends this: whoever
/// receives hears why.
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
