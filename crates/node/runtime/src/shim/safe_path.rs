//! Resolves paths inside a container's root during setup. Symlinks in the image or volumes cannot escape the root, even
//! if changed concurrently.

use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, fstat, mkdirat, openat, openat2, readlinkat};
use rustix::io::Errno;
use rustix::mount::{MoveMountFlags, move_mount};

use crate::cgroup::path_error;

/// The number of attempts to resolve a path that is being renamed concurrently.
const MAX_ATTEMPTS: usize = 100;
/// The number of dangling links that one path may lead through: the kernel's `MAXSYMLINKS`.
const MAX_LINKS: usize = 40;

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
    Ok(ensure(root, dir_path, FileType::Directory, &mut (0..MAX_LINKS))?)
}

/// Opens a path under `root`, creating an empty file if it is missing.
fn ensure_file(root: &OwnedFd, file: &Path) -> io::Result<OwnedFd> {
    Ok(ensure(root, file, FileType::RegularFile, &mut (0..MAX_LINKS))?)
}

/// Opens `path`, and first creates its missing components. For a dangling link, that is its target within `root`. Each
/// such link takes an item of `links`.
fn ensure(root: &OwnedFd, path: &Path, kind: FileType, links: &mut Range<usize>) -> Result<OwnedFd, Errno> {
    let open = |path: &Path, kind| match kind {
        FileType::Directory => open_in_root(root, path, OFlags::PATH | OFlags::DIRECTORY),
        _ => open_in_root(root, path, OFlags::PATH),
    };
    match open(path, kind) {
        Err(Errno::NOENT) => {}
        opened => return opened,
    }
    let mut current = open(Path::new("."), FileType::Directory)?;
    let mut parent = PathBuf::new();
    let mut parts = path.components().peekable();
    while let Some(part) = parts.next() {
        let kind = if parts.peek().is_some() { FileType::Directory } else { kind };
        let prefix = parent.join(part);
        current = match (open(&prefix, kind), part) {
            (Err(Errno::NOENT), Component::Normal(name)) => {
                if let Ok(target) = readlinkat(&current, name, Vec::new()) {
                    links.next().ok_or(Errno::LOOP)?;
                    ensure(root, &parent.join(OsStr::from_bytes(target.as_bytes())), kind, links)?;
                } else {
                    create(&current, name, kind)?;
                }
                open(&prefix, kind)?
            }
            (opened, _) => opened?,
        };
        parent = prefix;
    }
    Ok(current)
}

/// Creates an empty directory or file, unless another container with the same volume has just done so.
fn create(dir: &OwnedFd, name: &OsStr, kind: FileType) -> Result<(), Errno> {
    let flags = OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let created = match kind {
        FileType::Directory => mkdirat(dir, name, Mode::from_raw_mode(0o755)),
        _ => openat(dir, name, flags, Mode::from_raw_mode(0o644)).map(drop),
    };
    if created == Err(Errno::EXIST) { Ok(()) } else { created }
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
    let one = fstat(one)?;
    let other = fstat(other)?;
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
    fn targets_of_dangling_links_are_created_inside_root() {
        let dir = tempfile::tempdir().unwrap();
        let root = root(dir.path());
        let in_root = |path: &str| dir.path().join("root").join(path);
        let outside = dir.path().join("outside");
        fs::create_dir(in_root("etc")).unwrap();
        symlink("../run/resolver", in_root("etc/first")).unwrap();
        symlink("first/../second/file", in_root("etc/chain")).unwrap();
        symlink("../../up", in_root("etc/up")).unwrap();
        symlink(&outside, in_root("etc/absolute")).unwrap();
        symlink("missing/../loop", in_root("etc/loop")).unwrap();

        ensure_file(&root, Path::new("/etc/chain")).unwrap();
        assert!(in_root("run/resolver").is_dir() && in_root("run/second/file").is_file());
        ensure_dir(&root, Path::new("/etc/up/below")).unwrap();
        assert!(in_root("up/below").is_dir() && !dir.path().join("up").exists());
        ensure_file(&root, Path::new("/etc/absolute")).unwrap();
        assert!(in_root(&outside.to_str().unwrap()[1..]).is_file() && !outside.exists());
        let error = ensure_dir(&root, Path::new("/etc/loop")).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::ELOOP));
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
