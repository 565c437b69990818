//! The pod's `/dev/shm`: one file system for all its containers, also for those that come later. POSIX shared memory
//! lies there, by which the processes of a pod may talk (upstream: containerd's `getSandboxDevShm`).
//!
//! It is mounted in a namespace of its own, which the shim holds open: the machine has no mount of it, and it is gone
//! with the pod, whoever dies.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::path::Path;

use rustix::mount::{MountFlags, OpenTreeFlags, mount};

use super::mount_namespace::MountNamespace;
use super::rootfs::clone_private_tree;

/// As large as Docker and containerd make it.
const OPTIONS: &std::ffi::CStr = c"size=65536k,mode=1777";

/// Where a pod's shared memory lies.
pub(super) enum SharedMemory {
    /// At the root of these mounts.
    Private(MountNamespace),
    /// It is the machine's (`hostIPC`).
    Host,
}

impl SharedMemory {
    /// Makes it for a pod.
    pub(super) fn new(empty: &MountNamespace, host_ipc: bool) -> io::Result<Self> {
        if host_ipc {
            return Ok(Self::Host);
        }
        let flags = MountFlags::NODEV | MountFlags::NOSUID | MountFlags::NOEXEC;
        empty.copy_with(|| Ok(mount("tmpfs", "/", "tmpfs", flags, Some(OPTIONS))?)).map(Self::Private)
    }

    /// A mount of it without a place, for a container.
    pub(super) fn tree(&self) -> io::Result<OwnedFd> {
        let tree = |path| clone_private_tree(Path::new(path), OpenTreeFlags::empty());
        match self {
            Self::Private(mounts) => mounts.run_in(|| tree("/")),
            Self::Host => tree("/dev/shm"),
        }
    }

    /// What must stay open for it.
    pub(super) fn fd(&self) -> Option<RawFd> {
        match self {
            Self::Private(mounts) => Some(mounts.as_raw_fd()),
            Self::Host => None,
        }
    }
}
