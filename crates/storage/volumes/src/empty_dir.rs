//! emptyDir volumes: on disk or in memory (pkg/volume/emptydir).

use std::fs::{DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use crate::error::VolumeError;
use crate::mounts;

/// The storage medium of an emptyDir.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Medium {
    /// The file system of the pod's directory.
    #[default]
    Disk,
    /// A tmpfs without swap, which counts against the pod's memory.
    Memory,
    /// A hugetlbfs with pages of this size, in bytes.
    HugePages(u64),
}

/// `volumes[].emptyDir`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EmptyDir {
    /// `medium`.
    pub medium: Medium,
    /// `sizeLimit` in bytes, enforced in memory and huge pages only.
    pub size_limit: Option<u64>,
}

/// Creates the volume, world-writable for containers of any user, under a private directory. The mode is 0777 on disk
/// and 1777 in memory, as upstream. Idempotent.
///
/// # Errors
///
/// Fails if the directory cannot be created or mounted.
pub fn set_up_empty_dir(path: &Path, volume: &EmptyDir) -> Result<(), VolumeError> {
    create_world_writable_dir(path)?;
    match volume.medium {
        Medium::Disk => Ok(()),
        Medium::HugePages(page_size) => {
            let canonical = path.canonicalize().map_err(VolumeError::io("resolve", path))?;
            mounts::mount_hugetlbfs(&canonical, page_size, volume.size_limit)
        }
        Medium::Memory => {
            let canonical = path.canonicalize().map_err(VolumeError::io("resolve", path))?;
            mounts::mount_tmpfs(&canonical, volume.size_limit)
        }
    }
}

/// Creates a world-writable directory. Missing parents are accessible only to root.
pub(crate) fn create_world_writable_dir(path: &Path) -> Result<(), VolumeError> {
    if let Some(parent) = path.parent() {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(parent)
            .map_err(VolumeError::io("create", parent))?;
    }
    match DirBuilder::new().mode(0o700).create(path) {
        Ok(()) => {}
        // Keep the mode, which fsGroup or the pod may have changed.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        Err(error) => return Err(VolumeError::io("create", path)(error)),
    }
    std::fs::set_permissions(path, Permissions::from_mode(0o777))
        .map_err(VolumeError::io("set the mode of", path))
}
