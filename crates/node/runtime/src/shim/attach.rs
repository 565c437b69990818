//! Attach sessions: copies a container's output to clients and passes them its stdin.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use super::container::Phase;
use super::protocol::{Reply, STDIO, ShimError};
use super::server::Shim;

/// A client attached to a container.
pub(super) struct Attachment {
    /// The connection.
    connection_id: u64,
    /// The container's id.
    container: String,
}

/// The output streams of all attached clients.
#[derive(Default)]
pub(super) struct Taps(Vec<Tap>);

/// One copy of one stream.
struct Tap {
    connection_id: u64,
    container: String,
    /// `stdout` or `stderr`, as in the log.
    stream: &'static str,
    fd: OwnedFd,
    /// Output that the client has not read yet. It holds at most one read, because reading pauses until it is drained.
    pending: Vec<u8>,
    /// Whether the stream has reached EOF.
    ended: bool,
}

impl Taps {
    /// Copies a stream's output to all attached clients.
    pub(super) fn broadcast(&mut self, container: &str, stream: &str, bytes: &[u8]) {
        for tap in self.0.iter_mut().filter(|tap| tap.container == container && tap.stream == stream) {
            tap.pending.extend_from_slice(bytes);
        }
        self.flush();
    }

    /// Writes pending output without blocking, and drops disconnected or finished taps.
    pub(super) fn flush(&mut self) {
        self.0.retain_mut(|tap| tap.write() && !(tap.ended && tap.pending.is_empty()));
    }

    /// Marks the container's streams as ended.
    pub(super) fn end(&mut self, container: &str) {
        self.0.iter_mut().filter(|tap| tap.container == container).for_each(|tap| tap.ended = true);
        self.flush();
    }

    /// Returns whether any client has pending output from this stream.
    pub(super) fn has_pending(&self, container: &str, stream: &str) -> bool {
        let is_for_stream = |tap: &&Tap| tap.container == container && tap.stream == stream;
        self.0.iter().filter(is_for_stream).any(|tap| !tap.pending.is_empty())
    }

    /// Returns the descriptors to poll for writability.
    pub(super) fn blocked_fds(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.0.iter().filter(|tap| !tap.pending.is_empty()).map(|tap| tap.fd.as_fd())
    }
}

impl Tap {
    /// Writes pending output. Returns false if the reader has disconnected.
    fn write(&mut self) -> bool {
        while !self.pending.is_empty() {
            match rustix::io::write(&self.fd, &self.pending) {
                Ok(count) => drop(self.pending.drain(..count)),
                Err(rustix::io::Errno::INTR) => {}
                Err(rustix::io::Errno::AGAIN) => return true,
                Err(_) => return false,
            }
        }
        true
    }
}

impl Shim {
    /// Attaches a connection to a running container and starts copying its output.
    pub(super) fn attach(
        &mut self,
        connection_id: u64,
        id: &str,
        stdin: bool,
        [_, stdout, stderr]: [Option<OwnedFd>; STDIO],
    ) -> Result<(), ShimError> {
        let container = self.container(id)?;
        if !matches!(container.phase, Phase::Running(..)) {
            return Err(container.wrong_state());
        }
        let input =
            container.input.attach(stdin).map_err(|e| ShimError::system("attaching to the container", e))?;
        for (stream, fd) in [("stdout", stdout), ("stderr", stderr)] {
            let Some(fd) = fd else { continue };
            rustix::io::ioctl_fionbio(&fd, true)
                .map_err(|e| ShimError::system("attaching to the container", e))?;
            let (container, pending, ended) = (id.to_owned(), Vec::new(), false);
            self.taps.0.push(Tap { connection_id, container, stream, fd, pending, ended });
        }
        self.attachments.push(Attachment { connection_id, container: id.to_owned() });
        let sent = self
            .connections
            .get_mut(&connection_id)
            .is_some_and(|c| c.send_with(&Reply::Attached, input.as_ref()));
        if !sent {
            self.connections.remove(&connection_id);
            self.detach(connection_id);
        }
        Ok(())
    }

    /// Removes a connection's attach session.
    pub(super) fn detach(&mut self, connection_id: u64) {
        self.taps.0.retain(|tap| tap.connection_id != connection_id);
        self.attachments.retain(|attachment| attachment.connection_id != connection_id);
    }

    /// Notifies attached clients that the container has exited.
    pub(super) fn end_attachments(&mut self, id: &str) {
        let ended: Vec<Attachment> = self.attachments.extract_if(.., |a| a.container == id).collect();
        ended.into_iter().for_each(|attachment| self.reply(attachment.connection_id, &Reply::Done));
    }
}
