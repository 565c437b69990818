//! Gives a volume the content of a packed copy. Both ways verify that copy while the pods still run.
//!
//! If most of the data differs, the copy is unpacked beside the volume, and the commit only exchanges the two.
//! Otherwise the volume is *patched*. It is first packed too, by comparing its content with the pool, which stores only
//! the difference. That packed copy is the undo journal. The commit then:
//!
//! 1. adds the last changes to it, and makes it the volume's map;
//! 2. moves the volume's files to `.patching`, and writes and verifies the blocks that differ;
//! 3. exchanges the two packed copies, which is the commit point;
//! 4. moves the files back.
//!
//! After a failure or a crash, unpacking the volume compares the files in `.patching` with whichever map it then has.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use fs_tree::{Listing, Root};

use super::capture::Capture;
use super::map::{Index, Map};
use super::method::{self, Method, Sizes};
use super::pool::Pool;
use super::{BASE_MAP, MAP, ORIGIN, Packed, data_name, is_packed, kept, remove_packed};
use crate::copy::round::{Limits, Round};
use crate::copy::{Staging, is_untracked};
use crate::files::{ensure_dir, entries, sync};
use crate::image::MOUNT;
use crate::persistent::{has_content, has_plain_content};
use crate::{Backing, FsStats, NoWriters, VolumeError, VolumeSpec, Volumes, Writers};

/// The directory with the files of the volumes that are being patched.
const PATCHING_DIR: &str = ".patching";

/// Returns the size of a tree's files in whole blocks, without their holes.
fn data_bytes(listing: &Listing) -> u64 {
    listing.items().map(|item| item.data_bytes().next_multiple_of(super::runs::BLOCK)).sum()
}

/// A volume whose files have been patched, and wait in `.patching` for the exchange.
pub(crate) struct Patched {
    _staged_lock: File,
}

impl Volumes {
    /// Creates a staged volume on this disk from a snapshot, sharing its blocks if possible.
    pub(crate) fn stage_snapshot(
        &self,
        staged: &VolumeSpec,
        snapshot: &str,
        requester: &dyn Writers,
    ) -> Result<(), VolumeError> {
        let from = self.volume_dir(snapshot)?;
        let dir = self.volume_dir(&staged.name)?;
        if is_packed(&dir) {
            return Ok(());
        }
        if dir.exists() || !is_packed(&from) || self.describe(snapshot)?.is_device() != staged.is_device() {
            return self.copy(staged, snapshot, requester).map(drop);
        }
        let staging = Staging::new(self, &staged.name)?;
        let share = || {
            let packed = self.open_packed(&from)?;
            packed.pool.link(&staging.dir)?;
            fs::write(staging.dir.join(ORIGIN), snapshot)?;
            packed.map.write(&staging.dir.join(MAP))
        };
        share().map_err(self.unpack_error(snapshot))?;
        self.finish(staged, &staging.dir, &staging.fd, &dir)
    }

    /// Verifies a packed staged volume, and does the slow part of its commit. It does not change `volume`. If that
    /// `is_disposable`, fewer writes count for more than a short downtime.
    pub(crate) fn prepare_exchange(
        &self,
        volume: &str,
        staged: &str,
        is_disposable: bool,
        requester: &dyn Writers,
    ) -> Result<(), VolumeError> {
        let dir = self.volume_dir(staged)?;
        if !is_packed(&dir) {
            return Ok(());
        }
        // A commit relies on this map only if the last verification has passed.
        if fs::remove_file(dir.join(BASE_MAP)).is_ok() {
            sync(&dir)?;
        }
        let spec = self.describe(staged)?;
        let wanted = self.open_packed(&dir).map_err(self.unpack_error(staged))?;
        let copy_space = wanted.copy_space(&spec);
        let headroom = self.headroom()?;
        let available = self.space()?.available.saturating_sub(headroom);
        let prepare = || {
            let method = if !self.can_patch(volume, staged) {
                method::smaller(available, copy_space, None)
            } else if method::leaves_space(available, copy_space) {
                self.cheaper_method(volume, &dir, &wanted, is_disposable)?
            } else {
                let patch_space = self.estimate_patch(volume, &dir, &wanted.map, requester)?;
                method::smaller(available, copy_space, Some(patch_space))
            };
            if let Method::Patch(journal_bytes) = method {
                self.prepare_patch(
                    volume,
                    staged,
                    &wanted,
                    &Limits::new(headroom, requester).at_most(journal_bytes),
                )?;
            }
            Ok(method)
        };
        match prepare() {
            Ok(Method::Patch(_)) => Ok(()),
            Ok(Method::Unpack) => self.unpack_for(staged, headroom, requester),
            Ok(Method::Neither(missing)) => {
                Err(VolumeError::NoSpaceForRollback { missing, path: self.dir.clone() })
            }
            // A copy does not depend on the volume, which may also be too damaged to read.
            Err(error) if copy_space <= available && requester.is_copy_wanted() => {
                tracing::info!(%error, "volume {volume} is replaced with a copy instead of being patched");
                self.unpack_for(staged, headroom, requester)
            }
            Err(error) => Err(error),
        }
    }

    /// Compares all content of a volume with the pool, stores the difference, and verifies the other wanted blocks.
    fn prepare_patch(
        &self,
        volume: &str,
        staged: &str,
        wanted: &Packed,
        limits: &Limits<'_>,
    ) -> Result<(), VolumeError> {
        let dir = self.volume_dir(staged)?;
        let root = self.open_live(volume)?;
        let pack = || {
            let mut capture = self.start_undo(volume, &dir, limits.clone())?.comparing_all();
            capture.round(&Round::new(&root, true))?;
            capture.finish_verified()
        };
        let current = pack().map_err(self.unpack_error(volume))?;
        self.check_growth(volume, staged, wanted.map.data_bytes.saturating_sub(current.data_bytes))?;
        wanted.verify(&current, limits).map_err(self.unpack_error(staged))?;
        current.write(&dir.join(BASE_MAP)).map_err(self.unpack_error(staged))
    }

    /// Checks that an image has room for the data of another volume, before the pods are stopped for it.
    fn check_growth(&self, volume: &str, staged: &str, bytes: u64) -> Result<(), VolumeError> {
        let image = FsStats::for_mount(&self.volume_dir(volume)?.join(MOUNT));
        if image.is_some_and(|image| image.capacity.saturating_sub(image.used) < bytes) {
            return Err(VolumeError::DoesNotFit { name: volume.to_owned(), from: staged.to_owned() });
        }
        Ok(())
    }

    /// Gives a staged volume its plain data, or else patches the files of `volume`, which the caller has locked.
    pub(crate) fn unpack_or_patch(
        &self,
        volume: &str,
        staged: &str,
        kept_paths: &[String],
    ) -> Result<Option<Patched>, VolumeError> {
        if self.is_being_patched(volume)? {
            self.unpack_locked(volume, 0, &NoWriters)?;
        }
        let is_prepared = || {
            let base = Map::read(&self.dir.join(staged).join(BASE_MAP));
            self.can_patch(volume, staged) && base.is_ok_and(|base| base.has_checksums)
        };
        if !is_prepared() {
            self.prepare_exchange(volume, staged, false, &NoWriters)?;
        }
        if !is_prepared() {
            return self.unpack(staged, self.headroom()?).map(|()| None);
        }
        let patched = Patched { _staged_lock: super::lock(&self.volume_dir(staged)?)? };
        let Err(error) = self.patch(volume, staged, kept_paths) else { return Ok(Some(patched)) };
        self.unpack_locked(volume, 0, &NoWriters)?;
        // The same error could end every further attempt, while the pods are down.
        tracing::warn!(%error, "volume {volume} cannot be patched, and is replaced with a copy if that fits");
        self.unpack_locked(staged, self.headroom()?, &NoWriters).map(|()| None).or(Err(error))
    }

    /// Returns the patched files to a volume that has been exchanged.
    pub(crate) fn finish_patch(&self, volume: &str, _patched: &Patched) -> Result<(), VolumeError> {
        let dir = self.volume_dir(volume)?;
        let spec = self.describe(volume)?;
        self.install(&self.patching_dir(volume), &spec, &dir)?;
        self.remove_patching_dir(volume)
    }

    pub(super) fn patching_dir(&self, volume: &str) -> PathBuf {
        self.dir.join(PATCHING_DIR).join(volume)
    }

    pub(super) fn is_being_patched(&self, volume: &str) -> Result<bool, VolumeError> {
        let dir = self.dir.join(volume);
        Ok(has_content(&dir)? && !has_plain_content(&dir)? && has_plain_content(&self.patching_dir(volume))?)
    }

    pub(super) fn remove_patching_dir(&self, volume: &str) -> Result<(), VolumeError> {
        let dir = self.patching_dir(volume);
        self.close_image(volume, &dir)?;
        crate::tear_down(&dir)
    }

    /// Removes the patched files of volumes that have been deleted or replaced since, and so have a complete copy.
    pub(crate) fn remove_abandoned_patches(&self) {
        for volume in entries(&self.dir.join(PATCHING_DIR)).unwrap_or_default() {
            let dir = File::open(self.dir.join(&volume));
            let is_in_use = dir.as_ref().is_ok_and(|dir| dir.try_lock().is_err());
            if !is_in_use
                && self.is_being_patched(&volume).is_ok_and(|is_patched| !is_patched)
                && let Err(error) = self.remove_patching_dir(&volume)
            {
                tracing::warn!(%error, "cannot remove the former files of volume {volume}");
            }
        }
    }

    fn can_patch(&self, volume: &str, staged: &str) -> bool {
        is_packed(&self.dir.join(staged))
            && self.describe(staged).is_ok_and(|staged| self.has_storage_of(volume, &staged))
    }

    /// Returns whether a volume has plain data on this disk, in the kind of storage that `staged` needs.
    pub(super) fn has_storage_of(&self, volume: &str, staged: &VolumeSpec) -> bool {
        self.describe(volume).is_ok_and(|live| {
            live.has_same_storage(staged) && self.dir.join(volume).join(data_name(&live)).exists()
        })
    }

    fn open_live(&self, volume: &str) -> Result<Root, VolumeError> {
        self.flush_device(volume)?;
        self.tracked_root(&self.open_data(&self.volume_dir(volume)?, &self.describe(volume)?)?)
    }

    /// Starts to pack a volume into the pool of the staged volume.
    fn start_undo<'a>(&self, volume: &str, staged_dir: &Path, limits: Limits<'a>) -> io::Result<Capture<'a>> {
        let pool = Pool::open_to_write(staged_dir)?;
        let latest = self.latest_snapshot(volume, Some(pool.id));
        let read = |dir: &Path, name| Ok((dir.to_owned(), Index::new(&pool, Map::read(&dir.join(name))?)?));
        let (dir, base) = read(staged_dir, BASE_MAP)
            .or_else(|error: io::Error| read(&latest.ok_or(error)?, MAP))
            .or_else(|_| read(staged_dir, MAP))?;
        Ok(Capture::new(pool, base, self.repair(&dir), limits))
    }

    /// Chooses the method if the disk has the space for either.
    fn cheaper_method(
        &self,
        volume: &str,
        staged_dir: &Path,
        wanted: &Packed,
        is_disposable: bool,
    ) -> Result<Method, VolumeError> {
        let root = self.open_live(volume)?;
        let choose = || {
            let listing = root.scan(true)?;
            // The commit would read the large files again, while the pods are down.
            if !is_disposable && is_untracked(&root, &listing) {
                return Ok(Method::Unpack);
            }
            let latest = self.latest_snapshot(volume, Some(wanted.pool.id));
            let latest = Map::read(&latest.as_deref().unwrap_or(staged_dir).join(MAP))?;
            let older = wanted.map.blocks_missing_from(&latest, &wanted.pool)?.bytes();
            // The image of a block volume is allocated, whatever it contains.
            let volume = if root.is_dir() { data_bytes(&listing) } else { latest.data_bytes };
            Ok(method::cheaper(Sizes { copy: wanted.map.data_bytes, volume, older }))
        };
        choose().map_err(self.unpack_error(volume))
    }

    /// Returns the space for the undo journal, and for the growth of a directory.
    fn estimate_patch(
        &self,
        volume: &str,
        staged_dir: &Path,
        wanted: &Map,
        requester: &dyn Writers,
    ) -> Result<u64, VolumeError> {
        let root = self.open_live(volume)?;
        let is_directory = self.describe(volume)?.backing == Backing::Directory;
        let estimate = || {
            let listing = root.scan(true)?;
            let growth =
                if is_directory { wanted.data_bytes.saturating_sub(data_bytes(&listing)) } else { 0 };
            let capture = self.start_undo(volume, staged_dir, Limits::new(0, requester))?;
            Ok(capture.estimate(&Round::new(&root, true), &listing)? + growth)
        };
        estimate().map_err(self.unpack_error(volume))
    }

    fn patch(&self, volume: &str, staged: &str, kept_paths: &[String]) -> Result<(), VolumeError> {
        let live_dir = self.volume_dir(volume)?;
        let staged_dir = self.volume_dir(staged)?;
        let spec = self.describe(staged)?;
        let mut wanted = self.open_packed(&staged_dir).map_err(self.unpack_error(staged))?;
        remove_packed(&live_dir)?;
        self.remove_patching_dir(volume)?;
        let root = self.open_live(volume)?;
        let limits = Limits::new(self.headroom()?, &NoWriters);
        let pack = || {
            let mut capture = self.start_undo(volume, &staged_dir, limits)?;
            Pool::open_to_write(&staged_dir)?.link(&live_dir)?;
            capture.round(&Round::new(&root, false))?;
            let current = capture.finish_verified()?;
            current.write(&live_dir.join(MAP)).map(|()| current)
        };
        let current = pack().map_err(self.unpack_error(volume))?;
        drop(root);
        if !kept_paths.is_empty() {
            wanted.map = kept::merge(&staged_dir, &wanted.map, &current, kept_paths)
                .map_err(self.unpack_error(staged))?;
        }
        if spec.backing == Backing::Directory && wanted.map.data_bytes > current.data_bytes {
            self.check_space(volume, wanted.map.data_bytes - current.data_bytes)?;
        }
        self.close_image(volume, &live_dir)?;
        let dir = self.patching_dir(volume);
        for created in [&self.dir.join(PATCHING_DIR), &dir] {
            ensure_dir(created, 0o700)?;
            sync(created.parent().unwrap_or(created))?;
        }
        // Writeback errors are reliably reported only to descriptors that were already open.
        let dir_fd = File::open(&dir).map_err(VolumeError::io("open", &dir))?;
        let name = data_name(&spec);
        fs::rename(live_dir.join(name), dir.join(name)).map_err(VolumeError::io("rename", &live_dir))?;
        sync(&dir)?;
        sync(&live_dir)?;
        self.assign_project(&dir, &spec)?;
        let data = self.open_data(&dir, &spec)?;
        let error = self.unpack_error(staged);
        wanted.patch(&data, current.clone(), &Limits::new(0, &NoWriters)).map_err(&error)?;
        self.sync_unpacked(&dir, &dir_fd)?;
        wanted.verify_written(&data, current).map_err(error)
    }
}
