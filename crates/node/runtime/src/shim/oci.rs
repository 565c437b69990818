//! Runs containers with an OCI runtime such as runc, in place of [`super::worker`].
//!
//! The runtime isolates and starts the processes. The shim keeps the pod's namespaces, the cgroups and the output, and
//! adopts each main process when `create` exits. Logs, exits, resizing, freezing and fencing thus need no runtime.
//! `delete` is never called: the daemon empties the cgroup and removes the bundle, which holds the runtime's state.
//!
//! Each call is made by a forked worker, so a slow runtime cannot block the shim. Workers stay in the shim's cgroup,
//! where they do not count towards a container's limits.

mod app_armor;
mod command;
mod create;
mod exec;
mod mounts;
mod relay;
mod spec;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::path::PathBuf;

use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use super::protocol::ShimError;
use super::sys::{self, Fork, ForkPidNamespace};
use crate::record::SandboxRecord;
use crate::{OciRuntime, SandboxConfig};

/// The process name of workers, which tells them from the shim.
pub(crate) const WORKER_NAME: &std::ffi::CStr = c"stead-oci";

/// A container of an OCI runtime.
pub(super) struct OciContainer<'a> {
    runtime: &'a OciRuntime,
    sandbox: &'a SandboxConfig,
    /// The ID for the runtime. It is short and unique on the host, because runsc names a socket after it.
    id: String,
    bundle: PathBuf,
}

impl<'a> OciContainer<'a> {
    /// Returns `None` if the pod uses the built-in runtime.
    pub(super) fn new(record: &'a SandboxRecord, container: &str) -> Option<Self> {
        let runtime = record.config.oci_runtime.as_ref()?;
        let mut hasher = DefaultHasher::new();
        record.container_cgroup(container).hash(&mut hasher);
        let id = format!("stead-{:016x}", hasher.finish());
        Some(Self { runtime, sandbox: &record.config, id, bundle: record.bundles_dir().join(container) })
    }

    /// Starts sending a signal through the runtime, since `pid` may be a sandbox that contains the main process.
    pub(super) fn signal(&self, pid: i32, signal: i32) -> io::Result<()> {
        let process = open_process(pid)?;
        let worker = spawn(vec![process.as_raw_fd()], |_| {
            if let Err(error) = self.run(self.command("kill").arg(&self.id).arg(signal.to_string())) {
                super::log_line(&format!("sending signal {signal}: {error}"));
                // A database must shut down cleanly even if the runtime was uninstalled.
                let _ = Signal::from_named_raw(signal).map(|signal| pidfd_send_signal(&process, signal));
            }
            Ok(0)
        });
        worker.map(drop)
    }
}

fn open_process(pid: i32) -> io::Result<OwnedFd> {
    Ok(pidfd_open(Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?, PidfdFlags::empty())?)
}

/// Forks a worker with only stdio, `keep` and its outcome socket open. `work` returns the worker's exit code.
fn spawn(
    mut keep: Vec<RawFd>,
    work: impl FnOnce(&OwnedFd) -> Result<i32, ShimError>,
) -> io::Result<(i32, OwnedFd)> {
    let (outcome, socket) =
        socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
    if let Fork::Parent(pid) = sys::fork_into(None, ForkPidNamespace::Same)? {
        return Ok((pid, outcome));
    }
    keep.push(socket.as_raw_fd());
    // The container inherits both through the runtime: see `Launcher::run`.
    sys::reset_signals();
    let _ = rustix::thread::disable_transparent_huge_pages(false);
    let detach = || -> io::Result<()> {
        sys::close_others(&keep)?;
        nix::sys::prctl::set_name(WORKER_NAME)?;
        Ok(rustix::process::setsid().map(drop)?)
    };
    let result = detach().map_err(|e| ShimError::system("forking", e)).and_then(|()| work(&socket));
    sys::exit_now(result.unwrap_or_else(|error| report(&socket, &error)))
}

/// Sends an error to the shim and returns the worker's exit code.
fn report(to: &OwnedFd, error: &ShimError) -> i32 {
    let _ = rustix::io::write(to, &serde_json::to_vec(error).unwrap_or_default());
    1
}
