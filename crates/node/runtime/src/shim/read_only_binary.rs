//! Protects stead's binary from being overwritten by containers.
//!
//! A container process runs stead's binary until exec, and an image can use `/proc/self/exe` as its command, so a
//! container can open that file (CVE-2019-5736). Most kernels deny writes to a running binary, but Linux 6.11 did not.
//! Shims and their children therefore run from a read-only mount.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::mount::{MountAttrFlags, MountPropagationFlags, OpenTreeFlags};

use super::{rootfs, sys};

/// A binary on a detached read-only mount, which lasts while it is open or running.
pub(crate) struct ReadOnlyBinary(OwnedFd);

impl ReadOnlyBinary {
    /// Creates a read-only mount of the binary.
    ///
    /// # Errors
    ///
    /// Fails if the binary does not exist or cannot be mounted.
    pub(crate) fn open(program: &OsStr) -> io::Result<Self> {
        let tree = rootfs::clone_tree(Path::new(program), OpenTreeFlags::empty())?;
        let read_only = MountAttrFlags::MOUNT_ATTR_RDONLY;
        sys::set_mount_attributes(&tree, false, read_only, MountPropagationFlags::empty())?;
        Ok(Self(tree))
    }

    /// Returns a path to execute, valid in this process and its children.
    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}
