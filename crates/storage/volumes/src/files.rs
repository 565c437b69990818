//! Helpers to create, restrict, sync and list volume directories.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::syncfs;

use crate::error::VolumeError;
use crate::persistent::DATA;

/// Creates the directory. Returns whether it was missing.
pub(crate) fn ensure_dir(path: &Path, mode: u32) -> Result<bool, VolumeError> {
    match DirBuilder::new().mode(mode).create(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(VolumeError::io("create", path)(error)),
    }
}

/// Sets the mode, whatever the umask.
pub(crate) fn set_mode(path: &Path, mode: u32) -> Result<(), VolumeError> {
    fs::set_permissions(path, Permissions::from_mode(mode)).map_err(VolumeError::io("set the mode of", path))
}

/// Creates the world-writable directory that pods mount, atomically with its mode, and returns its path.
pub(crate) fn ensure_data_dir(dir: &Path) -> Result<PathBuf, VolumeError> {
    let data = dir.join(DATA);
    if !crate::stored::exists(&data)? {
        let new = dir.join("data.new");
        ensure_dir(&new, 0o700)?;
        set_mode(&new, 0o777)?;
        fs::rename(&new, &data).map_err(VolumeError::io("create", &data))?;
        sync(dir)?;
    }
    Ok(data)
}

/// Syncs the directory's entries to disk.
pub(crate) fn sync(dir: &Path) -> Result<(), VolumeError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(VolumeError::io("sync", dir))
}

/// Syncs the whole file system that contains the directory.
pub(crate) fn sync_file_system(dir: &Path) -> Result<(), VolumeError> {
    File::open(dir).and_then(|dir| Ok(syncfs(dir)?)).map_err(VolumeError::io("sync", dir))
}

/// Returns the names in the directory, in any order.
pub(crate) fn entries(dir: &Path) -> Result<Vec<String>, VolumeError> {
    let read = || {
        fs::read_dir(dir)?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect::<io::Result<Vec<String>>>()
    };
    read().map_err(VolumeError::io("read", dir))
}

/// Like [`entries`], but a missing directory has none.
pub(crate) fn entries_if_exists(dir: &Path) -> Result<Vec<String>, VolumeError> {
    match entries(dir) {
        Err(VolumeError::Io { error, .. }) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names,
    }
}
