//! Limits the size of directory volumes with the project quotas of XFS and ext4.
//!
//! The project is set on `data`, whose files inherit it, so a full volume's record can still be written. The project ID
//! is stored only in that inode, and so follows every rename.

mod sys;

use std::fs::File;
use std::io;
use std::path::Path;

use apimachinery::hash::fnv1a_64;
use parking_lot::Mutex;

use crate::persistent::DATA;
use crate::{TreeSize, VolumeError, VolumeSpec, Volumes};

/// The lowest project ID, far above those of `/etc/projid` and the kubelet.
const FIRST_PROJECT: u32 = 1 << 30;
/// Held from finding a free project until a directory uses it.
static ALLOCATION: Mutex<()> = Mutex::new(());

/// Returns whether the directory's file system enforces project quotas.
pub(crate) fn is_enforced(dir: &Path) -> bool {
    File::open(dir).and_then(|dir| sys::is_enforced(&dir)).unwrap_or(false)
}

/// Returns the usage that the file system has counted for the project of a volume's `data`.
pub(crate) fn usage(data: &Path) -> Option<TreeSize> {
    let data = File::open(data).ok()?;
    sys::usage(&data, sys::project(&data).ok().filter(|project| *project >= FIRST_PROJECT)?).ok()
}

/// Puts a new directory into the project of a volume's `data`, if that has one. No rename crosses projects.
pub(crate) fn share_project(data: &Path, dir: &Path) -> io::Result<()> {
    // File systems without projects reject the query.
    match sys::project(&File::open(data)?) {
        Ok(project) if project >= FIRST_PROJECT => sys::set_project(&File::open(dir)?, project),
        _ => Ok(()),
    }
}

impl Volumes {
    /// Gives the volume in `volume_dir` its own project, if it needs one. The project has no limit yet: a copy may need
    /// more blocks than its source, and must see the free space of the disk.
    pub(crate) fn assign_project(&self, volume_dir: &Path, spec: &VolumeSpec) -> Result<(), VolumeError> {
        self.set_quota(volume_dir, spec, 0)
    }

    /// Limits the volume in `volume_dir` to its capacity, if its size is enforced.
    pub(crate) fn apply_quota(&self, volume_dir: &Path, spec: &VolumeSpec) -> Result<(), VolumeError> {
        self.set_quota(volume_dir, spec, spec.capacity_bytes)
    }

    fn set_quota(&self, volume_dir: &Path, spec: &VolumeSpec, bytes: u64) -> Result<(), VolumeError> {
        if !spec.enforce_size {
            return Ok(());
        }
        if !is_enforced(volume_dir) {
            return Err(VolumeError::QuotasUnsupported { path: self.dir.clone() });
        }
        let path = volume_dir.join(DATA);
        let set = || -> io::Result<()> {
            let _guard = ALLOCATION.lock();
            let data = File::open(&path)?;
            let mut project = sys::project(&data)?;
            if project < FIRST_PROJECT || project == sys::project(&File::open(volume_dir)?)? {
                project = self.free_project(&data)?;
                sys::set_project(&data, project)?;
            }
            sys::set_limit(&data, project, bytes)
        };
        set().map_err(VolumeError::io("set the quota of", &path))
    }

    /// Returns a project without files. Instances that share a file system start their search at different IDs.
    fn free_project(&self, file: &File) -> io::Result<u32> {
        let hash = fnv1a_64(self.dir.as_os_str().as_encoded_bytes().iter().copied());
        let mut project = FIRST_PROJECT + (hash >> 35) as u32;
        while sys::usage(file, project)?.files > 0 {
            project += 1;
        }
        Ok(project)
    }
}
