//! Dead peer detection for TCP connections.
//!
//! TCP keepalive covers only idle connections; unacknowledged data is retransmitted for 15 minutes. `TCP_USER_TIMEOUT`
//! shortens that, but also disconnects a live peer that has stopped reading, as in `stead logs POD | less` (tcp(7)).
//! So a task checks whether retransmissions and window probes are still acknowledged.

mod sys;

use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::net::{connect_unspec, sockopt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

/// The idle time before the first keepalive probe, and between probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const PROBES: u32 = 4;
/// A peer that acknowledges nothing for this long is dead.
const TIMEOUT: Duration = PROBE_INTERVAL.saturating_mul(PROBES + 1);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A TCP stream whose reads and writes fail within a minute after its peer becomes unreachable.
pub struct KeepAlive {
    stream: Arc<Mutex<TcpStream>>,
    monitor: JoinHandle<()>,
}

impl KeepAlive {
    /// Monitors a connected stream. Keepalive settings that it already has are kept.
    pub fn new(stream: TcpStream) -> Self {
        // This fails only on a broken socket, which the first read or write reports.
        let _ = enable(&stream);
        let stream = Arc::new(Mutex::new(stream));
        Self { monitor: tokio::spawn(monitor(Arc::downgrade(&stream))), stream }
    }
}

impl Drop for KeepAlive {
    fn drop(&mut self) {
        self.monitor.abort();
    }
}

fn enable(stream: &TcpStream) -> rustix::io::Result<()> {
    if sockopt::socket_keepalive(stream)? {
        return Ok(());
    }
    sockopt::set_tcp_keepidle(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, PROBES)?;
    sockopt::set_socket_keepalive(stream, true)
}

async fn monitor(stream: Weak<Mutex<TcpStream>>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(stream) = stream.upgrade() else { return };
        let stream = lock(&stream);
        // Unlike a shutdown, disconnecting cannot be mistaken for the end of the data: reads get ECONNRESET.
        if sys::tcp_info(stream.as_fd()).is_some_and(|info| is_dead(&info))
            && connect_unspec(&*stream).is_ok()
        {
            return;
        }
    }
}

fn is_dead(info: &libc::tcp_info) -> bool {
    let silence = info.tcpi_last_ack_recv.min(info.tcpi_last_data_recv);
    // Window probes back off to two minutes, so silence alone proves nothing.
    let unanswered = info.tcpi_retransmits.max(info.tcpi_probes);
    unanswered > 2 && Duration::from_millis(silence.into()) >= TIMEOUT
}

fn lock(stream: &Mutex<TcpStream>) -> MutexGuard<'_, TcpStream> {
    stream.lock().unwrap_or_else(PoisonError::into_inner)
}

impl AsyncRead for KeepAlive {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.stream)).poll_read(cx, buffer)
    }
}

impl AsyncWrite for KeepAlive {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *lock(&self.stream)).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *lock(&self.stream)).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.stream)).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.stream)).poll_shutdown(cx)
    }
}
