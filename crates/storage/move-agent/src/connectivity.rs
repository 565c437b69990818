//! Checks connectivity between two pods: one listens and the other connects.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use super::wire::FrameWriter;

/// The time that the listener waits for a connection.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for connecting and for reading the greeting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Writes the listening port to `out`, then waits for one connection.
pub(super) fn listen(out: &mut FrameWriter<impl Write>) -> io::Result<()> {
    // Listen on IPv4 and IPv6 if the kernel supports both.
    let listener = TcpListener::bind("[::]:0").or_else(|_| TcpListener::bind("0.0.0.0:0"))?;
    out.write_all(&listener.local_addr()?.port().to_be_bytes())?;
    out.flush()?;
    listener.set_nonblocking(true)?;
    let started = Instant::now();
    out.with_keepalive(|| {
        loop {
            match listener.accept() {
                Ok((mut stream, _)) => return stream.write_all(b"!"),
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if started.elapsed() > ACCEPT_TIMEOUT => return Err(ErrorKind::TimedOut.into()),
                Err(_) => thread::sleep(POLL_INTERVAL),
            }
        }
    })?
}

/// Connects to `address`. If the peer is a copier, also waits for its greeting byte.
pub(super) fn check_reachable(address: &str, is_copier: bool) -> io::Result<()> {
    let address: SocketAddr = address.parse().map_err(io::Error::other)?;
    let mut stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
    if is_copier {
        stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
        stream.read_exact(&mut [0])?;
    }
    Ok(())
}
