//! Creates a volume from data that the caller writes, such as a backup.

use std::fs::File;
use std::path::{Path, PathBuf};

use rustix::fs::statfs;

use super::contents::has_reflinks;
use super::{NoWriters, Staging};
use crate::error::VolumeError;
use crate::files::ensure_data_dir;
use crate::image::IMAGE;
use crate::persistent::Volumes;
use crate::record::{Backing, VolumeSpec};

/// ext4 and XFS.
const UNCOMPRESSED_FILE_SYSTEMS: [i128; 2] = [0xEF53, 0x5846_5342];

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
        if disk.record_in(&dir, &spec.name)?.is_some() {
            return Ok(disk.open_copy(spec)?);
        }
        disk.check_total(spec)?;
        let staging = Staging::new(&disk, &spec.name)?;
        let data = disk.create_empty(&staging.dir, spec)?;
        fill(&data)?;
        disk.finish_populated(spec, &data, &staging.dir, &staging.fd)?;
        Ok(disk.open_copy(spec)?)
    }

    /// Checks that the disk has room to populate `spec` with `bytes` of data, if all of that is sure to need space.
    /// With reflinks, it may share the blocks of a base.
    ///
    /// # Errors
    ///
    /// Fails if the disk is too full, or unavailable.
    pub fn check_room(&self, spec: &VolumeSpec, bytes: u64, has_base: bool) -> Result<(), VolumeError> {
        let disk = self.target_disk(spec)?;
        // An image is allocated at once.
        let needs_all = spec.backing == Backing::Directory
            && statfs(&disk.dir).is_ok_and(|stat| UNCOMPRESSED_FILE_SYSTEMS.contains(&stat.f_type.into()))
            && !(has_base && has_reflinks(&disk.dir))
            && !disk.has_partial(&spec.name)
            && !disk.volume_dir(&spec.name)?.exists();
        if needs_all { disk.check_space(&spec.name, bytes) } else { Ok(()) }
    }

    /// Completes a volume whose `data` has been filled. A snapshot is packed if possible, and leaves `staging` behind.
    pub(super) fn finish_populated(
        &self,
        spec: &VolumeSpec,
        data: &Path,
        staging: &Path,
        staging_fd: &File,
    ) -> Result<(), VolumeError> {
        if let Some(source) = &spec.snapshot {
            match self.can_pack().then(|| self.pack_restored(spec, data)) {
                Some(Ok(())) => return Ok(()),
                Some(Err(error)) => tracing::warn!(%error, "snapshot {} shares no blocks", spec.name),
                None => {}
            }
            self.free_unused_blocks();
            self.record_checksums(staging, &source.volume, &NoWriters)?;
        }
        self.finish(spec, staging, staging_fd, &self.volume_dir(&spec.name)?)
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
