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
use tunnel::node_streams::{ExecSession, Input, Output, StreamOptions, TerminalSize};

use super::chunks::{Channel, ChannelEncoding, copy, write_and_flush};
use super::outcome;
use super::stall::while_connected;
use super::upgrade::Io;
use crate::spdy::CLOSE_TIMEOUT;

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
/// Only in v5: the client closes the channel that the next byte names.
pub(super) const CLOSE: u8 = 255;
const V5: &str = "v5.channel.k8s.io";

/// The time to wait for the first pong. Output is sent afterwards even without one.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum size of an incoming message.
const MAX_MESSAGE_BYTES: usize = 1 << 20;
/// The size of the read buffer.
const READ_BUFFER: usize = 16 << 10;
/// The capacity of the outgoing message queue. Senders wait when it is full.
pub(super) const MAX_QUEUED_MESSAGES: usize = 16;

/// The server side of a WebSocket.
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

/// Returns the channel on which, like upstream, an empty message signals that the command has started.
fn first_channel(streams: StreamOptions) -> u8 {
    match (streams.stdout, streams.stderr) {
        (true, _) => STDOUT,
        (false, true) => STDERR,
        (false, false) => ERROR,
    }
}

/// Copies bytes between the client and the command until either finishes.
///
/// With v5, output waits until the client replies to a ping or one second passes. kubectl before 1.34 starts reading
/// while still creating its streams and drops data for missing ones; this gives it an extra round trip
/// (<https://github.com/kubernetes/kubernetes/pull/131203>).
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
    let to_stdout = channel(STDOUT);
    let to_stderr = channel(STDERR);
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
        // The client disconnected: the command's stdin is already closed and its output has no reader.
        () = &mut reading => {}
        _ = async { tokio::join!(ending, &mut writing) } => {
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, reading).await;
        }
    }
    abort_output.abort();
}

/// Returns a normal close frame. Clients treat a close without a code as abnormal.
pub(crate) fn close_message() -> Message {
    Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() }))
}

/// Queues a ping unless the queue is full. Returns false if the connection can no longer be written to.
pub(super) fn ping(queue: &mpsc::Sender<Message>) -> bool {
    let _ = queue.try_send(Message::Ping(Bytes::new()));
    !queue.is_closed()
}

/// Sends queued messages up to and including a close frame.
pub(super) async fn write_queued(mut sink: SplitSink<Socket, Message>, mut queued: mpsc::Receiver<Message>) {
    while let Some(message) = queued.recv().await {
        let is_last = message.is_close();
        if sink.send(message).await.is_err() || is_last {
            return;
        }
    }
}

/// Returns the next data message, or `None` once the client disconnects.
pub(super) async fn next_message(
    stream: &mut (impl Stream<Item = Result<Message, Error>> + Unpin),
) -> Option<Bytes> {
    loop {
        match stream.next().await? {
            Ok(Message::Binary(data)) => return Some(data),
            Ok(Message::Text(text)) => return Some(text.into()),
            Ok(Message::Close(_)) => {
                // The next read sends the reply, without which Java clients report a failure.
                let _ = tokio::time::timeout(CLOSE_TIMEOUT, stream.next()).await;
                return None;
            }
            Err(Error::ConnectionClosed | Error::AlreadyClosed) => return None,
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(%error, "cannot read from a WebSocket");
                return None;
            }
        }
    }
}

/// Forwards the client's stdin and resize messages until it disconnects.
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
                    // The command closed its stdin, but its output is still delivered.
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
        // Treat a copy error as the end of the output.
        let _ = copy(output, &mut channel, ended).await;
    }
}
