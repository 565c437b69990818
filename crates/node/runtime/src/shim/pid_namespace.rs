//! Joining a PID namespace in which container processes already run.
//!
//! With CAP_SYS_PTRACE those processes can follow `/proc/PID/root` of a new one. So a worker starts in the host's
//! PID namespace, leaves the host's mounts, and only then forks into the target namespace, as runc's `nsexec` does.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use nix::sched::{CloneFlags, setns};
use rustix::io::{read, retry_on_intr, write};
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{Pid, PidfdFlags, pidfd_open};

use super::sys;

/// The worker's side of a join.
pub(super) struct Join {
    /// The pidfd of a process in the namespace.
    pub(super) target: OwnedFd,
    report: OwnedFd,
}

/// The shim's side: receives the PID of the process that replaces the worker.
pub(super) struct JoinedPid(pub(super) OwnedFd);

/// Prepares to join the PID namespace of `pid`, a child of the shim that has not been reaped.
pub(super) fn open(pid: i32) -> io::Result<(Join, JoinedPid)> {
    let pid = Pid::from_raw(pid).ok_or_else(|| io::Error::other("there is no such process"))?;
    let target = pidfd_open(pid, PidfdFlags::empty())?;
    let (reader, report) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
    Ok((Join { target, report }, JoinedPid(reader)))
}

impl Join {
    /// The descriptors that the worker must keep open.
    pub(super) fn fds(&self) -> [RawFd; 2] {
        [self.target.as_raw_fd(), self.report.as_raw_fd()]
    }

    /// Returns in a new child of the shim inside the namespace. The calling process exits.
    pub(super) fn enter(&self) -> io::Result<()> {
        setns(&self.target, CloneFlags::CLONE_NEWPID)?;
        let (gate, release) = pipe_with(PipeFlags::CLOEXEC)?;
        if let sys::Fork::Parent(pid) = sys::fork_sibling()? {
            let reported = write(&self.report, &pid.to_ne_bytes()).and_then(|_| write(&release, &[1]));
            sys::exit_now(i32::from(reported.is_err()));
        }
        drop(release);
        // The shim could neither signal nor wait for a process whose PID was not reported.
        if retry_on_intr(|| read(&gate, &mut [0])) != Ok(1) {
            sys::exit_now(1);
        }
        Ok(())
    }
}

impl JoinedPid {
    /// Returns the PID once, or `None` if the worker did not get as far as forking.
    pub(super) fn take(&self) -> Option<i32> {
        let mut bytes = [0; 4];
        (read(&self.0, &mut bytes) == Ok(4)).then(|| i32::from_ne_bytes(bytes))
    }
}
