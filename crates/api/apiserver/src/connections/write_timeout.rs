//! A write timeout that disconnects clients that stop reading.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use crate::endpoints::origin::Connection;

/// Fails a write that stays blocked for the timeout while the connection carries a watch. Slow readers are unaffected,
/// and so are connections without a watch, such as a log viewed in a pager.
///
/// Also fails all I/O after a revocation, because only the stream outlives a protocol upgrade.
pub(crate) struct WriteTimeoutStream<S> {
    inner: S,
    timeout: Duration,
    connection: Arc<Connection>,
    /// The timer for the currently blocked write.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteTimeoutStream<S> {
    pub(crate) fn new(inner: S, timeout: Duration, connection: Arc<Connection>) -> Self {
        Self { inner, timeout, connection, timer: None }
    }

    /// Returns the result of a write, or a timeout error if it has been blocked for too long.
    fn enforce_timeout<T>(
        &mut self,
        cx: &mut Context<'_>,
        outcome: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if outcome.is_ready() || !self.connection.has_watches() {
            self.timer = None;
            return outcome;
        }
        let timeout = self.timeout;
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "write timed out: the client stopped reading",
        )))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeoutStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.connection.revocation.register(cx.waker());
        self.connection.revocation.check()?;
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeoutStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.connection.revocation.check()?;
        let outcome = Pin::new(&mut self.inner).poll_write(cx, bytes);
        self.enforce_timeout(cx, outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.connection.revocation.check()?;
        let outcome = Pin::new(&mut self.inner).poll_write_vectored(cx, bytes);
        self.enforce_timeout(cx, outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.inner).poll_flush(cx);
        self.enforce_timeout(cx, outcome)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.inner).poll_shutdown(cx);
        self.enforce_timeout(cx, outcome)
    }
}
