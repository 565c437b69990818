//! Remote commands over a WebSocket: each message begins with the number of its channel
//! (upstream: apimachinery/pkg/util/remotecommand, apiserver/pkg/util/wsstream; KEP-4006).

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::SplitSink;
use futures::{SinkExt, Stream, StreamExt};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_util::sync::CancellationToken;

use super::chunks::{Channel, ChannelEncoding, copy, write_and_flush};
use super::outcome;
use super::stall::while_connected;
use super::upgrade::Io;
use crate::node_streams::{ExecSession, Input, Output, StreamOptions, TerminalSize};
use crate::spdy::CLOSE_TIMEOUT;

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
/// Only in v5: the client closes the channel that the next byte names.
pub(super) const CLOSE: u8 = 255;
const V5: &str = "v5.channel.k8s.io";

/// How long a client has to answer a ping: one that does not at all hears the command all the same.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// The largest message of a client.
const MAX_MESSAGE_BYTES: usize = 1 << 20;
/// How much is read at once.
const READ_BUFFER: usize = 16 << 10;
/// Messages that wait for the client to read before whoever sends has to wait.
pub(super) const MAX_QUEUED_MESSAGES: usize = 16;

/// A WebSocket, our side.
pub(super) type Socket = WebSocketStream<Io>;

/// The connection as a WebSocket.
pub(super) async fn socket(io: Io) -> Socket {
    let config = WebSocketConfig::default()
        .max_message_size(Some(MAX_MESSAGE_BYTES))
        .max_frame_size(Some(MAX_MESSAGE_BYTES))
        .read_buffer_size(READ_BUFFER)
        .write_buffer_size(0);
    WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await
}

/// The channel whose first, empty message tells the client that the command runs, as upstream has it.
fn first_channel(streams: StreamOptions) -> u8 {
    match (streams.stdout, streams.stderr) {
        (true, _) => STDOUT,
        (false, true) => STDERR,
        (false, false) => ERROR,
    }
}

/// Carries bytes between the client and the command until one of them is done.
///
/// In v5 nothing is said before the client has answered a ping, or has had a second for it. kubectl before 1.34 begins
/// to read while it still makes its streams, and drops what comes for one that is not there: it has a round trip longer
/// for that (<https://github.com/kubernetes/kubernetes/pull/131203>).
pub(super) async fn serve(
    io: Io,
    protocol: &str,
    streams: StreamOptions,
    session: impl Future<Output = ExecSession>,
) {
    let (mut sink, stream) = socket(io).await.split();
    let pong_received = CancellationToken::new();
    if protocol == V5 {
        let _ = sink.send(Message::Ping(Bytes::new())).await;
    } else {
        pong_received.cancel();
    }
    let ExecSession { stdin, stdout, stderr, resize, exit } = session.await;
    let (queue, queued) = mpsc::channel(MAX_QUEUED_MESSAGES);
    let encoding = ChannelEncoding::for_protocol(protocol);
    let _ = queue.send(encoding.encode(first_channel(streams), &[])).await;
    let channel = |number| Channel { number, encoding, queue: queue.clone() };
    let end = CancellationToken::new();
    let ended = end.clone();
    let (to_stdout, to_stderr) = (channel(STDOUT), channel(STDERR));
    let output = tokio::spawn(async move {
        tokio::join!(copy_output(stdout, to_stdout, &ended), copy_output(stderr, to_stderr, &ended));
    });
    let abort_output = output.abort_handle();
    let sends_status = protocol.starts_with("v5.") || protocol.starts_with("v4.");
    let pings = queue.clone();
    let ending = async move {
        let outcome = exit.await;
        end.cancel();
        let _ = output.await;
        let result = match sends_status {
            true => outcome::status(&outcome).to_string(),
            false => outcome::legacy_message(&outcome),
        };
        if !result.is_empty() {
            let _ = queue.send(encoding.encode(ERROR, result.as_bytes())).await;
        }
        let _ = queue.send(close_message()).await;
    };
    let pong = pong_received.clone();
    let writing = async move {
        let _ = tokio::time::timeout(PING_TIMEOUT, pong.cancelled()).await;
        write_queued(sink, queued).await;
    };
    let on_message = move |message: &Result<Message, Error>| {
        if matches!(message, Ok(Message::Pong(_))) {
            pong_received.cancel();
        }
    };
    let reading = read_client(stream.inspect(on_message), encoding, stdin, resize, pings);
    tokio::pin!(writing, reading);
    tokio::select! {
        // The client went: the command's input is closed by now; its output has no reader.
        () = &mut reading => {}
        _ = async { tokio::join!(ending, &mut writing) } => {
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, reading).await;
        }
    }
    abort_output.abort();
}

/// A close. Without a code clients take the end for an accident.
pub(super) fn close_message() -> Message {
    Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() }))
}

/// Queues a ping if there is room. Returns false if the connection can no longer be written to.
pub(super) fn ping(queue: &mpsc::Sender<Message>) -> bool {
    let _ = queue.try_send(Message::Ping(Bytes::new()));
    !queue.is_closed()
}

/// Sends what is queued, up to a close.
pub(super) async fn write_queued(mut sink: SplitSink<Socket, Message>, mut queued: mpsc::Receiver<Message>) {
    while let Some(message) = queued.recv().await {
        let is_last = message.is_close();
        if sink.send(message).await.is_err() || is_last {
            return;
        }
    }
}

/// The next message with bytes in it; `None` when the client has left.
pub(super) async fn next_message(
    stream: &mut (impl Stream<Item = Result<Message, Error>> + Unpin),
) -> Option<Bytes> {
    loop {
        match stream.next().await? {
            Ok(Message::Binary(data)) => return Some(data),
            Ok(Message::Text(text)) => return Some(text.into()),
            Ok(Message::Close(_)) | Err(Error::ConnectionClosed | Error::AlreadyClosed) => return None,
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(%error, "a WebSocket broke");
                return None;
            }
        }
    }
}

/// Hands on what the client sends, until it closes the connection.
async fn read_client(
    mut stream: impl Stream<Item = Result<Message, Error>> + Unpin,
    encoding: ChannelEncoding,
    mut stdin: Option<Input>,
    resize: Option<mpsc::Sender<TerminalSize>>,
    queue: mpsc::Sender<Message>,
) {
    while let Some(data) = next_message(&mut stream).await {
        match encoding.decode(&data) {
            Some((STDIN, input)) => {
                let Some(sink) = stdin.as_mut() else { continue };
                if !matches!(
                    while_connected(write_and_flush(sink, &input), || ping(&queue)).await,
                    Some(Ok(()))
                ) {
                    // The command reads no more; its output still counts.
                    stdin = None;
                }
            }
            Some((RESIZE, size)) => {
                if let (Some(resize), Some(size)) = (&resize, outcome::terminal_size(&size)) {
                    let _ = resize.send(size).await;
                }
            }
            Some((CLOSE, channel)) if *channel == [STDIN] => stdin = None,
            _ => {}
        }
    }
}

async fn copy_output(output: Option<Output>, mut channel: Channel, ended: &CancellationToken) {
    if let Some(output) = output {
        // What breaks off has ended.
        let _ = copy(output, &mut channel, ended).await;
    }
}
