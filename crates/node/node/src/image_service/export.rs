//! Serves imported images to other nodes.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, BufReader};
use tokio::task::spawn_blocking;
use tokio_util::io::SyncIoBridge;

use crate::image_sharing::MAX_REFERENCE;

use crate::agent::Node;

impl Node {
    /// Reads one line with an optional offset and an image reference from `stream`, and responds with that imported
    /// image.
    ///
    /// # Errors
    ///
    /// Fails if there is no such image, or the stream breaks.
    pub async fn send_image(
        self,
        mut stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> io::Result<()> {
        let mut reference = String::new();
        BufReader::new((&mut stream).take(MAX_REFERENCE)).read_line(&mut reference).await?;
        let store = Arc::clone(&self.host.images);
        let mut output = SyncIoBridge::new(stream);
        spawn_blocking(move || {
            let line = reference.trim_end();
            let (offset, name) = line.split_once(' ').ok_or(io::ErrorKind::InvalidData)?;
            store.send(name, offset.parse().map_err(io::Error::other)?, &mut output)?;
            output.shutdown()
        })
        .await?
    }
}
