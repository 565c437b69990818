//! Streams JSON values, as newline-delimited JSON or as WebSocket messages.
//!
//! Browsers allow six HTTP connections per host across all windows; WebSockets do not count towards that limit.

use std::convert::Infallible;
use std::ops::ControlFlow;

use bytes::Bytes;
use futures::{SinkExt, StreamExt, stream};
use http::header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, UPGRADE};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::StreamBody;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::task::spawn_local;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::response::{Content, buffered, content, status_error};

/// The number of buffered lines. A slow reader applies backpressure.
const CHANNEL_CAPACITY: usize = 16;

/// The sending half of a stream.
pub(super) type Lines = Sender<String>;

/// Sends a value, and breaks if the client has disconnected.
pub(super) async fn send(lines: &Lines, value: &Value) -> ControlFlow<()> {
    match lines.send(value.to_string()).await {
        Ok(()) => ControlFlow::Continue(()),
        Err(_) => ControlFlow::Break(()),
    }
}

/// Responds with the values that `produce` sends, until the client disconnects.
pub(super) fn respond<T: Future<Output = ()> + 'static>(
    request: Request<Incoming>,
    produce: impl FnOnce(Lines) -> T,
) -> Response<Content> {
    let (lines, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    let ended = lines.clone();
    let producer = produce(lines);
    let produce = async move {
        tokio::select! {
            () = producer => {}
            () = ended.closed() => {}
        }
    };
    if !request.headers().contains_key(UPGRADE) {
        spawn_local(produce);
        return as_body(receiver);
    }
    let Some(key) = request.headers().get(SEC_WEBSOCKET_KEY).map(|key| derive_accept_key(key.as_bytes()))
    else {
        return status_error(StatusCode::BAD_REQUEST, "only an upgrade to WebSocket is supported");
    };
    spawn_local(produce);
    spawn_local(as_messages(request, receiver));
    let mut reply = buffered(StatusCode::SWITCHING_PROTOCOLS, "", "");
    let headers = reply.headers_mut();
    headers.clear();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.extend(HeaderValue::try_from(key).map(|key| (SEC_WEBSOCKET_ACCEPT, key)));
    reply
}

fn as_body(receiver: Receiver<String>) -> Response<Content> {
    let frames = stream::unfold(receiver, |mut receiver: Receiver<String>| async move {
        let line = receiver.recv().await? + "\n";
        Some((Ok::<_, Infallible>(Frame::data(Bytes::from(line))), receiver))
    });
    let mut reply = buffered(StatusCode::OK, "application/x-ndjson", "");
    *reply.body_mut() = content(StreamBody::new(frames));
    reply
}

async fn as_messages(request: Request<Incoming>, mut receiver: Receiver<String>) {
    let Ok(connection) = hyper::upgrade::on(request).await else { return };
    let socket = WebSocketStream::from_raw_socket(TokioIo::new(connection), Role::Server, None).await;
    let (mut out, mut from_page) = socket.split();
    loop {
        tokio::select! {
            line = receiver.recv() => {
                let Some(line) = line else { break };
                if out.send(Message::text(line)).await.is_err() {
                    break;
                }
            }
            // The only message expected from the UI is a close.
            message = from_page.next() => {
                if !matches!(message, Some(Ok(message)) if !message.is_close()) {
                    break;
                }
            }
        }
    }
    let _ = out.close().await;
}
