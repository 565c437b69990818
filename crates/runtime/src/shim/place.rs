//! Paths of a container while it is made: followed as the container would follow them, whatever links its image and its
//! volumes have, and whoever changes those meanwhile. None leads out of it.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, fstat, mkdirat, openat, openat2};
use rustix::io::Errno;
use rustix::mount::{MoveMountFlags, move_mount};

use crate::cgroup::at;

/// How often a path is followed again when somebody has moved a part of it meanwhile.
const ATTEMPTS: usize = 100;

/// Opens what is at `path` below `root`.
pub(super) fn find(root: &OwnedFd, path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let mut tries = 1..ATTEMPTS;
    loop {
        match openat2(root, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve) {
            Err(Errno::AGAIN) if tries.next().is_some() => {}
            found => return found,
        }
    }
}

/// Makes a folder below `root` if it is missing, with those above it, as runc does; answers with it.
pub(super) fn make_folder(root: &OwnedFd, folder: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY;
    match find(root, folder, flags) {
        Err(Errno::NOENT) => {}
        found => return Ok(found?),
    }
    let mut at = find(root, Path::new("."), flags)?;
    let mut so_far = PathBuf::new();
    for part in folder.components().filter(|part| matches!(part, Component::Normal(_))) {
        so_far.push(part);
        at = match find(root, &so_far, flags) {
            Err(Errno::NOENT) => {
                mkdirat(&at, Path::new(&part), Mode::from_raw_mode(0o755))?;
                find(root, &so_far, flags)?
            }
            found => found?,
        };
    }
    Ok(at)
}

/// Makes an empty file below `root` if nothing is there; answers with what is.
fn make_file(root: &OwnedFd, file: &Path) -> io::Result<OwnedFd> {
    match find(root, file, OFlags::PATH) {
        Err(Errno::NOENT) => {}
        found => return Ok(found?),
    }
    let (Some(folder), Some(name)) = (file.parent(), file.file_name()) else {
        return Err(Errno::ISDIR.into());
    };
    let flags = OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(make_folder(root, folder)?, name, flags, Mode::from_raw_mode(0o644))?)
}

/// Mounts a tree, which has no place yet, at `path` below `root`.
pub(super) fn put(root: &OwnedFd, tree: &OwnedFd, path: &Path) -> io::Result<()> {
    cover(&mount_point(root, tree, path)?, tree).map_err(|e| at(path, &e))
}

/// Opens the mount point for `tree` at `path` below `root`, creating it if it is missing.
pub(super) fn mount_point(root: &OwnedFd, tree: &OwnedFd, path: &Path) -> io::Result<OwnedFd> {
    let is_folder = FileType::from_raw_mode(fstat(tree)?.st_mode) == FileType::Directory;
    let found = if is_folder { make_folder(root, path) } else { make_file(root, path) };
    let place = found.map_err(|e| at(path, &e))?;
    if is_same(&place, root)? {
        return Err(at(path, &io::Error::other("nothing can take the place of the container's root")));
    }
    Ok(place)
}

/// Mounts a tree, which has no place yet, on what is open.
pub(super) fn cover(place: &OwnedFd, tree: &OwnedFd) -> io::Result<()> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    Ok(move_mount(tree, "", place, "", flags)?)
}

pub(super) fn is_same(one: impl AsFd, other: impl AsFd) -> io::Result<bool> {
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
    fn folders_and_files_are_made_inside_the_root_only() {
        let dir = tempfile::tempdir().unwrap();
        let root = root(dir.path());
        let own = dir.path().join("root");
        symlink("/inside", own.join("link")).unwrap();
        symlink("../../../..", own.join("up")).unwrap();
        fs::create_dir(own.join("inside")).unwrap();
        make_folder(&root, Path::new("/link/a/b")).unwrap();
        assert!(own.join("inside/a/b").is_dir());
        make_file(&root, Path::new("/up/etc/new/file")).unwrap();
        assert!(own.join("etc/new/file").is_file());
        make_folder(&root, Path::new("../../beside")).unwrap();
        assert!(own.join("beside").is_dir() && !dir.path().join("beside").exists());
    }

    #[test]
    fn what_is_there_is_found_and_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let root = root(dir.path());
        fs::write(dir.path().join("root/file"), "kept").unwrap();
        make_file(&root, Path::new("/file")).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("root/file")).unwrap(), "kept");
        let refused = make_folder(&root, Path::new("/file/below")).unwrap_err();
        assert_eq!(refused.raw_os_error(), Some(libc::ENOTDIR));
        assert!(make_folder(&root, Path::new("/")).is_ok());
    }
}
