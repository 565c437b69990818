//! Removes or unmounts a pod's ephemeral volumes.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use crate::error::VolumeError;
use crate::{mounts, tree};

/// Unmounts everything at or below the path, then removes the path recursively.
///
/// Does nothing if the path does not exist. The contents of mounts (persistent volumes, host paths) are never deleted,
/// and a failed unmount stops the removal. Symbolic links are removed, never followed.
///
/// # Errors
///
/// Fails if an unmount or removal fails. A retry continues from there.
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

/// Unmounts everything at or below the path but keeps the files, so that a restarted pod finds them. Does nothing if
/// the path does not exist.
///
/// # Errors
///
/// Fails if an unmount fails. A retry continues from there.
pub fn unmount_below(path: &Path) -> Result<(), VolumeError> {
    match path.canonicalize() {
        Ok(path) => mounts::unmount_all(&path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(VolumeError::io("resolve", path)(error)),
    }
}
