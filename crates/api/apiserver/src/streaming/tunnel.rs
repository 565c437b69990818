//! Uses a WebSocket as a byte stream, ignoring message boundaries. kubectl's port-forward tunnels SPDY this way
//! (KEP-4006, `SPDY/3.1+portforward.k8s.io`).

use futures::{SinkExt, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_tungstenite::tungstenite::Message;

use super::upgrade::Io;
use super::websocket::{close_message, next_message, socket};

/// The maximum message size, and the buffer size in each direction.
const CHUNK_BYTES: usize = 32 << 10;

/// Relays bytes between the WebSocket and `inner` until both directions close. The caller uses the other end of
/// `inner`.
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

/// Returns a duplex pipe: one end for [`relay`] and one for the caller.
pub(super) fn pipe() -> (DuplexStream, DuplexStream) {
    tokio::io::duplex(CHUNK_BYTES)
}
