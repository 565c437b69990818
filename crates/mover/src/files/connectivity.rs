//! Whether pods reach each other: one listens, the other connects.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use super::wire::FrameWriter;

/// How long one waits for the other.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Tells its port, and waits until somebody has connected.
pub(super) fn listen(out: &mut FrameWriter<impl Write>) -> io::Result<()> {
    // Both families, where the kernel has both.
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

/// Connects to `address`. Where the other is a copier, it says something.
pub(super) fn check_reachable(address: &str, is_copier: bool) -> io::Result<()> {
    let address: SocketAddr = address.parse().map_err(io::Error::other)?;
    let mut stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
    if is_copier {
        stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
        stream.read_exact(&mut [0])?;
    }
    Ok(())
}
