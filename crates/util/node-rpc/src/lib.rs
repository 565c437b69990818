//! The names and the framing of the services that a node offers to the leader. `tunnel` carries their streams.
//!
//! A frame is a big-endian 32-bit length followed by that many bytes. **Invariant: these bytes never change**, because
//! nodes of two releases work together.

pub mod files;
pub mod images;
pub mod services;

use std::io::{self, ErrorKind};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The framing of [`send`] and [`receive`].
const JSON: Framing = Framing { max_bytes: 1 << 20, idle_timeout: None };
/// The bytes that a peer must accept within the idle timeout.
const CHUNK_BYTES: usize = 256 << 10;

/// The limits of a service's frames.
#[derive(Clone, Copy, Debug)]
pub struct Framing {
    /// The size of the largest frame.
    pub max_bytes: usize,
    /// The time after which a stream that makes no progress fails.
    pub idle_timeout: Option<Duration>,
}

impl Framing {
    /// Reads a frame, and nothing beyond it. Not cancellation-safe.
    ///
    /// # Errors
    ///
    /// Fails if the stream ends or stalls, or the frame is too large.
    pub async fn read(self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
        let length = self.limit(stream.read_u32()).await? as usize;
        self.check(length)?;
        let mut frame = vec![0; length];
        let mut filled = 0;
        while filled < length {
            match self.limit(stream.read(&mut frame[filled..])).await? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                count => filled += count,
            }
        }
        Ok(frame)
    }

    /// Writes `parts` as one frame, without flushing.
    ///
    /// # Errors
    ///
    /// Fails if the stream is closed or stalls. A frame that is too large is not written at all.
    pub async fn write(
        self,
        stream: &mut (impl AsyncWrite + Unpin),
        parts: &[impl AsRef<[u8]>],
    ) -> io::Result<()> {
        let length = self.check(parts.iter().map(|part| part.as_ref().len()).sum())?;
        self.limit(stream.write_u32(length)).await?;
        for part in parts {
            for chunk in part.as_ref().chunks(CHUNK_BYTES) {
                self.limit(stream.write_all(chunk)).await?;
            }
        }
        Ok(())
    }

    /// Flushes the written frames.
    ///
    /// # Errors
    ///
    /// Fails if the stream is closed or stalls.
    pub async fn flush(self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        self.limit(stream.flush()).await
    }

    fn check(self, length: usize) -> io::Result<u32> {
        if length <= self.max_bytes
            && let Ok(length) = u32::try_from(length)
        {
            return Ok(length);
        }
        let message = format!("a message of {length} bytes exceeds the limit of {}", self.max_bytes);
        Err(io::Error::new(ErrorKind::InvalidData, message))
    }

    /// Applies the idle timeout to an operation.
    ///
    /// # Errors
    ///
    /// Fails if the operation fails or times out.
    pub async fn limit<T>(self, operation: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        match self.idle_timeout {
            Some(limit) => tokio::time::timeout(limit, operation).await?,
            None => operation.await,
        }
    }
}

/// Sends a message as one frame of JSON.
///
/// # Errors
///
/// Fails if the stream is closed or the message exceeds 1 MiB.
pub async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    // A single write keeps the length and the message in one packet.
    let mut frame = Vec::new();
    JSON.write(&mut frame, &[serde_json::to_vec(message)?]).await?;
    stream.write_all(&frame).await?;
    stream.flush().await
}

/// Receives a message from [`send`], and reads nothing beyond it. Not cancellation-safe.
///
/// # Errors
///
/// Fails if the stream ends, or the message is malformed or exceeds 1 MiB.
pub async fn receive<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    Ok(serde_json::from_slice(&JSON.read(stream).await?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn wire_format_is_stable() {
        let mut bytes = Vec::new();
        send(&mut bytes, &"a").await.unwrap();
        JSON.write(&mut bytes, &["b", "c"]).await.unwrap();
        assert_eq!(bytes, b"\0\0\0\x03\"a\"\0\0\0\x02bc");
        let mut input = &bytes[..];
        assert_eq!(receive::<String>(&mut input).await.unwrap(), "a");
        assert_eq!(JSON.read(&mut &input[..5]).await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
        assert_eq!(JSON.read(&mut input).await.unwrap(), b"bc");
    }

    #[tokio::test]
    async fn oversized_message_is_neither_read_nor_written() {
        let error = receive::<String>(&mut &[0xff_u8; 4][..]).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidData);
        let mut bytes = Vec::new();
        Framing { max_bytes: 1, ..JSON }.write(&mut bytes, &["ab"]).await.unwrap_err();
        assert!(bytes.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_peer_times_out() {
        let framing = Framing { idle_timeout: Some(Duration::from_secs(1)), ..JSON };
        let (mut near, mut far) = tokio::io::duplex(5);
        assert_eq!(framing.write(&mut near, &["ab"]).await.unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(framing.read(&mut far).await.unwrap_err().kind(), ErrorKind::TimedOut);
    }
}
