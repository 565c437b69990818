//! A WebSocket as a plain connection: kubectl's port-forward puts its SPDY into one (KEP-4006,
//! `SPDY/3.1+portforward.k8s.io`). Where messages begin and end means nothing.

use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_tungstenite::tungstenite::Message;

use super::upgrade::Io;
use super::websocket::{close_message, next_message, socket};

/// How much travels in one message, and waits in each direction.
const CHUNK_BYTES: usize = 32 << 10;

/// Carries the bytes of `inner` until both directions have ended. Its other end is what to talk to.
pub(super) async fn relay(io: Io, inner: DuplexStream) {
    let (mut sink, mut stream) = socket(io).await.split();
    let (mut from, mut to) = tokio::io::split(inner);
    let incoming = async {
        while let Some(data) = next_message(&mut stream).await {
            if to.write_all(&data).await.is_err() {
                break;
            }
        }
        let _ = to.shutdown().await;
        Ok(())
    };
    let outgoing = async {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = from.read(&mut chunk).await {
            sink.send(Message::binary(chunk[..count].to_vec())).await?;
        }
        sink.send(close_message()).await
    };
    // A failed write ends the incoming direction too, which may be blocked.
    let _ = tokio::try_join!(incoming, outgoing);
}

/// The two ends of a tunnel: one to [`relay`], one to talk to.
pub(super) fn pipe() -> (DuplexStream, DuplexStream) {
    tokio::io::duplex(CHUNK_BYTES)
}
