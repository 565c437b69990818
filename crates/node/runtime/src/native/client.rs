//! The client side of the shim protocol.

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags};
use rustix::process::{Pid, PidfdFlags, Signal, getsid, pidfd_open, pidfd_send_signal};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;

use crate::shim::channel::receive;
use crate::shim::protocol::{Reply, Request, STDIO, decode, encode};

/// The timeout for requests that depend only on the shim. Creating a container takes about 10 ms.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The read buffer size, in bytes.
const READ_SIZE: usize = 16 << 10;

/// The cause of a failed shim request.
#[derive(Debug)]
pub(super) enum RequestError {
    /// No process is listening on the socket.
    NoListener,
    /// The connection was closed. This does not prove that the shim died: a shim of another version may have rejected
    /// the request.
    Closed,
    /// Any other I/O error.
    Other(io::Error),
}

impl std::fmt::Display for RequestError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::NoListener => f.write_str("its shim is not listening"),
            Self::Closed => f.write_str("its shim closed the connection without responding"),
            Self::Other(e) => e.fmt(f),
        }
    }
}

impl From<io::Error> for RequestError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound => Self::NoListener,
            io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => Self::Closed,
            _ => Self::Other(error),
        }
    }
}

/// A shim process, tracked by a pidfd (pidfd_open(2)).
#[derive(Clone)]
pub(super) struct Process {
    /// The PID.
    pub(super) pid: u32,
    /// The pidfd.
    pub(super) fd: Arc<OwnedFd>,
}

impl Process {
    /// Returns the session leader among `pids`, which is the shim, or `None` if there is no live one.
    pub(super) fn session_leader(pids: &BTreeSet<i32>) -> io::Result<Option<Self>> {
        let is_leader = |pid: &Pid| getsid(Some(*pid)).is_ok_and(|session| session == *pid);
        // The workers of an OCI runtime have sessions too.
        let is_worker = |pid: i32| {
            let name = std::fs::read(format!("/proc/{pid}/comm"));
            name.is_ok_and(|name| name.trim_ascii_end() == crate::shim::oci::WORKER_NAME.to_bytes())
        };
        let Some(pid) =
            pids.iter().filter(|pid| !is_worker(**pid)).filter_map(|pid| Pid::from_raw(*pid)).find(is_leader)
        else {
            return Ok(None);
        };
        match Self::open(pid) {
            Err(e) if e.raw_os_error() == Some(libc::ESRCH) => Ok(None),
            opened => opened.map(Some),
        }
    }

    fn open(pid: Pid) -> io::Result<Self> {
        let fd = pidfd_open(pid, PidfdFlags::empty())?;
        Ok(Self { pid: pid.as_raw_nonzero().get().unsigned_abs(), fd: Arc::new(fd) })
    }

    /// Returns whether the process is stopped, from the state field of proc_pid_stat(5).
    pub(super) fn is_stopped(&self) -> bool {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid)).unwrap_or_default();
        let state = stat.rsplit_once(") ").map(|(_, rest)| rest.as_bytes()[0]);
        matches!(state, Some(b'T' | b't'))
    }

    /// Resumes the process with SIGCONT.
    pub(super) fn resume(&self) -> io::Result<()> {
        Ok(pidfd_send_signal(&*self.fd, Signal::CONT)?)
    }

    /// Returns whether the process has exited or exits within `timeout`.
    pub(super) async fn exits_within(&self, timeout: Duration) -> bool {
        let fd = Arc::clone(&self.fd);
        let waited = tokio::task::spawn_blocking(move || {
            let mut fds = [PollFd::new(fd.as_fd(), PollFlags::POLLIN)];
            poll(&mut fds, PollTimeout::try_from(timeout).unwrap_or(PollTimeout::MAX))
        });
        matches!(waited.await, Ok(Ok(ready)) if ready > 0)
    }
}

/// A connection to a shim.
pub(super) struct Client {
    stream: UnixStream,
    buffer: Vec<u8>,
}

impl Client {
    /// Connects to a shim's socket.
    pub(super) async fn connect(socket: &Path) -> Result<Self, RequestError> {
        Ok(Self { stream: UnixStream::connect(socket).await?, buffer: Vec::new() })
    }

    /// Returns the peer process. Its PID cannot be reused while the connection is open.
    pub(super) fn process(&self) -> io::Result<Process> {
        let unknown = || io::Error::other("cannot determine the shim's PID");
        let pid = self.stream.peer_cred()?.pid().and_then(Pid::from_raw).ok_or_else(unknown)?;
        Process::open(pid)
    }

    /// Sends a request, with descriptors.
    pub(super) async fn send(&mut self, request: &Request, fds: &[OwnedFd]) -> Result<(), RequestError> {
        let bytes = encode(request)?;
        let mut sent = 0;
        if !fds.is_empty() {
            let fds: Vec<BorrowedFd<'_>> = fds.iter().map(AsFd::as_fd).collect();
            sent = self
                .stream
                .async_io(Interest::WRITABLE, || {
                    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(STDIO))];
                    let mut control = SendAncillaryBuffer::new(&mut space);
                    control.push(SendAncillaryMessage::ScmRights(&fds));
                    let slices = [IoSlice::new(&bytes)];
                    Ok(rustix::net::sendmsg(&self.stream, &slices, &mut control, SendFlags::NOSIGNAL)?)
                })
                .await?;
        }
        Ok(self.stream.write_all(&bytes[sent..]).await?)
    }

    /// Receives the next reply and its descriptor, without a timeout.
    pub(super) async fn receive_with_fd(&mut self) -> Result<(Reply, Option<OwnedFd>), RequestError> {
        let mut fd = None;
        loop {
            if let Some(reply) = decode(&mut self.buffer)? {
                return Ok((reply, fd));
            }
            let mut chunk = vec![0; READ_SIZE];
            let read = self.stream.async_io(Interest::READABLE, || receive(&self.stream, &mut chunk)).await?;
            let (len, fds) = read;
            if len == 0 {
                return Err(RequestError::Closed);
            }
            self.buffer.extend_from_slice(&chunk[..len]);
            fd = fds.into_iter().next().or(fd);
        }
    }

    /// Receives the next reply, without a timeout.
    pub(super) async fn receive(&mut self) -> Result<Reply, RequestError> {
        loop {
            if let Some(reply) = decode(&mut self.buffer)? {
                return Ok(reply);
            }
            self.buffer.reserve(READ_SIZE);
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(RequestError::Closed);
            }
        }
    }
}

/// Sends a request and waits for the reply, with a timeout.
pub(super) async fn call(socket: &Path, request: &Request) -> Result<Reply, RequestError> {
    let exchange = async {
        let mut client = Client::connect(socket).await?;
        client.send(request, &[]).await?;
        client.receive().await
    };
    match tokio::time::timeout(REQUEST_TIMEOUT, exchange).await {
        Ok(response) => response,
        Err(_) => Err(RequestError::Other(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("the shim did not respond within {} s", REQUEST_TIMEOUT.as_secs()),
        ))),
    }
}
