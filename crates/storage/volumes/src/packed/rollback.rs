//! Builds the staged volume of a rollback from the live volume's own files, which costs only their difference.
//!
//! The staged volume starts as a packed copy. The commit packs the live volume too, takes its files, patches them in
//! the staging directory, and gives them to the staged volume. Both volumes are complete at every step, so after an
//! interruption either one is simply unpacked.

use std::path::Path;
use std::{fs, io};

use super::capture::Capture;
use super::map::{Index, Map};
use super::pool::Pool;
use super::{BASE_MAP, MAP, Packed, data_name, is_packed, remove_packed};
use crate::copy::Staging;
use crate::copy::round::{Limits, Round};
use crate::files::sync;
use crate::{Backing, NoWriters, VolumeError, VolumeSpec, Volumes};

impl Volumes {
    /// Creates a staged volume on this disk from a snapshot, sharing its blocks if possible.
    pub(crate) fn stage_snapshot(&self, staged: &VolumeSpec, snapshot: &str) -> Result<(), VolumeError> {
        let (from, dir) = (self.volume_dir(snapshot)?, self.volume_dir(&staged.name)?);
        if is_packed(&dir) {
            return Ok(());
        }
        if dir.exists() || !is_packed(&from) || self.describe(snapshot)?.is_device() != staged.is_device() {
            return self.copy(staged, snapshot, &NoWriters).map(drop);
        }
        let staging = Staging::new(self, &staged.name)?;
        let share = |packed: Packed| {
            packed.map.for_each(&packed.pool, |_| Ok(()))?;
            packed.pool.link(&staging.dir)?;
            packed.map.write(&staging.dir.join(MAP))
        };
        Packed::open(&from).and_then(share).map_err(self.unpack_error(snapshot))?;
        self.finish(staged, &staging.dir, &staging.fd, &dir)
    }

    /// Does the slow part of the commit of a packed volume, while pods still run.
    pub(crate) fn prepare_exchange(&self, volume: &str, staged: &str) -> Result<(), VolumeError> {
        let dir = self.volume_dir(staged)?;
        if self.can_patch(volume, staged) {
            let prepared = self.pack_live(volume, &dir, true).and_then(|map| self.check_patch(staged, &map));
            let Err(error) = prepared else { return Ok(()) };
            tracing::warn!(%error, "the rollback of volume {volume} needs a full copy");
        }
        self.unpack(staged, self.headroom()?)
    }

    /// Gives a staged volume its plain data, which may leave `volume` packed. The caller has locked `volume`.
    pub(crate) fn unpack_staged(&self, volume: &str, staged: &str) -> Result<(), VolumeError> {
        if self.can_patch(volume, staged) {
            match self.patch(volume, staged) {
                Err(error @ VolumeError::InUse { .. }) => return Err(error),
                Err(error) => tracing::warn!(%error, "the rollback of volume {volume} needs a full copy"),
                Ok(()) => {}
            }
        }
        self.unpack(staged, if is_packed(&self.dir.join(volume)) { 0 } else { self.headroom()? })
    }

    fn can_patch(&self, volume: &str, staged: &str) -> bool {
        let storage = |spec: &VolumeSpec| {
            (spec.fs_type, spec.enforce_size, (spec.backing == Backing::Image).then_some(spec.capacity_bytes))
        };
        is_packed(&self.dir.join(staged))
            && self.read_record(volume).zip(self.read_record(staged)).is_some_and(|(live, staged)| {
                storage(&live) == storage(&staged) && self.dir.join(volume).join(data_name(&live)).exists()
            })
    }

    /// Packs a volume into the pool of the staged volume. Only a volume that is not live gets the map itself.
    fn pack_live(&self, volume: &str, staged_dir: &Path, is_live: bool) -> Result<Map, VolumeError> {
        let (dir, limits) = (self.volume_dir(volume)?, Limits::new(self.headroom()?, &NoWriters));
        let root = self.tracked_root(&self.open_data(&dir, &self.describe(volume)?)?)?;
        self.flush_device(volume)?;
        let pack = || -> io::Result<Map> {
            let pool = Pool::open(staged_dir, true)?;
            let latest =
                || self.latest_snapshot(volume, Some(pool.id)).unwrap_or(staged_dir.to_owned()).join(MAP);
            let base =
                Index::new(&pool, Map::read(&staged_dir.join(BASE_MAP)).or_else(|_| Map::read(&latest()))?)?;
            let path =
                if is_live { staged_dir.join(BASE_MAP) } else { pool.link(&dir).map(|()| dir.join(MAP))? };
            let mut capture = Capture::new(pool, base, limits);
            capture.round(&Round::new(&root, is_live))?;
            capture.finish(&path)?;
            Map::read(&path)
        };
        pack().map_err(self.unpack_error(volume))
    }

    /// Checks that the disk has space for a directory to grow from `current` to the staged volume.
    fn check_patch(&self, staged: &str, current: &Map) -> Result<(), VolumeError> {
        let wanted = Map::read(&self.dir.join(staged).join(MAP)).map_err(self.unpack_error(staged))?;
        match (self.describe(staged)?.backing, wanted.data_bytes.saturating_sub(current.data_bytes)) {
            (Backing::Directory, growth @ 1..) => self.check_space(staged, growth),
            _ => Ok(()),
        }
    }

    fn patch(&self, volume: &str, staged: &str) -> Result<(), VolumeError> {
        let (live_dir, staged_dir, spec) =
            (self.volume_dir(volume)?, self.volume_dir(staged)?, self.describe(staged)?);
        let _lock = super::lock(&staged_dir)?;
        let wanted = Packed::open(&staged_dir).map_err(self.unpack_error(staged))?;
        remove_packed(&live_dir)?;
        let current = self.pack_live(volume, &staged_dir, false)?;
        self.check_patch(staged, &current)?;
        self.close_image(volume, &live_dir)?;
        let (staging, name) = (Staging::new(self, staged)?, data_name(&spec));
        fs::rename(live_dir.join(name), staging.dir.join(name))
            .map_err(VolumeError::io("rename", &live_dir))?;
        sync(&live_dir)?;
        self.assign_project(&staging.dir, &spec)?;
        let data = self.open_data(&staging.dir, &spec)?;
        wanted.patch(&data, current, &Limits::new(0, &NoWriters)).map_err(self.unpack_error(staged))?;
        self.install(&staging, &spec, &staged_dir)
    }
}
