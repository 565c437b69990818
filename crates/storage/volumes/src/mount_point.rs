//! Mount points for file systems that stead does not own.

use std::path::Path;

use crate::error::VolumeError;
use crate::files::ensure_dir;
use crate::mounts;

/// Creates the directory `name` in `parent`, and returns whether a file system is already mounted there. It does not
/// access that file system, which may not respond.
///
/// # Errors
///
/// Fails on an I/O error.
pub fn prepare_mount_point(parent: &Path, name: &str) -> Result<bool, VolumeError> {
    std::fs::create_dir_all(parent).map_err(VolumeError::io("create", parent))?;
    let path = parent.canonicalize().map_err(VolumeError::io("resolve", parent))?.join(name);
    Ok(!ensure_dir(&path, 0o700)? && mounts::is_mounted(&path)?)
}
