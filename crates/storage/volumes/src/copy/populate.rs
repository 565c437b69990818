//! Creates a volume from data that the caller writes, such as a backup.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use super::STAGING_DIR;
use crate::error::VolumeError;
use crate::files::{ensure_data_dir, ensure_dir};
use crate::image::IMAGE;
use crate::persistent::Volumes;
use crate::record::{self, Backing, VolumeSpec};

impl Volumes {
    /// Creates a volume that exists only once `fill` has succeeded and its data is durable. `fill` gets an empty
    /// directory, or the zeroed image of a block volume. An existing volume is kept. Returns the data path.
    ///
    /// # Errors
    ///
    /// Fails if `fill` does, the disk is full, or on an I/O error. The partial volume is then removed.
    pub fn populate<E: From<VolumeError>>(
        &self,
        spec: &VolumeSpec,
        fill: impl FnOnce(&Path) -> Result<(), E>,
    ) -> Result<PathBuf, E> {
        let disk = self.target_disk(spec)?;
        let dir = disk.volume_dir(&spec.name)?;
        if record::read(&dir).is_some() {
            return Ok(disk.open_copy(spec)?);
        }
        disk.check_total(spec)?;
        ensure_dir(&disk.dir.join(STAGING_DIR), 0o700)?;
        // Each attempt has its own directory, because an abandoned one may still be writing.
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let name = format!("{:.200}_{}", spec.name, now.as_nanos());
        let staging = disk.dir.join(STAGING_DIR).join(&name);
        ensure_dir(&staging, 0o700)?;
        let staging_fd = File::open(&staging).map_err(VolumeError::io("open", &staging))?;
        // The lock tells `remove_unfinished_copies` that the directory is in use.
        staging_fd.lock().map_err(VolumeError::io("lock", &staging))?;
        let create = || -> Result<(), E> {
            fill(&disk.create_empty(&staging, spec)?)?;
            Ok(disk.finish(spec, &staging, &staging_fd, &dir)?)
        };
        create().inspect_err(|_| {
            if let Err(error) = disk.remove_copy(&name) {
                tracing::warn!(%error, "cannot remove the partial volume {} yet", spec.name);
            }
        })?;
        Ok(disk.open_copy(spec)?)
    }

    /// Creates empty storage in `dir` and returns its data path. A quota applies from the first [`Volumes::path`].
    pub(crate) fn create_empty(&self, dir: &Path, spec: &VolumeSpec) -> Result<PathBuf, VolumeError> {
        if spec.backing == Backing::Directory {
            let data = ensure_data_dir(dir)?;
            self.assign_project(dir, spec)?;
            return Ok(data);
        }
        self.create_image(dir, spec)?;
        if spec.is_device() { Ok(dir.join(IMAGE)) } else { self.open_image(dir, spec) }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::files::entries;
    use crate::persistent::tests::{open, spec};

    #[test]
    fn volume_exists_only_when_it_is_complete() {
        let (_dir, volumes) = open();
        let populate = |content: &str, result: Result<(), VolumeError>| {
            volumes.populate(&spec("pvc-1"), |data| {
                fs::write(data.join("row"), content).unwrap();
                volumes.remove_unfinished_copies().unwrap();
                assert_eq!(volumes.list().unwrap(), []);
                result
            })
        };
        populate("partial", Err(VolumeError::Cancelled)).unwrap_err();
        assert!(entries(&volumes.dir.join(STAGING_DIR)).unwrap().is_empty());
        let data = populate("complete", Ok(())).unwrap();
        assert_eq!(populate("again", Ok(())).unwrap(), data);
        assert_eq!(fs::read_to_string(data.join("row")).unwrap(), "complete");
    }
}
