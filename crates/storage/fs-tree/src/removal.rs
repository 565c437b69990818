//! Removes a tree that a container wrote, at any depth. The standard library needs a descriptor and a stack frame for
//! each level.

use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, Mode, OFlags, RenameFlags, ResolveFlags, openat2, renameat_with, unlinkat};
use rustix::io::{Errno, fcntl_dupfd_cloexec};
use rustix::mount::{UnmountFlags, unmount};
use rustix::path::Arg;

/// Deeper directories are moved to the root before they are emptied. A container can nest without limit, but
/// descriptors and stack are finite.
const MAX_DEPTH: usize = 64;
/// The number of entries read per batch during removal.
pub const BATCH_SIZE: usize = 1024;

/// Opens a directory beneath `dir_fd`.
///
/// # Errors
///
/// Returns `Errno::NOTDIR` or `Errno::LOOP` for other file types.
pub fn open_dir(dir_fd: BorrowedFd<'_>, name: impl Arg) -> Result<OwnedFd, Errno> {
    openat2(
        dir_fd,
        name,
        OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC,
        Mode::empty(),
        ResolveFlags::BENEATH | ResolveFlags::NO_XDEV | ResolveFlags::NO_SYMLINKS,
    )
}

/// Returns up to `limit` names from the directory.
///
/// # Errors
///
/// Fails on an I/O error.
pub fn names(dir_fd: BorrowedFd<'_>, limit: usize) -> Result<Vec<CString>, Errno> {
    let mut names = Vec::new();
    for entry in Dir::read_from(dir_fd)? {
        let entry = entry?;
        let name = entry.file_name();
        if !matches!(name.to_bytes(), b"." | b"..") {
            names.push(name.to_owned());
            if names.len() == limit {
                break;
            }
        }
    }
    Ok(names)
}

/// Removes `name` in `dir_fd` and everything below it, if it exists. If it `unmounts`, mounts keep their contents.
///
/// # Errors
///
/// Returns `Errno::XDEV` or `Errno::BUSY` for a mount that stays.
pub fn remove_at(dir_fd: BorrowedFd<'_>, name: &CStr, unmounts: bool) -> Result<(), Errno> {
    Removal { unmounts, root: None, moved: 0 }.remove(dir_fd, name, 0)
}

/// Removes a file or a tree, if it exists in its directory, whose path is trusted.
///
/// # Errors
///
/// Fails if that directory is missing, at a mount, or on an I/O error.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    let (dir, name) = path.parent().zip(path.file_name()).ok_or(Errno::INVAL)?;
    Ok(remove_at(File::open(dir)?.as_fd(), &CString::new(name.as_bytes())?, false)?)
}

struct Removal {
    /// Whether to unmount mounts instead of failing.
    unmounts: bool,
    /// The root of the tree being removed.
    root: Option<OwnedFd>,
    /// The number of directories moved to the root.
    moved: u64,
}

impl Removal {
    fn remove(&mut self, dir_fd: BorrowedFd<'_>, name: &CStr, depth: usize) -> Result<(), Errno> {
        match unlinkat(dir_fd, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(Errno::BUSY) if self.unmount(dir_fd, name)? => self.remove(dir_fd, name, depth),
            Err(Errno::ISDIR) if depth >= MAX_DEPTH => self.move_up(dir_fd, name),
            Err(Errno::ISDIR) => {
                let opened = match open_dir(dir_fd, name) {
                    Err(Errno::XDEV) if self.unmount(dir_fd, name)? => {
                        return self.remove(dir_fd, name, depth);
                    }
                    opened => opened?,
                };
                if depth == 0 {
                    self.root = Some(fcntl_dupfd_cloexec(&opened, 0)?);
                }
                self.empty(opened.as_fd(), depth)?;
                match unlinkat(dir_fd, name, AtFlags::REMOVEDIR) {
                    Ok(()) | Err(Errno::NOENT) => Ok(()),
                    Err(errno) => Err(errno),
                }
            }
            Err(errno) => Err(errno),
        }
    }

    /// Unmounts `name`. Returns whether it was a mount point.
    fn unmount(&self, dir_fd: BorrowedFd<'_>, name: &CStr) -> Result<bool, Errno> {
        if !self.unmounts {
            return Ok(false);
        }
        let fd_path = Path::new("/proc/thread-self/fd").join(dir_fd.as_raw_fd().to_string());
        // Unmount lazily, because containers may still use the mount.
        let flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
        match unmount(fd_path.join(OsStr::from_bytes(name.to_bytes())), flags) {
            Ok(()) => Ok(true),
            Err(Errno::INVAL) => Ok(false),
            Err(errno) => Err(errno),
        }
    }

    fn empty(&mut self, dir_fd: BorrowedFd<'_>, depth: usize) -> Result<(), Errno> {
        loop {
            let batch = names(dir_fd, BATCH_SIZE)?;
            if batch.is_empty() {
                return Ok(());
            }
            for name in batch {
                self.remove(dir_fd, &name, depth + 1)?;
            }
        }
    }

    fn move_up(&mut self, dir_fd: BorrowedFd<'_>, name: &CStr) -> Result<(), Errno> {
        let root = self.root.as_ref().expect("the top was opened before anything below it");
        loop {
            self.moved += 1;
            let new_name = format!(".removing-{}", self.moved);
            match renameat_with(dir_fd, name, root, new_name, RenameFlags::NOREPLACE) {
                Ok(()) => return Ok(()),
                Err(Errno::EXIST) => {}
                Err(Errno::BUSY | Errno::XDEV) if self.unmount(dir_fd, name)? => {}
                Err(errno) => return Err(errno),
            }
        }
    }
}
