//! Streams a GET response over a WebSocket, for browsers (upstream: `WatchServer.HandleWS`, and `wsstream.Reader` of
//! `k8s.io/apiserver`).

use std::io;
use std::time::Duration;

use apimachinery::status::Status;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{SinkExt, StreamExt};
use http::header::{
    CONNECTION, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    UPGRADE,
};
use http::{HeaderMap, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use crate::endpoints::body::Body;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::streaming::{close_message, protocols};

/// The maximum size of an incoming message. Clients are not expected to send any.
const MAX_MESSAGE_BYTES: usize = 4 << 10;
/// The size of the write buffer.
const WRITE_BUFFER_BYTES: usize = 64 << 10;
/// The timeout for sending one message.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// The encoding of a chunk as WebSocket messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageEncoding {
    /// One text message per line.
    Lines,
    /// One binary message.
    Bytes,
    /// One base64-encoded text message.
    Base64,
}

impl MessageEncoding {
    fn encode(self, chunk: &[u8]) -> Vec<Message> {
        let text = |line: &[u8]| Message::text(String::from_utf8_lossy(line).into_owned());
        match self {
            Self::Lines => chunk.split_inclusive(|byte| *byte == b'\n').map(text).collect(),
            Self::Bytes => vec![Message::binary(chunk.to_vec())],
            Self::Base64 => vec![Message::text(BASE64_STANDARD.encode(chunk))],
        }
    }
}

/// A WebSocket upgrade request.
pub(super) struct Handshake {
    accept: HeaderValue,
    /// The subprotocols that the client offered, most preferred first.
    pub(super) offered: Vec<String>,
    upgrade: OnUpgrade,
}

impl Handshake {
    /// Parses the handshake. Returns `None` for plain HTTP, and 400 if the handshake is incomplete.
    pub(super) fn from_request(request: &mut Request) -> Result<Option<Self>, Status> {
        if !has_header_token(&request.headers, &UPGRADE, "websocket")
            || !has_header_token(&request.headers, &CONNECTION, "upgrade")
        {
            return Ok(None);
        }
        let key = request.headers.get(SEC_WEBSOCKET_KEY).map(HeaderValue::as_bytes).unwrap_or_default();
        let accept = HeaderValue::from_str(&derive_accept_key(key)).ok().filter(|_| !key.is_empty());
        let (Some(accept), Some(upgrade)) = (accept, request.upgrade.take()) else {
            return Err(Status::bad_request(
                "unable to upgrade: a WebSocket needs Sec-WebSocket-Key and a dedicated HTTP/1.1 connection",
            ));
        };
        let offered = protocols(&request.headers).map(str::to_owned).collect();
        Ok(Some(Self { accept, offered, upgrade }))
    }

    /// Accepts the handshake, then sends chunks until the stream ends or the client disconnects. Browsers abort unless
    /// the response names one of their subprotocols.
    pub(super) fn serve(
        self,
        protocol: Option<&str>,
        encoding: MessageEncoding,
        chunks: BoxStream<'static, io::Result<Bytes>>,
    ) -> ApiResponse {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
        headers.insert(SEC_WEBSOCKET_ACCEPT, self.accept);
        if let Some(protocol) = protocol.and_then(|protocol| HeaderValue::from_str(protocol).ok()) {
            headers.insert(SEC_WEBSOCKET_PROTOCOL, protocol);
        }
        let upgrade = self.upgrade;
        crate::audit::spawn_session(async move {
            let Ok(connection) = upgrade.await else { return };
            let config = WebSocketConfig::default()
                .max_message_size(Some(MAX_MESSAGE_BYTES))
                .max_frame_size(Some(MAX_MESSAGE_BYTES))
                .read_buffer_size(MAX_MESSAGE_BYTES)
                .write_buffer_size(WRITE_BUFFER_BYTES);
            let socket = TokioIo::new(connection);
            let socket = WebSocketStream::from_raw_socket(socket, Role::Server, Some(config)).await;
            send_stream(socket, encoding, chunks).await;
        });
        response
    }
}

async fn send_stream(
    socket: WebSocketStream<TokioIo<hyper::upgrade::Upgraded>>,
    encoding: MessageEncoding,
    mut chunks: BoxStream<'static, io::Result<Bytes>>,
) {
    let (mut sink, mut stream) = socket.split();
    let writing = async {
        while let Some(Ok(chunk)) = chunks.next().await {
            for message in encoding.encode(&chunk) {
                let sent = tokio::time::timeout(SEND_TIMEOUT, sink.feed(message)).await;
                if !matches!(sent, Ok(Ok(()))) {
                    return;
                }
            }
            if !matches!(tokio::time::timeout(SEND_TIMEOUT, sink.flush()).await, Ok(Ok(()))) {
                return;
            }
        }
        let _ = tokio::time::timeout(SEND_TIMEOUT, sink.send(close_message())).await;
    };
    // Discard incoming messages; read only to detect a disconnect.
    let reading = async { while let Some(Ok(_)) = stream.next().await {} };
    tokio::select! {
        () = writing => {}
        () = reading => {}
    }
}

fn has_header_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    let values = headers.get_all(name).into_iter().filter_map(|v| v.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|part| part.trim().eq_ignore_ascii_case(token))
}
