//! Sources of incoming connections.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

/// Linux's default `net.core.somaxconn`.
const MAX_BACKLOG: usize = 4096;

/// A source of accepted TCP connections.
pub trait Incoming: Send {
    /// Returns the next connection and its peer address. Cancel-safe.
    fn accept(&mut self) -> impl Future<Output = io::Result<(TcpStream, SocketAddr)>> + Send;

    /// Stops listening and returns the connections that are established but not accepted yet. Dropping the listener
    /// would reset them.
    fn into_backlog(self) -> Vec<(TcpStream, SocketAddr)>;
}

impl Incoming for TcpListener {
    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        Self::accept(self).await
    }

    fn into_backlog(self) -> Vec<(TcpStream, SocketAddr)> {
        let Ok(listener) = self.into_std() else { return Vec::new() };
        let accept = || {
            let (stream, peer) = listener.accept().ok()?;
            stream.set_nonblocking(true).ok()?;
            Some((TcpStream::from_std(stream).ok()?, peer))
        };
        std::iter::from_fn(accept).take(MAX_BACKLOG).collect()
    }
}

/// Receives connections accepted by another task. Stays pending once the channel is closed.
impl Incoming for mpsc::Receiver<(TcpStream, SocketAddr)> {
    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        match self.recv().await {
            Some(accepted) => Ok(accepted),
            None => std::future::pending().await,
        }
    }

    fn into_backlog(mut self) -> Vec<(TcpStream, SocketAddr)> {
        self.close();
        std::iter::from_fn(|| self.try_recv().ok()).collect()
    }
}
