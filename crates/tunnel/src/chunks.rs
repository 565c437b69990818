//! Bytes on their way to somebody, in pieces.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

/// How much is read, and so sent, at once.
const CHUNK_SIZE: usize = 16 << 10;

/// How long output may still come after the command ended: what it left behind may hold the pipe open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Where pieces go.
pub trait ChunkSink: Send {
    /// Sends one; waits while the client does not take it. An error says that it has gone.
    fn send_chunk(&mut self, chunk: Bytes) -> impl Future<Output = io::Result<()>> + Send;
}

/// Sends all that comes out of `source`. Once whoever wrote there has `ended`, what is left still comes; but nobody
/// waits long for what others hold open. A client that is slow is waited for.
///
/// # Errors
/// When it cannot be read. A client that has gone is no error, only an end.
pub async fn copy(
    mut source: impl AsyncRead + Unpin,
    sink: &mut impl ChunkSink,
    ended: &CancellationToken,
) -> io::Result<()> {
    let mut chunk = BytesMut::new();
    let deadline = async {
        ended.cancelled().await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    };
    tokio::pin!(deadline);
    loop {
        chunk.reserve(CHUNK_SIZE);
        let mut limited = (&mut source).take(CHUNK_SIZE as u64);
        let count = tokio::select! {
            biased;
            count = limited.read_buf(&mut chunk) => count?,
            () = &mut deadline => return Ok(()),
        };
        if count == 0 || sink.send_chunk(chunk.split().freeze()).await.is_err() {
            return Ok(());
        }
    }
}

/// Writes a client's bytes and passes them on at once.
pub async fn write_and_flush(sink: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    sink.write_all(bytes).await?;
    sink.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Client(Vec<u8>);

    impl ChunkSink for Client {
        async fn send_chunk(&mut self, chunk: Bytes) -> io::Result<()> {
            self.0.extend(chunk);
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn background_writer_does_not_block_completion() {
        let (mut program, output) = tokio::io::duplex(64);
        tokio::spawn(async move {
            while program.write_all(b".").await.is_ok() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
        let (mut client, ended) = (Client(Vec::new()), CancellationToken::new());
        ended.cancel();
        let copied = tokio::time::timeout(Duration::from_secs(60), copy(output, &mut client, &ended)).await;
        copied.expect("an end").unwrap();
        assert!(client.0.starts_with(b".."), "what comes soon is still passed on");
    }
}
