//! Named byte streams from the leader to services of a node. Each service defines its own protocol.

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use crate::chunks::write_and_flush;
use crate::node_streams::{Duplex, NodeStreams};

/// The largest message that [`receive`] accepts, in bytes.
const MAX_MESSAGE: u32 = 1 << 20;

/// One end of a stream to a service. When it is dropped, the peer reads EOF.
pub type ServiceStream = Pin<Box<dyn Duplex>>;

/// Opens streams to the services of any node.
pub trait NodeServices: Send + Sync + 'static {
    /// Opens a stream. Fails with `NotConnected` if the node is down, and with `Unsupported` if its release lacks the
    /// service.
    fn open<'a>(&'a self, node: &'a str, service: &'a str) -> BoxFuture<'a, io::Result<ServiceStream>>;

    /// Returns the node's handler for logs and exec.
    ///
    /// # Errors
    ///
    /// Fails with `NotConnected` if the node is down.
    fn streams(&self, node: &str) -> io::Result<Arc<dyn NodeStreams>>;

    /// Returns whether the node is reached within this process.
    fn is_local(&self, node: &str) -> bool;
}

/// Sends a message as JSON with a length prefix.
///
/// # Errors
///
/// Fails if the stream is closed or the message exceeds 1 MiB.
pub async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = check_length(u32::try_from(json.len()).unwrap_or(u32::MAX))?;
    write_and_flush(stream, &[&length.to_be_bytes()[..], &json].concat()).await
}

/// Receives a message from [`send`], and reads nothing beyond it. Not cancellation-safe.
///
/// # Errors
///
/// Fails if the stream ends, or the message is malformed or exceeds 1 MiB.
pub async fn receive<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let mut json = vec![0; check_length(stream.read_u32().await?)? as usize];
    stream.read_exact(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}

fn check_length(length: u32) -> io::Result<u32> {
    if length > MAX_MESSAGE {
        let message = format!("a message of {length} bytes exceeds the limit of {MAX_MESSAGE}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    Ok(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn oversized_message_is_rejected_before_it_is_read() {
        let error = receive::<String>(&mut &[0xff_u8; 4][..]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
