//! Resolves paths inside a container's root during setup. Symlinks in the image or volumes cannot escape the root, even
//! if changed concurrently.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, fstat, mkdirat, openat, openat2};
use rustix::io::Errno;
use rustix::mount::{MoveMountFlags, move_mount};

use crate::cgroup::path_error;

/// The number of attempts to resolve a path that is being renamed concurrently.
const MAX_ATTEMPTS: usize = 100;

/// Opens `path`, resolving it within `root`.
pub(super) fn open_in_root(root: &OwnedFd, path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let mut tries = 1..MAX_ATTEMPTS;
    loop {
        match openat2(root, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve) {
            Err(Errno::AGAIN) if tries.next().is_some() => {}
            opened => return opened,
        }
    }
}

/// Opens a directory under `root`, creating it and its parents if needed, as runc does.
pub(super) fn ensure_dir(root: &OwnedFd, dir_path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY;
    match open_in_root(root, dir_path, flags) {
        Err(Errno::NOENT) => {}
        opened => return Ok(opened?),
    }
    let mut current = open_in_root(root, Path::new("."), flags)?;
    let mut prefix = PathBuf::new();
    for part in dir_path.components().filter(|part| matches!(part, Component::Normal(_))) {
        prefix.push(part);
        current = match open_in_root(root, &prefix, flags) {
            Err(Errno::NOENT) => {
                mkdirat(&current, Path::new(&part), Mode::from_raw_mode(0o755))?;
                open_in_root(root, &prefix, flags)?
            }
            opened => opened?,
        };
    }
    Ok(current)
}

/// Opens a path under `root`, creating an empty file if it is missing.
fn ensure_file(root: &OwnedFd, file: &Path) -> io::Result<OwnedFd> {
    match open_in_root(root, file, OFlags::PATH) {
        Err(Errno::NOENT) => {}
        opened => return Ok(opened?),
    }
    let (Some(dir_path), Some(name)) = (file.parent(), file.file_name()) else {
        return Err(Errno::ISDIR.into());
    };
    let flags = OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(ensure_dir(root, dir_path)?, name, flags, Mode::from_raw_mode(0o644))?)
}

/// Attaches a detached mount at `path` under `root`.
pub(super) fn attach_at(root: &OwnedFd, tree: &OwnedFd, path: &Path) -> io::Result<()> {
    attach(&mount_point(root, tree, path)?, tree).map_err(|e| path_error(path, &e))
}

/// Opens the mount point for `tree` at `path` below `root`, creating it if it is missing.
pub(super) fn mount_point(root: &OwnedFd, tree: &OwnedFd, path: &Path) -> io::Result<OwnedFd> {
    let is_dir = FileType::from_raw_mode(fstat(tree)?.st_mode) == FileType::Directory;
    let opened = if is_dir { ensure_dir(root, path) } else { ensure_file(root, path) };
    let target = opened.map_err(|e| path_error(path, &e))?;
    if is_same_file(&target, root)? {
        return Err(path_error(path, &io::Error::other("cannot mount over the container's root")));
    }
    Ok(target)
}

/// Attaches a detached mount on an open mount point.
pub(super) fn attach(target: &OwnedFd, tree: &OwnedFd) -> io::Result<()> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    Ok(move_mount(tree, "", target, "", flags)?)
}

pub(super) fn is_same_file(one: impl AsFd, other: impl AsFd) -> io::Result<bool> {
    let (one, other) = (fstat(one)?, fstat(other)?);
    Ok((one.st_dev, one.st_ino) == (other.st_dev, other.st_ino))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    fn root(dir: &Path) -> OwnedFd {
        fs::create_dir(dir.join("root")).unwrap();
        fs::File::open(dir.join("root")).unwrap().into()
    }

    #[test]
    fn paths_are_created_only_inside_root() {
        let dir = tempfile::tempdir().unwrap();
        let root = root(dir.path());
        let root_path = dir.path().join("root");
        symlink("/inside", root_path.join("link")).unwrap();
        symlink("../../../..", root_path.join("up")).unwrap();
        fs::create_dir(root_path.join("inside")).unwrap();
        ensure_dir(&root, Path::new("/link/a/b")).unwrap();
        assert!(root_path.join("inside/a/b").is_dir());
        ensure_file(&root, Path::new("/up/etc/new/file")).unwrap();
        assert!(root_path.join("etc/new/file").is_file());
        ensure_dir(&root, Path::new("../../beside")).unwrap();
        assert!(root_path.join("beside").is_dir() && !dir.path().join("beside").exists());
    }

    #[test]
    fn existing_files_are_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let root = root(dir.path());
        fs::write(dir.path().join("root/file"), "kept").unwrap();
        ensure_file(&root, Path::new("/file")).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("root/file")).unwrap(), "kept");
        let error = ensure_dir(&root, Path::new("/file/below")).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::ENOTDIR));
        assert!(ensure_dir(&root, Path::new("/")).is_ok());
    }
}
