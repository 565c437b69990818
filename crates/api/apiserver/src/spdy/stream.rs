//! The read and write handles of a SPDY stream.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

use super::connection::Shared;
use super::frame::{Frame, reset};
use super::headers::Headers;

/// A window update is sent after this many bytes are consumed: half of the initial window.
const WINDOW_UPDATE_THRESHOLD: u32 = 32 << 10;
/// The maximum payload of an outgoing data frame.
const MAX_FRAME_BYTES: usize = 32 << 10;

/// The send window of a stream.
pub(super) struct Window {
    available: AtomicI64,
    opened: Notify,
}

impl Window {
    pub(super) fn new(size: i64) -> Self {
        Self { available: AtomicI64::new(size), opened: Notify::new() }
    }

    pub(super) fn open(&self, delta: i64) {
        self.available.fetch_add(delta, Ordering::AcqRel);
        self.opened.notify_waiters();
    }

    /// Waits until the window is open and returns the number of bytes that may be sent.
    async fn wait(&self, shared: &Shared) -> usize {
        loop {
            let opened = self.opened.notified();
            tokio::pin!(opened);
            opened.as_mut().enable();
            let available = self.available.load(Ordering::Acquire);
            match usize::try_from(available) {
                _ if !shared.peer_uses_flow_control() => return MAX_FRAME_BYTES,
                Ok(available @ 1..) => return available.min(MAX_FRAME_BYTES),
                _ => opened.await,
            }
        }
    }
}

/// A stream that the client has opened.
pub(crate) struct Stream {
    id: u32,
    headers: Headers,
    reader: Reader,
    writer: Writer,
}

/// The receiving half of a stream.
pub(crate) struct Reader {
    id: u32,
    inbox: mpsc::Receiver<Bytes>,
    shared: Arc<Shared>,
    consumed: u32,
}

/// The sending half of a stream. Dropping it before it is finished resets the stream.
pub(crate) struct Writer {
    id: u32,
    shared: Arc<Shared>,
    window: Arc<Window>,
    aborted: CancellationToken,
    finished: bool,
}

impl Stream {
    pub(super) fn new(
        (id, headers): (u32, Headers),
        inbox: mpsc::Receiver<Bytes>,
        (window, aborted): (Arc<Window>, CancellationToken),
        shared: &Arc<Shared>,
    ) -> Self {
        let reader = Reader { id, inbox, shared: Arc::clone(shared), consumed: 0 };
        let writer = Writer { id, shared: Arc::clone(shared), window, aborted, finished: false };
        Self { id, headers, reader, writer }
    }

    /// Returns the stream ID.
    pub(crate) fn id(&self) -> u32 {
        self.id
    }

    /// Returns the header with this lowercase name, or an empty string.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// Accepts the stream with a `SYN_REPLY` and returns its halves.
    pub(crate) async fn accept(self) -> io::Result<(Reader, Writer)> {
        self.shared().send(Frame::SynReply { stream: self.id, headers: Headers::new(), fin: false }).await?;
        Ok((self.reader, self.writer))
    }

    /// Rejects the stream with a reset.
    pub(crate) async fn reject(mut self, status: u32) {
        self.writer.finished = true;
        let (id, shared) = (self.id, Arc::clone(self.shared()));
        shared.abort_stream(id);
        let _ = shared.send(Frame::Reset { stream: id, status }).await;
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.writer.shared
    }
}

impl Reader {
    /// Returns the next chunk, or `None` once the stream is closed or reset.
    pub(crate) async fn read(&mut self) -> Option<Bytes> {
        let bytes = self.inbox.recv().await?;
        self.consumed = self.consumed.saturating_add(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        if self.consumed >= WINDOW_UPDATE_THRESHOLD {
            let delta = std::mem::take(&mut self.consumed);
            // A closed connection needs no window update.
            let _ = self.shared.send(Frame::WindowUpdate { stream: self.id, delta }).await;
        }
        Some(bytes)
    }
}

impl Writer {
    /// Sends bytes, waiting under backpressure.
    ///
    /// # Errors
    ///
    /// Fails if the stream was reset or the connection closed.
    pub(crate) async fn write(&mut self, mut data: Bytes) -> io::Result<()> {
        while !data.is_empty() {
            let aborted = self.aborted.clone();
            let sent = async {
                let max_len = self.window.wait(&self.shared).await;
                let chunk = data.split_to(data.len().min(max_len));
                self.window.available.fetch_sub(chunk.len() as i64, Ordering::AcqRel);
                self.shared.send(Frame::Data { stream: self.id, data: chunk, fin: false }).await
            };
            tokio::select! {
                biased;
                () = aborted.cancelled() => return Err(io::ErrorKind::ConnectionReset.into()),
                sent = sent => sent?,
            }
        }
        Ok(())
    }

    /// Resolves when the client has reset the stream, or the connection is gone.
    pub(crate) fn aborted(&self) -> impl Future<Output = ()> + Send + use<> {
        self.aborted.clone().cancelled_owned()
    }

    /// Half-closes the stream by sending FIN.
    pub(crate) async fn finish(mut self) {
        self.finished = true;
        self.shared.finish(self.id);
        let _ = self.shared.send(Frame::Data { stream: self.id, data: Bytes::new(), fin: true }).await;
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if !self.finished {
            self.shared.abort_stream(self.id);
            // If the queue is full, the client only notices when the connection closes.
            self.shared.try_send(Frame::Reset { stream: self.id, status: reset::CANCEL });
        }
    }
}
