//! Mount namespaces without any host mounts.
//!
//! A new namespace is a copy of an existing one. Copying the host's, pivoting and unmounting gets slower with each pod
//! and waits for a kernel grace period. That is therefore done once, and pods and containers copy the empty result.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::{Mode, OFlags, openat};
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_change, unmount};

/// The namespace directory of the current thread.
const NAMESPACES_DIR: &str = "/proc/thread-self/ns";

/// A mount namespace, which lasts while it is open.
pub(super) struct MountNamespace(OwnedFd);

impl MountNamespace {
    /// Opens this process's mount namespace.
    pub(super) fn current() -> io::Result<Self> {
        Self::open_at(&File::open(NAMESPACES_DIR)?)
    }

    /// Opens a process's current mount namespace through its `ns` directory, opened while `/proc` was still mounted.
    fn open_at(namespaces: &File) -> io::Result<Self> {
        Ok(Self(openat(namespaces, "mnt", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?))
    }

    /// Creates a namespace whose root is an empty read-only directory.
    pub(super) fn empty() -> io::Result<Self> {
        /// The temporary mount point of the new root; any host directory works.
        const MOUNT_POINT: &str = "/proc";
        let flags = MountFlags::NODEV | MountFlags::NOSUID | MountFlags::NOEXEC | MountFlags::RDONLY;
        in_private_copy(|| {
            let namespace = Self::current()?;
            mount("tmpfs", MOUNT_POINT, "tmpfs", flags, Some(c"size=4k,mode=555"))?;
            std::env::set_current_dir(MOUNT_POINT)?;
            // See pivot_root(2): the old root is briefly stacked on the new one.
            nix::unistd::pivot_root(".", ".")?;
            unmount(".", UnmountFlags::DETACH)?;
            Ok(namespace)
        })
    }

    /// Copies the namespace, runs `work` in the copy and returns it.
    pub(super) fn copy_with(&self, work: impl FnOnce() -> io::Result<()>) -> io::Result<Self> {
        let namespaces = File::open(NAMESPACES_DIR)?;
        with_namespace_restored(|| {
            self.enter_copy()?;
            work()?;
            Self::open_at(&namespaces)
        })
    }

    /// Enters the namespace. The root and working directory become the topmost mount at `/`.
    pub(super) fn enter(&self) -> io::Result<()> {
        Ok(setns(&self.0, CloneFlags::CLONE_NEWNS)?)
    }

    /// Enters a new copy of the namespace.
    pub(super) fn enter_copy(&self) -> io::Result<()> {
        self.enter()?;
        Ok(unshare(CloneFlags::CLONE_NEWNS)?)
    }

    /// Runs `work` in the namespace.
    pub(super) fn run_in<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        with_namespace_restored(|| self.enter().and_then(|()| work()))
    }
}

impl AsRawFd for MountNamespace {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

/// Runs `work` in a copy of the host's mount namespace with private propagation.
pub(super) fn in_private_copy<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    with_namespace_restored(|| {
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
        work()
    })
}

/// Runs `work`, then returns to the original mount namespace.
fn with_namespace_restored<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let original = MountNamespace::current()?;
    let result = work();
    original.enter()?;
    result
}
