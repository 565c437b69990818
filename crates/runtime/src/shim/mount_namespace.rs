//! Mount namespaces with nothing of the machine in them.
//!
//! A new namespace is a copy of another one. Copying the machine's, changing its root and taking the copy apart again
//! costs the more the more pods there are, and waits for a grace period of the kernel. So that is done once, and pods
//! and containers begin with a copy of what is left.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::{Mode, OFlags, openat};
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_change, unmount};

/// The namespaces of this process, now.
const NAMESPACES_DIR: &str = "/proc/thread-self/ns";

/// A mount namespace, which lasts while it is open.
pub(super) struct MountNamespace(OwnedFd);

impl MountNamespace {
    /// The one that this process is in.
    pub(super) fn current() -> io::Result<Self> {
        Self::open_at(&File::open(NAMESPACES_DIR)?)
    }

    /// The one that a process is in now, whose folder of namespaces was opened while there was a `/proc`.
    fn open_at(namespaces: &File) -> io::Result<Self> {
        Ok(Self(openat(namespaces, "mnt", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?))
    }

    /// A new one, whose root is an empty folder that nobody can write to.
    pub(super) fn empty() -> io::Result<Self> {
        /// Where that is mounted before it becomes the root; any folder of the machine will do.
        const MOUNT_POINT: &str = "/proc";
        let flags = MountFlags::NODEV | MountFlags::NOSUID | MountFlags::NOEXEC | MountFlags::RDONLY;
        in_private_copy(|| {
            let namespace = Self::current()?;
            mount("tmpfs", MOUNT_POINT, "tmpfs", flags, Some(c"size=4k,mode=555"))?;
            std::env::set_current_dir(MOUNT_POINT)?;
            // See pivot_root(2): the old root lies over the new one for a moment.
            nix::unistd::pivot_root(".", ".")?;
            unmount(".", UnmountFlags::DETACH)?;
            Ok(namespace)
        })
    }

    /// A copy of it, in which `work` has been done.
    pub(super) fn copy_with(&self, work: impl FnOnce() -> io::Result<()>) -> io::Result<Self> {
        let namespaces = File::open(NAMESPACES_DIR)?;
        with_namespace_restored(|| {
            self.enter_copy()?;
            work()?;
            Self::open_at(&namespaces)
        })
    }

    /// Moves this process there. Its root and its working directory are what was mounted at `/` last.
    pub(super) fn enter(&self) -> io::Result<()> {
        Ok(setns(&self.0, CloneFlags::CLONE_NEWNS)?)
    }

    /// Moves this process into a copy of it.
    pub(super) fn enter_copy(&self) -> io::Result<()> {
        self.enter()?;
        Ok(unshare(CloneFlags::CLONE_NEWNS)?)
    }

    /// Does something there.
    pub(super) fn run_in<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        with_namespace_restored(|| self.enter().and_then(|()| work()))
    }
}

impl AsRawFd for MountNamespace {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

/// Does something in a copy of the machine's mounts that nothing flows into or out of.
pub(super) fn in_private_copy<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    with_namespace_restored(|| {
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
        work()
    })
}

/// Does something that leaves this process's mounts for others, and comes back.
fn with_namespace_restored<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let original = MountNamespace::current()?;
    let result = work();
    original.enter()?;
    result
}
