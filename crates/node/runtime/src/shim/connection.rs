//! A connection from the daemon to the shim.

use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;

use super::channel::{receive, send};
use super::protocol::{Reply, Request, decode, encode};

/// The read buffer size, in bytes.
const READ_SIZE: usize = 16 << 10;

/// A request-reply connection.
pub(super) struct Connection {
    stream: UnixStream,
    buffer: Vec<u8>,
    fds: Vec<OwnedFd>,
}

/// The result of a read.
pub(super) enum Incoming {
    /// No complete request has arrived yet.
    Incomplete,
    /// A request, with the descriptors that came with it.
    Request(Request, Vec<OwnedFd>),
    /// The peer disconnected or sent an invalid request.
    Closed,
}

impl Connection {
    /// Wraps an accepted connection.
    pub(super) fn new(stream: UnixStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        Ok(Self { stream, buffer: Vec::new(), fds: Vec::new() })
    }

    /// Returns the descriptor to poll.
    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }

    /// Reads the available bytes without blocking.
    pub(super) fn read(&mut self) -> Incoming {
        let mut chunk = [0; READ_SIZE];
        match receive(&self.stream, &mut chunk) {
            Ok((0, _)) => return Incoming::Closed,
            Ok((len, fds)) => {
                self.buffer.extend_from_slice(&chunk[..len]);
                self.fds.extend(fds);
            }
            Err(e) if e.kind() == io::ErrorKind::WouldBlock || e.kind() == io::ErrorKind::Interrupted => {
                return Incoming::Incomplete;
            }
            Err(_) => return Incoming::Closed,
        }
        match decode(&mut self.buffer) {
            Ok(Some(request)) => Incoming::Request(request, std::mem::take(&mut self.fds)),
            Ok(None) => Incoming::Incomplete,
            Err(_) => Incoming::Closed,
        }
    }

    /// Sends a reply with a descriptor. Returns false on failure.
    pub(super) fn send_with(&mut self, reply: &Reply, fd: Option<&OwnedFd>) -> bool {
        encode(reply).is_ok_and(|bytes| send(&self.stream, &bytes, fd).is_ok())
    }

    /// Sends a reply. Returns false if the peer is gone or the socket is full, except that a `Changed` may be dropped
    /// because unread ones are queued.
    pub(super) fn send(&mut self, reply: &Reply) -> bool {
        let Ok(bytes) = encode(reply) else { return false };
        match self.stream.write(&bytes) {
            Ok(len) if len == bytes.len() => true,
            Ok(_) => false,
            Err(e) => matches!(reply, Reply::Changed) && e.kind() == io::ErrorKind::WouldBlock,
        }
    }
}
