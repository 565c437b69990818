//! The pod's `/dev/shm`: one file system for POSIX shared memory, shared by all current and future containers
//! (containerd's `getSandboxDevShm`).
//!
//! It is mounted in a separate namespace that the shim holds open, so it never appears on the host and cannot leak
//! after a crash.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::path::Path;

use rustix::mount::{MountFlags, OpenTreeFlags, mount};

use super::mount_namespace::MountNamespace;
use super::rootfs::clone_private_tree;

/// The tmpfs options, with the default size of Docker and containerd.
const OPTIONS: &str = "size=65536k,mode=1777";

/// The source of a pod's `/dev/shm`.
pub(super) enum SharedMemory {
    /// A tmpfs at the root of this mount namespace.
    Private(MountNamespace),
    /// The host's `/dev/shm` (`hostIPC`).
    Host,
}

impl SharedMemory {
    /// Creates a pod's shared memory. `owner` is the host ID of its root, if it has a user namespace.
    pub(super) fn new(empty: &MountNamespace, host_ipc: bool, owner: Option<u32>) -> io::Result<Self> {
        if host_ipc {
            return Ok(Self::Host);
        }
        let flags = MountFlags::NODEV | MountFlags::NOSUID | MountFlags::NOEXEC;
        let options = CString::new(format!("{OPTIONS},uid={0},gid={0}", owner.unwrap_or(0)))?;
        empty
            .copy_with(|| Ok(mount("tmpfs", "/", "tmpfs", flags, Some(options.as_c_str()))?))
            .map(Self::Private)
    }

    /// Returns a detached mount for a container.
    pub(super) fn tree(&self) -> io::Result<OwnedFd> {
        let tree = |path| clone_private_tree(Path::new(path), OpenTreeFlags::empty());
        match self {
            Self::Private(mounts) => mounts.run_in(|| tree("/")),
            Self::Host => tree("/dev/shm"),
        }
    }

    /// Returns the descriptor that must stay open, if any.
    pub(super) fn fd(&self) -> Option<RawFd> {
        match self {
            Self::Private(mounts) => Some(mounts.as_raw_fd()),
            Self::Host => None,
        }
    }
}
