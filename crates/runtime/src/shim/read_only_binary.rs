//! stead's own program, as containers may come across it.
//!
//! What becomes a container's program is stead until then, and an image can name `/proc/self/exe` as its program: so a
//! container can have stead's file open (CVE-2019-5736). Most kernels let nobody write to a program that runs, but some
//! did (Linux 6.11). A shim, and all that it makes, is therefore started from a mount that can only be read.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::mount::{MountAttrFlags, MountPropagationFlags, OpenTreeFlags};

use super::{rootfs, sys};

/// A program on a mount of its own, which is there for as long as somebody has it open or runs it.
pub(crate) struct ReadOnlyBinary(OwnedFd);

impl ReadOnlyBinary {
    /// # Errors
    ///
    /// When there is no such program, or the kernel refuses.
    pub(crate) fn open(program: &OsStr) -> io::Result<Self> {
        let tree = rootfs::clone_tree(Path::new(program), OpenTreeFlags::empty())?;
        let read_only = MountAttrFlags::MOUNT_ATTR_RDONLY;
        sys::set_mount_attributes(&tree, false, read_only, MountPropagationFlags::empty())?;
        Ok(Self(tree))
    }

    /// What starts it, for this process and its children.
    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}
