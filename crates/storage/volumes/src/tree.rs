//! Walks untrusted file trees that containers wrote.
//!
//! Every step resolves a name relative to an open directory, and never crosses a mount or follows a symbolic link, so a
//! writer cannot redirect the walk (openat2(2), Linux 5.6).

use std::ffi::{CString, OsStr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use fs_tree::removal::remove_at;
pub(crate) use fs_tree::removal::{names, open_dir};
use rustix::fs::{Mode, OFlags, ResolveFlags, fstat, openat2};
use rustix::io::Errno;
use rustix::path::Arg;

use crate::error::VolumeError;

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

/// A directory of a walk, with its identity and the subdirectories that have not been visited.
struct Level {
    id: (u64, u64),
    subdirs: Vec<CString>,
}

fn identify(dir_fd: &OwnedFd) -> Option<(u64, u64)> {
    fstat(dir_fd).ok().map(|stat| (stat.st_dev, stat.st_ino))
}

/// Visits `root` and the directories below it, at any depth, with a constant number of descriptors. `visit` receives
/// the relative path and the result of opening a directory, and returns the names of its subdirectories.
pub(crate) fn walk(
    root: BorrowedFd<'_>,
    mut visit: impl FnMut(&Path, Result<BorrowedFd<'_>, Errno>) -> Vec<CString>,
) {
    let mut path = PathBuf::new();
    let mut levels = Vec::<Level>::new();
    // The directory of the last level, which is at `path`.
    let mut current = Err(Errno::NOENT);
    let mut next = Some(open_dir(root, c"."));
    loop {
        if let Some(opened) = next.take() {
            let subdirs = visit(&path, opened.as_ref().map(AsFd::as_fd).map_err(|errno| *errno));
            match opened.as_ref().ok().filter(|_| !subdirs.is_empty()).and_then(identify) {
                Some(id) => {
                    levels.push(Level { id, subdirs });
                    current = opened;
                }
                None => _ = path.pop(),
            }
        }
        let Some(level) = levels.last_mut() else { return };
        if let Some(name) = level.subdirs.pop() {
            current = current.or_else(|_| reopen(root, &path));
            next =
                Some(current.as_ref().map_err(|errno| *errno).and_then(|dir| open_dir(dir.as_fd(), &name)));
            path.push(OsStr::from_bytes(name.to_bytes()));
        } else {
            levels.pop();
            path.pop();
            let Some(parent) = levels.last() else { return };
            current = current.and_then(|dir| open_parent(&dir, parent.id));
        }
    }
}

/// Opens the parent of a directory. Fails unless that is `expected`, because a writer may have moved the directory.
fn open_parent(dir_fd: &OwnedFd, expected: (u64, u64)) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let parent = openat2(dir_fd, c"..", flags, Mode::empty(), ResolveFlags::NO_XDEV)?;
    if identify(&parent) == Some(expected) { Ok(parent) } else { Err(Errno::STALE) }
}

/// Opens a directory one name at a time, so that its path can have any length.
fn reopen(root: BorrowedFd<'_>, path: &Path) -> Result<OwnedFd, Errno> {
    path.iter().try_fold(open_dir(root, c".")?, |dir, name| open_dir(dir.as_fd(), name))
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
    remove_at(dir_fd, &name, unmounts).map_err(|errno| match errno {
        Errno::XDEV | Errno::BUSY => VolumeError::Mounted { path: path.to_owned() },
        _ => VolumeError::io("remove", path)(errno),
    })
}

/// Creates nested directories, and returns the innermost one.
#[cfg(test)]
pub(crate) fn nest(dir: &Path, depth: usize) -> OwnedFd {
    (0..depth).fold(std::fs::File::open(dir).unwrap().into(), |dir_fd: OwnedFd, _| {
        rustix::fs::mkdirat(&dir_fd, "deeper", Mode::RWXU).unwrap();
        open_dir(dir_fd.as_fd(), "deeper").unwrap()
    })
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
        for index in 0..fs_tree::removal::BATCH_SIZE + 10 {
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
        nest(&dir.path().join("a"), 5000);
        // A name that collides with the removal's temporary names.
        fs::create_dir(dir.path().join("a/.removing-1")).unwrap();
        remove_in(dir.path(), "a").unwrap();
        assert!(!dir.path().join("a").exists());
    }

    #[test]
    fn walk_stays_in_its_tree_when_a_directory_is_moved_out() {
        let dir = tempfile::tempdir().unwrap();
        for path in ["tree/a/first/inner", "tree/a/second/inner", "second/outside"] {
            fs::create_dir_all(dir.path().join(path)).unwrap();
        }
        let mut visited = Vec::new();
        walk(fs::File::open(dir.path().join("tree")).unwrap().as_fd(), |path, opened| {
            if path == Path::new("a/first/inner") {
                fs::rename(dir.path().join("tree/a/first"), dir.path().join("first")).unwrap();
            }
            visited.push(path.display().to_string());
            let mut subdirs = names(opened.unwrap(), usize::MAX).unwrap();
            subdirs.sort_by(|a, b| b.cmp(a));
            subdirs
        });
        assert_eq!(visited, ["", "a", "a/first", "a/first/inner", "a/second", "a/second/inner"]);
    }
}
