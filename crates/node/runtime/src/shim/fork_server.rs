//! The fork server, which loads the binary once and forks all shims.
//!
//! It reads requests from stdin, a socket that closes when stead exits. Each request carries a pipe on which the new
//! shim reports its startup result.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::PathBuf;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::channel::receive;
use super::mount_namespace::MountNamespace;
use super::protocol::{ForkRequest, ShimError};
use super::server::IDLE_TIMEOUT_MS;
use super::title::ProcessTitle;
use super::{setup, sys};
use crate::cgroup::Hierarchies;
use crate::record::{self, SandboxRecord, sandbox_file};

/// The maximum size of a request, which holds a path and a pod name.
const MAX_REQUEST_BYTES: usize = 16 << 10;

/// The initial state of a newly forked shim.
pub(super) struct ForkedShim {
    /// The sandbox directory.
    pub(super) dir: PathBuf,
    /// The sandbox record written by the daemon.
    pub(super) record: SandboxRecord,
    /// The host's cgroup hierarchies.
    pub(super) hierarchies: Hierarchies,
    /// An empty mount namespace.
    pub(super) empty_mounts: MountNamespace,
    /// The pipe for reporting the startup result.
    pub(super) ready_pipe: OwnedFd,
}

/// Forks once per request. Returns `Some` in each child, and `None` in the server when stead has exited.
pub(super) fn serve(title: &ProcessTitle) -> io::Result<Option<ForkedShim>> {
    sys::close_others(&[])?;
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    std::env::set_current_dir("/")?;
    sys::ignore_sigchld();
    let mut buffer = vec![0; MAX_REQUEST_BYTES];
    let empty_mounts = match MountNamespace::empty() {
        Ok(empty_mounts) => empty_mounts,
        // Report the error to the first request and exit; the next pod starts a new server.
        Err(e) => {
            let (_, mut fds) = receive(rustix::stdio::stdin(), &mut buffer)?;
            let error = ShimError::system("creating a mount namespace", e);
            return fds
                .pop()
                .map_or(Ok(()), |ready_pipe| setup::report(ready_pipe, Err(&error)))
                .map(|()| None);
        }
    };
    loop {
        if is_idle()? {
            crate::release_binary_pages();
        }
        let (len, mut fds) = receive(rustix::stdio::stdin(), &mut buffer)?;
        if len == 0 {
            return Ok(None);
        }
        let Some(ready_pipe) = fds.pop() else { continue };
        match fork(&buffer[..len]) {
            Ok(Some((request, record, hierarchies))) => {
                title.set(&[request.dir.as_os_str().as_encoded_bytes(), request.pod.as_bytes()]);
                sys::restore_sigchld();
                // The request socket belongs to the server, not the shim.
                setup::detach_stdio()?;
                sys::close_others(&[ready_pipe.as_raw_fd(), empty_mounts.as_raw_fd()])?;
                return Ok(Some(ForkedShim {
                    dir: request.dir,
                    record,
                    hierarchies,
                    empty_mounts,
                    ready_pipe,
                }));
            }
            Ok(None) => {}
            Err(e) => setup::report(ready_pipe, Err(&ShimError::system("forking a shim", e)))?,
        }
    }
}

/// Waits for a request. Returns true on timeout.
fn is_idle() -> io::Result<bool> {
    let mut poll_fds = [PollFd::new(rustix::stdio::stdin(), PollFlags::POLLIN)];
    Ok(poll(&mut poll_fds, PollTimeout::from(IDLE_TIMEOUT_MS))? == 0)
}

/// Forks into the shim's cgroup. Returns `Some` in the child.
fn fork(request: &[u8]) -> io::Result<Option<(ForkRequest, SandboxRecord, Hierarchies)>> {
    let request: ForkRequest = serde_json::from_slice(request)?;
    let record: Option<SandboxRecord> = record::read(&sandbox_file(&request.dir))?;
    let record = record.ok_or_else(|| io::Error::other("the sandbox has no record"))?;
    let hierarchies = match &record.hierarchies {
        Some(recorded) => recorded.clone(),
        None => Hierarchies::detect()?,
    };
    let group = hierarchies.open_v2(&record.shim_cgroup())?;
    match sys::fork_into(group.as_ref().map(AsFd::as_fd), sys::ForkPidNamespace::Same)? {
        sys::Fork::Parent(_) => Ok(None),
        sys::Fork::Child => Ok(Some((request, record, hierarchies))),
    }
}
