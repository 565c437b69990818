//! Chooses the format of a copy, and runs its rounds.

use std::cell::Cell;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use fs_tree::{Listing, MIN_TRACKED_BYTES, Root};
use rustix::fs::{FallocateFlags, fallocate, ioctl_ficlone, syncfs};
use storage_plan::passes::{self, Pass};

use super::contents::{FileCopier, has_reflinks};
use super::copy_error;
use super::round::{Limits, Round, RoundResult, TRACKING_LOST};
use super::tree::TreeCopy;
use super::writers::{FreezeGuard, Writers};
use crate::files::{ensure_dir, sync_file_system};
use crate::image::{IMAGE, MOUNT};
use crate::integrity::PlainSnapshot;
use crate::loop_device::LoopDevice;
use crate::mount_options::MountOptions;
use crate::packed::{MAP, is_packed};
use crate::persistent::DATA;
use crate::{Backing, Capture, FsType, VolumeError, VolumeSpec, Volumes, mounts, usage};

/// The directory for a point-in-time reflink of the image while its contents are copied.
const FROZEN_DIR: &str = "still";
/// After a round with this many changed bytes, a plain copy is synced.
const SYNCED_ROUND_BYTES: u64 = 4 << 20;
/// If the tracker loses more than this during a freeze, the files are read after a thaw.
const MAX_LOST_BYTES: u64 = 32 << 20;
/// The number of freezes that may end that way.
const MAX_ABORTED_FREEZES: usize = 2;

/// Runs a round.
type RunRound<'f> = &'f mut dyn FnMut(&Round<'_>) -> io::Result<RoundResult>;

/// Returns whether a tree has large files that its tracker does not follow.
pub(crate) fn is_untracked(root: &Root, listing: &Listing) -> bool {
    let largest = listing.files().max_by_key(|file| file.entry.version.size);
    largest.filter(|file| file.entry.version.size >= MIN_TRACKED_BYTES).is_some_and(|listed| {
        root.open_file(listed)
            .is_ok_and(|file| root.tracker().changes(&file, listed.entry.key, None, true).mark.is_none())
    })
}

/// A copy in progress.
pub(super) struct CopyJob<'a> {
    pub(super) volumes: &'a Volumes,
    pub(super) spec: &'a VolumeSpec,
    pub(super) staging: &'a Path,
    pub(super) source_name: &'a str,
    pub(super) source: &'a Path,
    pub(super) source_spec: &'a VolumeSpec,
    pub(super) writers: &'a dyn Writers,
    /// The bytes that stay free, if a schedule requested the copy.
    pub(super) schedule_reserve: Option<u64>,
    /// The point in time that the copy captures.
    pub(super) taken_at: Cell<SystemTime>,
    /// The number of the last freeze.
    pub(super) capture: Cell<Option<Capture>>,
}

impl CopyJob<'_> {
    /// Returns the record to store for the copy.
    pub(super) fn final_spec(&self) -> Result<VolumeSpec, VolumeError> {
        // A packed source needs no freeze.
        let capture = self.capture.take().map_or_else(|| self.volumes.begin_capture(self.source_name), Ok)?;
        let mut spec = VolumeSpec { position: capture.record(), ..self.spec.clone() };
        if let Some(snapshot) = &mut spec.snapshot {
            let since = self.taken_at.get().duration_since(UNIX_EPOCH).unwrap_or_default();
            snapshot.taken_at = i64::try_from(since.as_nanos()).unwrap_or(i64::MAX);
        }
        Ok(spec)
    }

    fn freeze(&self) -> Result<FreezeGuard<'_>, VolumeError> {
        let guard = FreezeGuard::new(self.writers)?;
        self.taken_at.set(SystemTime::now());
        self.capture.set(Some(self.volumes.begin_capture(self.source_name)?));
        Ok(guard)
    }

    pub(super) fn run(&self) -> Result<(), VolumeError> {
        if is_packed(self.source) {
            let to = self.create_target()?;
            let limits = self.limits()?;
            let unpacked =
                self.volumes.open_packed(self.source).and_then(|packed| packed.unpack(&to, &limits));
            return unpacked.map_err(copy_error(self.source, self.writers));
        }
        if self.source_spec.snapshot.is_some() {
            let snapshot = PlainSnapshot::open(self.source, self.volumes.repair(self.source));
            let verified = snapshot.and_then(|snapshot| snapshot.verify(self.writers));
            verified.map_err(copy_error(self.source, self.writers))?;
        }
        let identity = || {
            let dir = self.source.metadata().ok()?;
            (!is_packed(self.source)).then(|| dir.ino())
        };
        let before = identity();
        let data = self.volumes.open_data(self.source, self.source_spec)?;
        let open = |path: &Path| Root::open(path).map_err(VolumeError::io("copy", path));
        let root =
            if self.source_spec.snapshot.is_some() { open(&data) } else { self.volumes.tracked_root(&data) }?;
        let is_image = self.source_spec.backing == Backing::Image;
        let is_tracked = || root.scan(true).is_ok_and(|listing| !is_untracked(&root, &listing));
        match if is_image && has_reflinks(self.staging) && !is_tracked() {
            self.reflink_image()?
        } else {
            None
        } {
            Some(frozen) if self.spec.is_device() => self.copy(&open(&frozen)?, true)?,
            Some(frozen) => {
                self.copy(&open(&self.mount_frozen(&frozen)?)?, true)?;
                mounts::unmount_all(&self.staging.join(FROZEN_DIR))?;
            }
            None => self.copy(&root, false)?,
        }
        // A rollback changes the files without being one of their writers.
        if identity() != before {
            return Err(VolumeError::io("copy", &data)(fs_tree::Error::Replaced(self.source.to_owned())));
        }
        match fs::remove_dir_all(self.staging.join(FROZEN_DIR)) {
            Ok(()) => {
                self.unshare_source();
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(VolumeError::io("remove", &self.staging.join(FROZEN_DIR))(error)),
        }
    }

    /// Makes XFS detect that the image no longer shares blocks. Until then, direct writes to it are not possible.
    fn unshare_source(&self) {
        let image = OpenOptions::new().read(true).write(true).open(self.source.join(IMAGE));
        if let Ok(image) = image
            && let Ok(length) = image.metadata().map(|metadata| metadata.len())
        {
            // Other file systems do not need this and reject it.
            let _ = fallocate(&image, FallocateFlags::UNSHARE_RANGE, 0, length);
        }
    }

    /// Creates a point-in-time reflink of the source image, if it has writers, reflinks are supported, and there is
    /// space for blocks overwritten in the meantime.
    fn reflink_image(&self) -> Result<Option<PathBuf>, VolumeError> {
        let image = self.source.join(IMAGE);
        let used = match self.source_spec.fs_type {
            Some(_) => usage::file_system_bytes(&self.source.join(MOUNT)).unwrap_or(0),
            None => self.source_spec.capacity_bytes,
        };
        // Twice the used size: once for the copy, and once for overwritten blocks.
        if !self.writers.exist() || !self.volumes.has_space(used.saturating_mul(2))? {
            return Ok(None);
        }
        let dir = self.staging.join(FROZEN_DIR);
        ensure_dir(&dir, 0o700)?;
        let path = dir.join(IMAGE);
        let open = |options: &mut OpenOptions, path: &Path| {
            options.read(true).mode(0o600).open(path).map_err(VolumeError::io("open", path))
        };
        let from = open(&mut OpenOptions::new(), &image)?;
        let to = open(OpenOptions::new().write(true).create(true), &path)?;
        // Clone once beforehand, which flushes most data and shortens the freeze.
        if ioctl_ficlone(&to, &from).is_err() {
            return Ok(None);
        }
        let guard = self.freeze()?;
        self.flush()?;
        ioctl_ficlone(&to, &from).map_err(VolumeError::io("copy", &image))?;
        guard.finish()?;
        Ok(Some(path))
    }

    /// Flushes writes from the image's device or file system to the image file.
    fn flush(&self) -> Result<(), VolumeError> {
        if self.source_spec.fs_type.is_some() {
            return sync_file_system(&self.source.join(MOUNT));
        }
        self.volumes.flush_device(self.source_name)
    }

    /// Mounts the point-in-time image read-only and returns its data path.
    fn mount_frozen(&self, image: &Path) -> Result<PathBuf, VolumeError> {
        let mount = self.staging.join(FROZEN_DIR).join(MOUNT);
        ensure_dir(&mount, 0o700)?;
        let fs_type = self.source_spec.fs_type.unwrap_or_default();
        // The journal is replayed even for a read-only mount. XFS rejects a duplicate of a mounted UUID.
        let flags = if fs_type == FsType::Xfs { "ro,nouuid" } else { "ro" };
        let _guard = self.volumes.attach_lock.lock();
        let device =
            LoopDevice::attach(image, true).map_err(VolumeError::io("attach a loop device to", image))?;
        let options = MountOptions::parse(&[flags.to_owned()]);
        mounts::mount_device(&device.path, &mount, fs_type.name(), &options).map_err(|errno| {
            VolumeError::Mount {
                name: self.source_name.to_owned(),
                fs_type: fs_type.name(),
                options: flags.to_owned(),
                error: errno.into(),
            }
        })?;
        Ok(mount.join(DATA))
    }

    fn limits(&self) -> Result<Limits<'_>, VolumeError> {
        // An image may be filled completely.
        let headroom = if self.is_allocated() { 0 } else { self.volumes.headroom()? };
        Ok(Limits::new(self.schedule_reserve.unwrap_or(headroom), self.writers))
    }

    fn is_allocated(&self) -> bool {
        self.spec.backing == Backing::Image && self.spec.snapshot.is_none()
    }

    /// Creates the empty directory or image of a plain copy.
    fn create_target(&self) -> Result<PathBuf, VolumeError> {
        if !self.spec.is_device() || self.is_allocated() {
            return self.volumes.create_empty(self.staging, self.spec);
        }
        // A snapshot is never written to, so it can be sparse.
        let to = self.staging.join(IMAGE);
        let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&to);
        let size = self.spec.capacity_bytes.next_multiple_of(4096);
        created.and_then(|file| file.set_len(size)).map_err(VolumeError::io("create", &to))?;
        Ok(to)
    }

    /// Skips a scheduled snapshot that has no space. If it `is_whole`, it needs the size of its volume: at once, or as
    /// the pods overwrite the blocks that its reflinks keep.
    fn check_schedule(&self, root: &Root, is_whole: bool) -> Result<(), VolumeError> {
        let Some(mut needed) = self.schedule_reserve else { return Ok(()) };
        if is_whole && root.is_dir() {
            let listing = root.scan(true).map_err(VolumeError::io("copy", self.source))?;
            needed += listing.items().map(|item| item.data_bytes()).sum::<u64>();
        }
        if self.volumes.space()?.available < needed { Err(VolumeError::CopyFull) } else { Ok(()) }
    }

    /// Copies a directory or an image. If `is_frozen` is set, it does not change.
    fn copy(&self, root: &Root, is_frozen: bool) -> Result<(), VolumeError> {
        let error = copy_error(self.source, self.writers);
        let limits = self.limits()?;
        let is_cloned = self.source_spec.backing == Backing::Directory && has_reflinks(self.staging);
        if self.spec.snapshot.is_some() && !is_cloned && self.volumes.can_pack() {
            let base = self.volumes.latest_snapshot(self.source_name, None);
            let mut capture =
                self.volumes.start_capture(base.as_deref(), self.staging, limits).map_err(&error)?;
            self.check_schedule(root, capture.is_first())?;
            // Only a live round settles files for the next snapshot, and scrubs.
            if !is_frozen && !self.writers.exist() {
                self.run_round(&Round::new(root, true), &mut |round| capture.round(round)).map_err(&error)?;
            }
            self.run_rounds(root, is_frozen, &mut |round| capture.round(round))?;
            capture.finish(&self.staging.join(MAP)).map_err(VolumeError::io("sync", self.staging))?;
            return base.map_or(Ok(()), |base| self.hold_if_different(&base));
        }
        self.check_schedule(root, true)?;
        let to = self.create_target()?;
        let is_device = self.spec.is_device();
        let target = File::open(&to).map_err(VolumeError::io("open", &to))?;
        let mut copy =
            TreeCopy::new(&to, FileCopier::new(!is_device, is_device && self.is_allocated(), limits));
        self.run_rounds(root, is_frozen, &mut |round| {
            let result = copy.round(round)?;
            // Otherwise a flush of the volume during the freeze could wait for these writes.
            if round.is_live && result.changed_bytes >= SYNCED_ROUND_BYTES {
                syncfs(&target)?;
            }
            Ok(result)
        })?;
        match (&copy.proven, self.schedule_reserve) {
            (Some(listing), Some(_)) => {
                crate::unchanged::record_listing(self.staging, listing).map_err(error)
            }
            _ => Ok(()),
        }
    }

    /// Keeps the last snapshot from before an unexplained difference, because the volume may be the damaged one.
    fn hold_if_different(&self, base: &Path) -> Result<(), VolumeError> {
        let missed = self.volumes.findings().missed_write(self.source_name);
        let taken_at = crate::record::peek(base).map(|spec| spec.version().time);
        match missed {
            Some(missed) if taken_at.is_none_or(|time| time < missed.time) => crate::trash::hold(base),
            _ => Ok(()),
        }
    }

    fn run_round(&self, round: &Round<'_>, run: RunRound<'_>) -> io::Result<RoundResult> {
        self.volumes.flush_device(self.source_name).map_err(io::Error::other)?;
        run(round)
    }

    /// Runs live rounds until little remains, or until they no longer converge.
    fn catch_up(&self, root: &Root, run: RunRound<'_>) -> Result<(), VolumeError> {
        let mut passes = Vec::new();
        while passes::SNAPSHOT.needs_another(&passes) {
            let started = Instant::now();
            let result = self
                .run_round(&Round::new(root, true), run)
                .map_err(copy_error(self.source, self.writers))?;
            if !result.must_repeat {
                passes.push(Pass { bytes: result.changed_bytes, duration: started.elapsed() });
            }
        }
        Ok(())
    }

    /// Runs live rounds, then a final round with the writers frozen. Freezes even without writers, because one may
    /// start.
    fn run_rounds(&self, root: &Root, is_frozen: bool, run: RunRound<'_>) -> Result<(), VolumeError> {
        let error = copy_error(self.source, self.writers);
        let mut aborted = 0;
        if is_frozen {
            return run(&Round::new(root, false)).map(drop).map_err(error);
        }
        loop {
            if self.writers.exist() {
                self.catch_up(root, run)?;
            }
            // Copy the changes that accumulated during the wait, or an idle volume, before the group's pods are frozen.
            let is_in_group = self.writers.wait_for_group();
            if is_in_group {
                self.catch_up(root, run)?;
            }
            let guard = self.freeze()?;
            self.volumes.flush_device(self.source_name)?;
            if let Some(snapshot) = root.tracker().snapshot().map_err(&error)? {
                guard.finish()?;
                return self.run_rounds(&snapshot, true, run);
            }
            let round = Round::new(root, false);
            if aborted < MAX_ABORTED_FREEZES {
                round.max_lost_bytes.set(MAX_LOST_BYTES);
            }
            match run(&round) {
                Ok(_) => return guard.finish(),
                Err(other) if other.kind() != TRACKING_LOST || aborted == MAX_ABORTED_FREEZES => {
                    return Err(error(other));
                }
                Err(_) if is_in_group => {
                    guard.abandon();
                    return Err(VolumeError::Cancelled);
                }
                Err(_) => aborted += 1,
            }
        }
    }

    /// Converts an out-of-space error to one that the user can act on.
    pub(super) fn explain_error(&self, error: VolumeError) -> VolumeError {
        let VolumeError::CopyFull = error else { return error };
        match self.schedule_reserve {
            Some(reserve) => VolumeError::SnapshotSkipped {
                claim: self.spec.claim.clone(),
                reserve,
                path: self.volumes.dir.clone(),
            },
            None if self.is_allocated() => {
                VolumeError::DoesNotFit { name: self.spec.name.clone(), from: self.source_name.to_owned() }
            }
            None => self.volumes.no_space_for_copy(self.source_name),
        }
    }
}
