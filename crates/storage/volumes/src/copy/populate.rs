//! Creates a volume from data that the caller writes, such as a backup.

use std::path::{Path, PathBuf};

use super::Staging;
use crate::error::VolumeError;
use crate::files::ensure_data_dir;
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
        let staging = Staging::new(&disk, &spec.name)?;
        fill(&disk.create_empty(&staging.dir, spec)?)?;
        disk.finish(spec, &staging.dir, &staging.fd, &dir)?;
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
    use crate::copy::STAGING_DIR;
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
