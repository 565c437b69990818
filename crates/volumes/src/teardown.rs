//! The end of a pod's own volume, or of its being mounted.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use crate::error::VolumeError;
use crate::{mounts, tree};

/// Unmounts what is mounted at the path or below it, and removes the path and what is in it.
///
/// Nothing happens if it is gone already. What was mounted there (a persistent volume, a host path) loses
/// nothing, and what cannot be unmounted stops the removal.
/// Symbolic links are removed, never followed.
///
/// # Errors
///
/// When something cannot be unmounted or removed; doing it again goes on from there.
pub fn tear_down(path: &Path) -> Result<(), VolumeError> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(VolumeError::Name { name: path.display().to_string() });
    };
    match File::open(parent) {
        Ok(dir) => tree::remove_unmounting(dir.as_fd(), name, path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(VolumeError::io("open", parent)(error)),
    }
}

/// Unmounts what is mounted at the path or below it, and leaves what is there: a pod that is started again
/// finds what it kept on disk. Nothing happens if there is no such path.
///
/// # Errors
///
/// When something cannot be unmounted; doing it again goes on from there.
pub fn unmount_below(path: &Path) -> Result<(), VolumeError> {
    match path.canonicalize() {
        Ok(path) => mounts::unmount_all(&path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(VolumeError::io("look at", path)(error)),
    }
}
