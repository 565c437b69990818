//! Connects an exec client's terminal to the one that an OCI runtime allocates, as runtimes accept no existing one.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use nix::sys::signalfd::{SfdFlags, SignalFd};
use rustix::io::{Errno, ioctl_fionbio, read, write};
use rustix::termios::{OptionalActions, tcgetattr, tcgetwinsize, tcsetattr, tcsetwinsize};

/// The maximum number of copy steps after the command's exit, since a background process may keep writing.
const MAX_DRAIN_STEPS: usize = 1024;

/// Copies input, output and size changes without blocking.
pub(super) struct Relay<'a> {
    input: Direction<'a>,
    output: Direction<'a>,
    signals: SignalFd,
}

struct Direction<'a> {
    from: &'a OwnedFd,
    to: &'a OwnedFd,
    pending: Vec<u8>,
    is_open: bool,
}

impl<'a> Relay<'a> {
    /// Connects the slave side `client` to the master side `command`. The caller must be a session leader.
    pub(super) fn new(client: &'a OwnedFd, command: &'a OwnedFd) -> io::Result<Self> {
        let mask = Signal::SIGWINCH | Signal::SIGHUP;
        mask.thread_block()?;
        let signals = SignalFd::with_flags(&mask, SfdFlags::SFD_NONBLOCK)?;
        // Only a controlling terminal reports size changes.
        rustix::process::ioctl_tiocsctty(client)?;
        let mut settings = tcgetattr(client)?;
        settings.make_raw();
        tcsetattr(client, OptionalActions::Now, &settings)?;
        ioctl_fionbio(client, true)?;
        ioctl_fionbio(command, true)?;
        let direction = |from, to| Direction { from, to, pending: Vec::new(), is_open: true };
        let relay = Self { input: direction(client, command), output: direction(command, client), signals };
        relay.copy_size();
        Ok(relay)
    }

    /// Returns the events on which to call [`Self::advance`].
    pub(super) fn poll_fds(&self) -> Vec<PollFd<'_>> {
        let open = [&self.input, &self.output].into_iter().filter(|direction| direction.is_open);
        open.map(Direction::poll_fd).chain([PollFd::new(self.signals.as_fd(), PollFlags::POLLIN)]).collect()
    }

    pub(super) fn advance(&mut self) {
        // Input that follows a size change must arrive after it.
        self.input.fill();
        while let Ok(Some(_)) = self.signals.read_signal() {
            self.copy_size();
        }
        self.input.flush();
        self.output.fill();
        self.output.flush();
        // A terminal that the command has closed always polls as ready.
        self.input.is_open &= self.output.is_open;
    }

    /// Forwards the remaining output, unless the reader of the pipe `cancel` closes it first.
    pub(super) fn drain(mut self, cancel: &OwnedFd) -> io::Result<()> {
        for _ in 0..MAX_DRAIN_STEPS {
            self.output.fill();
            if !self.output.is_open || self.output.pending.is_empty() {
                break;
            }
            let mut fds = [self.output.poll_fd(), PollFd::new(cancel.as_fd(), PollFlags::empty())];
            poll(&mut fds, PollTimeout::NONE)?;
            self.output.is_open = fds[1].any() == Some(false);
            self.output.flush();
        }
        Ok(())
    }

    fn copy_size(&self) {
        let _ = tcgetwinsize(self.input.from).and_then(|size| tcsetwinsize(self.input.to, size));
    }
}

impl Direction<'_> {
    fn poll_fd(&self) -> PollFd<'_> {
        match self.pending.is_empty() {
            true => PollFd::new(self.from.as_fd(), PollFlags::POLLIN),
            false => PollFd::new(self.to.as_fd(), PollFlags::POLLOUT),
        }
    }

    fn fill(&mut self) {
        if self.is_open && self.pending.is_empty() {
            let mut buffer = [0; 4096];
            match read(self.from, &mut buffer) {
                Err(Errno::AGAIN) => {}
                Ok(0) | Err(_) => self.is_open = false,
                Ok(len) => self.pending.extend(&buffer[..len]),
            }
        }
    }

    fn flush(&mut self) {
        if self.is_open && !self.pending.is_empty() {
            match write(self.to, &self.pending) {
                Err(Errno::AGAIN) => {}
                Err(_) => self.is_open = false,
                Ok(len) => drop(self.pending.drain(..len)),
            }
        }
    }
}
