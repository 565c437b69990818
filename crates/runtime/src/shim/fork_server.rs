//! The process that all shims are forks of: it has loaded the program once, and does nothing else.
//!
//! It reads orders from its standard input, a socket that ends with stead. With each comes a pipe, by which the new
//! shim tells how it went.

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

/// The longest order, in bytes: a path and the name of a pod.
const MAX_REQUEST_BYTES: usize = 16 << 10;

/// A process that is to become a shim.
pub(super) struct ForkedShim {
    /// The sandbox's folder.
    pub(super) dir: PathBuf,
    /// What the daemon asked for.
    pub(super) record: SandboxRecord,
    /// The machine's cgroups.
    pub(super) hierarchies: Hierarchies,
    /// Mounts with nothing in them.
    pub(super) empty_mounts: MountNamespace,
    /// Where it tells how it went.
    pub(super) ready_pipe: OwnedFd,
}

/// Forks for each order. Comes back in the new processes, and with nothing when there is no stead any more.
pub(super) fn serve(title: &ProcessTitle) -> io::Result<Option<ForkedShim>> {
    sys::close_others(&[])?;
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    std::env::set_current_dir("/")?;
    sys::ignore_sigchld();
    let mut buffer = vec![0; MAX_REQUEST_BYTES];
    let empty_mounts = match MountNamespace::empty() {
        Ok(empty_mounts) => empty_mounts,
        // The pod that this process was started for is told why; for the next one another process tries.
        Err(e) => {
            let (_, mut fds) = receive(rustix::stdio::stdin(), &mut buffer)?;
            let error = ShimError::system("making a mount namespace", e);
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
                // The socket is not ours.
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

/// Waits until there is an order, or none for a while.
fn is_idle() -> io::Result<bool> {
    let mut poll_fds = [PollFd::new(rustix::stdio::stdin(), PollFlags::POLLIN)];
    Ok(poll(&mut poll_fds, PollTimeout::from(IDLE_TIMEOUT_MS))? == 0)
}

/// Forks into the cgroup of the pod's shim. Answers in the new process.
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
