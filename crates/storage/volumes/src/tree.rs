//! Walks untrusted file trees that containers wrote.
//!
//! Every step resolves a name relative to an open directory, and never crosses a mount or follows a symbolic link, so a
//! writer cannot redirect the walk (openat2(2), Linux 5.6).

use std::ffi::{CStr, CString, OsStr};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{AtFlags, Dir, Mode, OFlags, RenameFlags, ResolveFlags, openat2, renameat_with, unlinkat};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, unmount};
use rustix::path::Arg;

use crate::error::VolumeError;

/// Deeper directories are moved to the root before they are emptied. A container can nest without limit, but
/// descriptors and stack are finite.
const MAX_DEPTH: usize = 64;
/// The number of entries read per batch during removal.
const BATCH_SIZE: usize = 1024;

/// Opens a path beneath `dir_fd`. Returns `Errno::XDEV` for a mount.
pub(crate) fn open_beneath(dir_fd: BorrowedFd<'_>, name: impl Arg, flags: OFlags) -> Result<OwnedFd, Errno> {
    openat2(
        dir_fd,
        name,
        flags | OFlags::NOFOLLOW | OFlags::CLOEXEC,
        Mode::empty(),
        ResolveFlags::BENEATH | ResolveFlags::NO_XDEV | ResolveFlags::NO_MAGICLINKS,
    )
}

/// Opens a directory beneath `dir_fd`. Returns `Errno::NOTDIR` or `Errno::LOOP` for other file types.
pub(crate) fn open_dir(dir_fd: BorrowedFd<'_>, name: impl Arg) -> Result<OwnedFd, Errno> {
    openat2(
        dir_fd,
        name,
        OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC,
        Mode::empty(),
        ResolveFlags::BENEATH | ResolveFlags::NO_XDEV | ResolveFlags::NO_SYMLINKS,
    )
}

/// Returns up to `limit` names from the directory.
pub(crate) fn names(dir_fd: BorrowedFd<'_>, limit: usize) -> Result<Vec<CString>, Errno> {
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

/// Recursively removes `name` in `dir_fd`, if it exists. Fails at a mount point. `path` is for error messages.
pub(crate) fn remove(dir_fd: BorrowedFd<'_>, name: &OsStr, path: &Path) -> Result<(), VolumeError> {
    remove_all(dir_fd, name, path, false)
}

/// Like [`remove`], but unmounts the mounts that it finds, preserving their contents. Scanning the host's mount table
/// instead would get slower with the number of pods.
pub(crate) fn remove_unmounting(
    dir_fd: BorrowedFd<'_>,
    name: &OsStr,
    path: &Path,
) -> Result<(), VolumeError> {
    remove_all(dir_fd, name, path, true)
}

/// Like [`remove`], and waits until the space is free again.
pub(crate) fn reclaim(dir_fd: BorrowedFd<'_>, name: &OsStr, path: &Path) -> Result<(), VolumeError> {
    remove(dir_fd, name, path)?;
    crate::xfs::wait_for_freed_blocks(dir_fd);
    Ok(())
}

fn remove_all(dir_fd: BorrowedFd<'_>, name: &OsStr, path: &Path, unmounts: bool) -> Result<(), VolumeError> {
    let name = CString::new(name.as_bytes())
        .map_err(|_| VolumeError::Name { name: name.to_string_lossy().into_owned() })?;
    Removal { path, unmounts, root: None, moved: 0 }.remove(dir_fd, &name, 0)
}

struct Removal<'a> {
    path: &'a Path,
    /// Whether to unmount mounts instead of failing.
    unmounts: bool,
    /// The root of the tree being removed.
    root: Option<OwnedFd>,
    /// The number of directories moved to the root.
    moved: u64,
}

impl Removal<'_> {
    fn remove(&mut self, dir_fd: BorrowedFd<'_>, name: &CStr, depth: usize) -> Result<(), VolumeError> {
        match unlinkat(dir_fd, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(Errno::BUSY) if self.unmount(dir_fd, name)? => self.remove(dir_fd, name, depth),
            Err(Errno::ISDIR) if depth >= MAX_DEPTH => self.move_up(dir_fd, name),
            Err(Errno::ISDIR) => {
                let opened = match open_dir(dir_fd, name) {
                    Err(Errno::XDEV) if self.unmount(dir_fd, name)? => {
                        return self.remove(dir_fd, name, depth);
                    }
                    opened => opened.map_err(|errno| self.error(errno))?,
                };
                if depth == 0 {
                    self.root = Some(opened.try_clone().map_err(VolumeError::io("open", self.path))?);
                }
                self.empty(opened.as_fd(), depth)?;
                match unlinkat(dir_fd, name, AtFlags::REMOVEDIR) {
                    Ok(()) | Err(Errno::NOENT) => Ok(()),
                    Err(errno) => Err(self.error(errno)),
                }
            }
            Err(errno) => Err(self.error(errno)),
        }
    }

    /// Unmounts `name`. Returns whether it was a mount point.
    fn unmount(&self, dir_fd: BorrowedFd<'_>, name: &CStr) -> Result<bool, VolumeError> {
        if !self.unmounts {
            return Ok(false);
        }
        let fd_path = Path::new("/proc/thread-self/fd").join(dir_fd.as_raw_fd().to_string());
        // Unmount lazily, because containers may still use the mount.
        let flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
        match unmount(fd_path.join(OsStr::from_bytes(name.to_bytes())), flags) {
            Ok(()) => Ok(true),
            Err(Errno::INVAL) => Ok(false),
            Err(errno) => Err(VolumeError::io("unmount a file system under", self.path)(errno)),
        }
    }

    fn empty(&mut self, dir_fd: BorrowedFd<'_>, depth: usize) -> Result<(), VolumeError> {
        loop {
            let batch = names(dir_fd, BATCH_SIZE).map_err(|errno| self.error(errno))?;
            if batch.is_empty() {
                return Ok(());
            }
            for name in batch {
                self.remove(dir_fd, &name, depth + 1)?;
            }
        }
    }

    fn move_up(&mut self, dir_fd: BorrowedFd<'_>, name: &CStr) -> Result<(), VolumeError> {
        let root = self.root.as_ref().expect("the top was opened before anything below it");
        loop {
            self.moved += 1;
            let new_name = format!(".removing-{}", self.moved);
            match renameat_with(dir_fd, name, root, new_name, RenameFlags::NOREPLACE) {
                Ok(()) => return Ok(()),
                Err(Errno::EXIST) => {}
                Err(Errno::BUSY | Errno::XDEV) if self.unmount(dir_fd, name)? => {}
                Err(errno) => return Err(self.error(errno)),
            }
        }
    }

    fn error(&self, errno: Errno) -> VolumeError {
        match errno {
            Errno::XDEV | Errno::BUSY => VolumeError::Mounted { path: self.path.to_owned() },
            _ => VolumeError::io("remove", self.path)(errno),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn remove_in(dir: &Path, name: &str) -> Result<(), VolumeError> {
        let dir_fd = fs::File::open(dir).unwrap();
        remove(dir_fd.as_fd(), OsStr::new(name), &dir.join(name))
    }

    #[test]
    fn tree_is_removed_recursively() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("a/b/c")).unwrap();
        for index in 0..BATCH_SIZE + 10 {
            fs::write(dir.path().join(format!("a/b/{index}")), "x").unwrap();
        }
        rustix::fs::mkfifoat(rustix::fs::CWD, dir.path().join("a/fifo"), Mode::RUSR).unwrap();
        fs::write(dir.path().join("beside"), "stays").unwrap();
        remove_in(dir.path(), "a").unwrap();
        remove_in(dir.path(), "a").unwrap();
        assert_eq!(names(fs::File::open(dir.path()).unwrap().as_fd(), 9).unwrap(), [c"beside".to_owned()]);
    }

    #[test]
    fn links_are_removed_and_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let precious = dir.path().join("precious");
        fs::create_dir_all(&precious).unwrap();
        fs::write(precious.join("row"), "1").unwrap();
        fs::create_dir(dir.path().join("a")).unwrap();
        std::os::unix::fs::symlink(&precious, dir.path().join("a/link")).unwrap();
        std::os::unix::fs::symlink("/", dir.path().join("a/root")).unwrap();
        std::os::unix::fs::symlink(&precious, dir.path().join("b")).unwrap();
        remove_in(dir.path(), "a").unwrap();
        remove_in(dir.path(), "b").unwrap();
        assert_eq!(fs::read_to_string(precious.join("row")).unwrap(), "1");
        assert!(!dir.path().join("a").exists() && !dir.path().join("b").is_symlink());
    }

    #[test]
    fn any_depth_can_be_removed() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("a")).unwrap();
        let mut dir_fd = OwnedFd::from(fs::File::open(dir.path().join("a")).unwrap());
        for _ in 0..5000 {
            rustix::fs::mkdirat(&dir_fd, "deeper", Mode::RWXU).unwrap();
            dir_fd = open_dir(dir_fd.as_fd(), "deeper").unwrap();
        }
        // A name that collides with the removal's temporary names.
        fs::create_dir(dir.path().join("a/.removing-1")).unwrap();
        remove_in(dir.path(), "a").unwrap();
        assert!(!dir.path().join("a").exists());
    }
}
