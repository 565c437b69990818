//! Takes a snapshot of the subvolume that contains a directory.
//!
//! The snapshot is deleted as soon as the directory in it is open. Like a deleted file, it stays readable until its
//! last descriptor is closed. Only a kill between those two steps leaves it behind.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::fstatvfs;

use super::trees::{SUBVOLUME_INODE, has_nested_subvolume};
use crate::beneath::{fd_path, names};
use crate::sys::{BtrfsRequest, btrfs, descriptor};
use crate::{Root, nonce};

/// While a snapshot exists, every overwritten block needs new space.
const MIN_FREE_PERCENT: u64 = 10;

/// Returns `data` in a new snapshot, or `None` if there can be no complete one.
pub(super) fn take(data: &Path, dir: &Path) -> io::Result<Option<Root>> {
    let original = data.metadata()?;
    let identity = |path: &Path| path.metadata().map(|found| (found.dev(), found.ino())).ok();
    // The top directory of a deleted subvolume cannot be listed, so `data` itself does not qualify.
    let top = data.ancestors().skip(1).find(|path| identity(path) == Some((original.dev(), SUBVOLUME_INODE)));
    let Some(top) = top.filter(|_| original.is_dir()) else { return Ok(None) };
    let subvolume = File::open(top)?;
    let relative = data.strip_prefix(top).map_err(io::Error::other)?;
    let space = fstatvfs(&subvolume)?;
    // A snapshot has empty directories in place of nested subvolumes.
    if space.f_bavail * 100 < space.f_blocks * MIN_FREE_PERCENT
        || has_nested_subvolume(&subvolume, relative).unwrap_or(true)
    {
        return Ok(None);
    }
    let parent = File::open(dir)?;
    let name = format!("{:016x}", nonce());
    parent.lock_shared()?;
    // This fails with an active swap file, an exceeded quota, or `dir` on another file system.
    if btrfs(&parent, BtrfsRequest::CreateSnapshot, &[descriptor(&subvolume)], name.as_bytes()).is_err() {
        return Ok(None);
    }
    let opened = File::open(dir.join(&name).join(relative));
    btrfs(&parent, BtrfsRequest::DestroySnapshot, &[0], name.as_bytes())?;
    // The deletion has changed the device number.
    let root = opened.ok().and_then(|opened| Root::open(&fd_path(&opened)).ok());
    // Behind a bind mount, the path leads to another directory.
    let root = root.filter(|root| root.file.metadata().is_ok_and(|found| found.ino() == original.ino()));
    Ok(root.map(|mut root| {
        root.path = fd_path(&root.file);
        root
    }))
}

/// Deletes the snapshots in `dir`, unless one is being taken.
pub(super) fn remove_leftovers(dir: &Path) -> io::Result<()> {
    let dir = File::open(dir)?;
    dir.try_lock()?;
    names(&dir)?.iter().try_for_each(|name| btrfs(&dir, BtrfsRequest::DestroySnapshot, &[0], name).map(drop))
}
