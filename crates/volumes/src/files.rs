//! Folders of the volumes: made, closed to others, made durable, listed.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::syncfs;

use crate::error::VolumeError;
use crate::persistent::DATA;

/// Makes the folder; answers whether it was missing.
pub(crate) fn ensure_dir(path: &Path, mode: u32) -> Result<bool, VolumeError> {
    match DirBuilder::new().mode(mode).create(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(VolumeError::io("make", path)(error)),
    }
}

/// Sets the mode, whatever the umask.
pub(crate) fn set_mode(path: &Path, mode: u32) -> Result<(), VolumeError> {
    fs::set_permissions(path, Permissions::from_mode(mode)).map_err(VolumeError::io("set the mode of", path))
}

/// The folder that pods see, which all of their users may write. A new one comes with its mode, or not at all.
pub(crate) fn ensure_data_dir(dir: &Path) -> Result<PathBuf, VolumeError> {
    let data = dir.join(DATA);
    if !data.exists() {
        let new = dir.join("data.new");
        ensure_dir(&new, 0o700)?;
        set_mode(&new, 0o777)?;
        fs::rename(&new, &data).map_err(VolumeError::io("make", &data))?;
        sync(dir)?;
    }
    Ok(data)
}

/// Waits until what is in the folder would survive a power cut.
pub(crate) fn sync(dir: &Path) -> Result<(), VolumeError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(VolumeError::io("sync", dir))
}

/// Waits until all that is in the folder's file system would survive a power cut.
pub(crate) fn sync_file_system(dir: &Path) -> Result<(), VolumeError> {
    File::open(dir).and_then(|dir| Ok(syncfs(dir)?)).map_err(VolumeError::io("sync", dir))
}

/// The names in the folder, in any order.
pub(crate) fn entries(dir: &Path) -> Result<Vec<String>, VolumeError> {
    let read = || {
        fs::read_dir(dir)?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect::<io::Result<Vec<String>>>()
    };
    read().map_err(VolumeError::io("read", dir))
}
