//! The pseudo-terminal of a container with `tty`.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{FsWord, OFlags, fstatfs};
use rustix::mount::{OpenTreeFlags, open_tree};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, unlockpt};

use super::{safe_path, sys};

/// `DEVPTS_SUPER_MAGIC` of linux/magic.h.
const DEVPTS: FsWord = 0x1cd1;

/// Both ends of a terminal.
pub(super) struct Terminal {
    /// The master side, for the shim and attached clients.
    pub(super) master: OwnedFd,
    /// The slave side, for the container.
    pub(super) slave: OwnedFd,
}

impl Terminal {
    /// Opens a pty under the container's root and mounts it at `/dev/console`.
    pub(super) fn open(root: &OwnedFd) -> io::Result<Self> {
        let master =
            safe_path::open_in_root(root, Path::new("/dev/pts/ptmx"), OFlags::RDWR | OFlags::NOCTTY)?;
        if fstatfs(&master)?.f_type != DEVPTS {
            // CVE-2025-52565.
            return Err(io::Error::other("the container's /dev/pts/ptmx is not on a devpts file system"));
        }
        unlockpt(&master)?;
        let slave =
            ioctl_tiocgptpeer(&master, OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
        let clone =
            OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
        safe_path::attach_at(root, &open_tree(&slave, "", clone)?, Path::new("/dev/console"))?;
        Ok(Self { master, slave })
    }

    /// Makes the pty this session leader's stdio and controlling terminal.
    pub(super) fn make_controlling(&self) -> io::Result<()> {
        (0..=2).try_for_each(|stream| sys::redirect(&self.slave, stream))?;
        Ok(rustix::process::ioctl_tiocsctty(rustix::stdio::stdin())?)
    }
}
