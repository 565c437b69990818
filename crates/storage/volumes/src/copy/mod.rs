//! Creates a volume from the contents of another: a snapshot, a restored snapshot or a clone. All three use this copy.
//!
//! The copy is crash-consistent: the writers are frozen for its final phase ([`Writers`]). The file system itself is
//! not frozen, because directory volumes share it with stead. With reflinks (XFS, btrfs) the freeze lasts milliseconds.
//! Otherwise most data is copied beforehand, and only the later changes during the freeze.
//!
//! A file system snapshot is always a directory, whatever backs its source, so any volume can be created from it. An
//! image shares its blocks only while its contents are copied, because its space is guaranteed and overwriting shared
//! blocks needs new ones.
//!
//! Copies are staged in `.copying`, and moved once they are complete and synced. Anything there while no copy runs was
//! interrupted, and is removed.

mod contents;
mod populate;
mod tree;

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::PoisonError;
use std::time::{SystemTime, UNIX_EPOCH};

use fs_tree::OpenFile;
use rustix::fs::{CWD, FallocateFlags, RenameFlags, fallocate, ioctl_ficlone, renameat_with, syncfs};

use crate::error::VolumeError;
use crate::files::{ensure_dir, entries, sync, sync_file_system};
use crate::image::{IMAGE, MOUNT};
use crate::loop_device::LoopDevice;
use crate::mount_options::MountOptions;
use crate::mounts;
use crate::persistent::{DATA, Volumes};
use crate::record::{self, Backing, FsType, VolumeSpec};
use crate::usage;
use contents::FileCopier;
use tree::TreeCopy;

/// The staging directory. It cannot collide with a volume, whose name begins with a letter or digit.
const STAGING_DIR: &str = ".copying";
/// The directory for a point-in-time reflink of the image while its contents are copied.
const FROZEN_DIR: &str = "still";
/// The maximum number of incremental rounds before the writers are frozen for the final one.
const MAX_LIVE_ROUNDS: usize = 4;
/// If a round copies fewer bytes than this, the final round follows.
const FINAL_ROUND_BYTES: u64 = 32 << 20;

/// The processes that write to a volume while it is copied.
pub trait Writers {
    /// Returns whether there are any writers. Without them the volume does not change.
    fn exist(&self) -> bool;
    /// Waits until the copies that share the freeze have finished their live rounds. Returns false if there are none.
    fn wait_for_group(&self) -> bool {
        false
    }
    /// Freezes the writers. The volume does not change after this returns.
    ///
    /// # Errors
    ///
    /// Returns a message if they cannot be frozen.
    fn freeze(&self) -> Result<(), String>;
    /// Thaws the writers. Always called after `freeze`, even if that or the copy failed.
    ///
    /// # Errors
    ///
    /// Returns a message if they did not stay frozen throughout, which invalidates the copy.
    fn thaw(&self) -> Result<(), String>;
    /// Returns whether the copy is still needed. Polled repeatedly.
    fn is_copy_wanted(&self) -> bool {
        true
    }
}

/// The writers of a volume that no container uses.
pub struct NoWriters;

impl Writers for NoWriters {
    fn exist(&self) -> bool {
        false
    }

    fn freeze(&self) -> Result<(), String> {
        Ok(())
    }

    fn thaw(&self) -> Result<(), String> {
        Ok(())
    }
}

/// Keeps the writers frozen until it is finished or dropped.
struct FreezeGuard<'w>(Option<&'w dyn Writers>);

impl<'w> FreezeGuard<'w> {
    fn new(writers: &'w dyn Writers) -> Result<Self, VolumeError> {
        // Create the guard first: a failed freeze may have frozen some writers.
        let guard = Self(Some(writers));
        writers.freeze().map_err(|reason| match writers.is_copy_wanted() {
            true => VolumeError::FreezeFailed { reason },
            false => VolumeError::Cancelled,
        })?;
        Ok(guard)
    }

    fn finish(mut self) -> Result<(), VolumeError> {
        let thawed = self.0.take().map_or(Ok(()), Writers::thaw);
        thawed.map_err(|reason| VolumeError::FreezeFailed { reason })
    }
}

impl Drop for FreezeGuard<'_> {
    fn drop(&mut self) {
        // The copy's own error is already being reported.
        let _ = self.0.take().map(Writers::thaw);
    }
}

impl Volumes {
    /// Creates a volume or snapshot from the volume or snapshot `source_name`, and returns its data path once it is
    /// durable. An existing target is complete, and is kept unchanged.
    ///
    /// # Errors
    ///
    /// Fails if `source_name` is missing or too large, the disk is full, the writers cannot be frozen, or on an I/O
    /// error. The partial copy is then removed.
    pub fn copy(
        &self,
        spec: &VolumeSpec,
        source_name: &str,
        writers: &dyn Writers,
    ) -> Result<PathBuf, VolumeError> {
        let disk = self.target_disk(spec)?;
        let dir = disk.volume_dir(&spec.name)?;
        if record::read(&dir).is_some() {
            return disk.open_copy(spec);
        }
        let source = disk.find_dir(source_name)?;
        let Some(source_spec) = record::read(&source) else {
            return Err(VolumeError::Missing { name: source_name.to_owned(), path: source });
        };
        if source_spec.is_device() != spec.is_device() {
            return Err(VolumeError::VolumeModeMismatch {
                name: spec.name.clone(),
                from: source_name.to_owned(),
            });
        }
        disk.check_total(spec)?;
        let staging_root = disk.dir.join(STAGING_DIR);
        ensure_dir(&staging_root, 0o700)?;
        disk.remove_copy(&spec.name)?;
        let staging = staging_root.join(&spec.name);
        ensure_dir(&staging, 0o700)?;
        // Open the directory now: writeback errors are reliably reported only to descriptors that were already open.
        let staging_fd = File::open(&staging).map_err(VolumeError::io("open", &staging))?;
        let taken_at = Cell::new(SystemTime::now());
        let copy = CopyJob {
            volumes: &disk,
            spec,
            staging: &staging,
            source_name,
            source: &source,
            source_spec: &source_spec,
            writers,
            taken_at,
        };
        let result = copy.run().and_then(|()| disk.finish(&copy.final_spec(), &staging, &staging_fd, &dir));
        if let Err(error) = result {
            if let Err(error) = disk.remove_copy(&spec.name) {
                tracing::warn!(%error, "cannot remove the partial copy for {} yet", spec.name);
            }
            return Err(copy.explain_error(error));
        }
        disk.open_copy(spec)
    }

    /// Makes the directory `to` an exact copy of `from`, which does not change.
    pub(crate) fn mirror(from: &Path, to: &Path) -> Result<(), VolumeError> {
        let target = File::open(to).map_err(VolumeError::io("open", to))?;
        TreeCopy::new(from, to, FileCopier::new(true, 0, &|| true))
            .and_then(|mut copy| copy.round(false))
            .map_err(copy_error(from, &NoWriters))?;
        syncfs(&target).map_err(VolumeError::io("sync", to))
    }

    fn open_copy(&self, spec: &VolumeSpec) -> Result<PathBuf, VolumeError> {
        // A snapshot's record is immutable.
        if spec.snapshot.is_some() { self.data_path(&spec.name) } else { self.provision(spec) }
    }

    /// Returns the record of a volume or snapshot.
    ///
    /// # Errors
    ///
    /// Fails if it is missing or unreadable.
    pub fn describe(&self, name: &str) -> Result<VolumeSpec, VolumeError> {
        let disk = self.locate(name)?;
        disk.read_record(name)
            .ok_or_else(|| VolumeError::Missing { name: name.to_owned(), path: disk.dir.join(name) })
    }

    /// Syncs a complete copy and renames it to its final path.
    fn finish(
        &self,
        spec: &VolumeSpec,
        staging: &Path,
        staging_fd: &File,
        dir: &Path,
    ) -> Result<(), VolumeError> {
        self.sync_image(staging)?;
        self.close_image(&spec.name, staging)?;
        record::write(staging, spec)?;
        syncfs(staging_fd).map_err(VolumeError::io("sync", staging))?;
        renameat_with(CWD, staging, CWD, dir, RenameFlags::NOREPLACE)
            .map_err(VolumeError::io("rename", staging))?;
        sync(&self.dir)
    }

    /// Removes the leftovers of interrupted copies. No copy may be running.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn remove_unfinished_copies(&self) -> Result<(), VolumeError> {
        self.available_disks().iter().try_for_each(Self::clear_staging)
    }

    fn clear_staging(&self) -> Result<(), VolumeError> {
        let staging_root = self.dir.join(STAGING_DIR);
        if !staging_root.exists() {
            return Ok(());
        }
        entries(&staging_root)?.iter().try_for_each(|name| match File::open(staging_root.join(name)) {
            Ok(dir) if matches!(dir.try_lock(), Err(fs::TryLockError::WouldBlock)) => Ok(()),
            _locked => self.remove_copy(name),
        })
    }

    fn remove_copy(&self, name: &str) -> Result<(), VolumeError> {
        let staging_root = self.dir.join(STAGING_DIR);
        let staging = staging_root.join(name);
        mounts::unmount_all(&staging)?;
        let dir = File::open(&staging_root).map_err(VolumeError::io("open", &staging_root))?;
        crate::tree::reclaim(dir.as_fd(), OsStr::new(name), &staging)
    }
}

/// Returns a `map_err` function for the errors of a round.
fn copy_error(from: &Path, writers: &dyn Writers) -> impl Fn(io::Error) -> VolumeError {
    move |error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => VolumeError::CopyFull,
        _ if !writers.is_copy_wanted() => VolumeError::Cancelled,
        _ => VolumeError::io("copy", from)(error),
    }
}

/// A copy in progress.
struct CopyJob<'a> {
    volumes: &'a Volumes,
    spec: &'a VolumeSpec,
    staging: &'a Path,
    source_name: &'a str,
    source: &'a Path,
    source_spec: &'a VolumeSpec,
    writers: &'a dyn Writers,
    /// The point in time that the copy captures.
    taken_at: Cell<SystemTime>,
}

impl CopyJob<'_> {
    /// Returns the record to store for the copy.
    fn final_spec(&self) -> VolumeSpec {
        let mut spec = self.spec.clone();
        if let Some(snapshot) = &mut spec.snapshot {
            let since = self.taken_at.get().duration_since(UNIX_EPOCH).unwrap_or_default();
            snapshot.taken_at = i64::try_from(since.as_nanos()).unwrap_or(i64::MAX);
        }
        spec
    }

    fn freeze(&self) -> Result<FreezeGuard<'_>, VolumeError> {
        let guard = FreezeGuard::new(self.writers)?;
        self.taken_at.set(SystemTime::now());
        Ok(guard)
    }

    fn run(&self) -> Result<(), VolumeError> {
        let frozen = match self.source_spec.backing {
            Backing::Image => self.reflink_image()?,
            Backing::Directory => None,
        };
        match (self.spec.is_device(), frozen) {
            (true, Some(frozen)) => self.copy_device(&frozen, true),
            (true, None) => self.copy_device(&self.source.join(IMAGE), false),
            (false, Some(frozen)) => {
                let data = self.mount_frozen(&frozen)?;
                self.copy_files(&data, true)?;
                mounts::unmount_all(&self.staging.join(FROZEN_DIR))
            }
            (false, None) => {
                let data = match self.source_spec.backing {
                    Backing::Image => self.volumes.mount_image(self.source, self.source_spec)?.join(DATA),
                    Backing::Directory => self.source.join(DATA),
                };
                self.copy_files(&data, false)
            }
        }?;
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
        if !self.writers.exist() || self.volumes.check_space(&self.spec.name, used.saturating_mul(2)).is_err()
        {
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
        let _guard = self.volumes.attach_lock.lock().unwrap_or_else(PoisonError::into_inner);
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

    /// Copies a directory to the new volume's data path. If `is_frozen` is set, the source does not change.
    fn copy_files(&self, from: &Path, is_frozen: bool) -> Result<(), VolumeError> {
        let to = match self.spec.backing {
            Backing::Directory => {
                let data = self.staging.join(DATA);
                ensure_dir(&data, 0o700)?;
                self.volumes.assign_project(self.staging, self.spec)?;
                data
            }
            Backing::Image => {
                self.volumes.create_image(self.staging, self.spec)?;
                self.volumes.open_image(self.staging, self.spec)?
            }
        };
        // An image may be filled completely.
        let headroom = if self.spec.backing == Backing::Image { 0 } else { self.volumes.headroom()? };
        let is_wanted = || self.writers.is_copy_wanted();
        let error = copy_error(from, self.writers);
        let mut copy =
            TreeCopy::new(from, &to, FileCopier::new(true, headroom, &is_wanted)).map_err(&error)?;
        self.run_rounds(is_frozen, &mut |is_live| copy.round(is_live).map_err(&error))
    }

    /// Copies a block device. If `is_frozen` is set, the source does not change.
    fn copy_device(&self, from: &Path, is_frozen: bool) -> Result<(), VolumeError> {
        let to = self.staging.join(IMAGE);
        let is_snapshot = self.spec.snapshot.is_some();
        if is_snapshot {
            // A snapshot is never written to, so it can be sparse.
            let result = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&to);
            let result =
                result.and_then(|file| file.set_len(self.spec.capacity_bytes.next_multiple_of(4096)));
            result.map_err(VolumeError::io("create", &to))?;
        } else {
            self.volumes.create_image(self.staging, self.spec)?;
        }
        // A volume stays allocated, because its space is guaranteed.
        let holes = if is_snapshot { FallocateFlags::PUNCH_HOLE } else { FallocateFlags::ZERO_RANGE };
        let source = File::open(from).map_err(VolumeError::io("open", from))?;
        let target = OpenOptions::new().read(true).write(true).open(&to);
        let target = target.map_err(VolumeError::io("open", &to))?;
        let length = source.metadata().map_err(VolumeError::io("stat", from))?.len();
        let source = OpenFile { file: source, path: from.to_owned(), size: length };
        let headroom = if is_snapshot { self.volumes.headroom()? } else { 0 };
        let is_wanted = || self.writers.is_copy_wanted();
        let mut contents = FileCopier::new(false, headroom, &is_wanted);
        let mut is_fresh = true;
        self.run_rounds(is_frozen, &mut |_| {
            self.flush()?;
            let fresh = std::mem::replace(&mut is_fresh, false);
            contents.copy_data(&source, &target, fresh, holes).map_err(copy_error(from, self.writers))?;
            Ok(contents.take_written())
        })
    }

    /// Runs live rounds until little remains, then a final round with the writers frozen. Freezes even without writers,
    /// because one may start.
    fn run_rounds(
        &self,
        is_frozen: bool,
        round: &mut dyn FnMut(bool) -> Result<u64, VolumeError>,
    ) -> Result<(), VolumeError> {
        if is_frozen {
            return round(false).map(drop);
        }
        let mut previous = u64::MAX;
        for _ in 0..if self.writers.exist() { MAX_LIVE_ROUNDS } else { 0 } {
            let written = round(true)?;
            // If the rounds do not converge, freeze now and accept a longer freeze.
            if written < FINAL_ROUND_BYTES || written > previous / 2 {
                break;
            }
            previous = written;
        }
        // Copy the changes that accumulated during the wait, or an idle volume, before the group's pods are frozen.
        if self.writers.wait_for_group() {
            round(true)?;
        }
        let guard = self.freeze()?;
        round(false)?;
        guard.finish()
    }

    /// Converts an out-of-space error to one that the user can act on.
    fn explain_error(&self, error: VolumeError) -> VolumeError {
        let VolumeError::CopyFull = error else { return error };
        let (name, from) = (self.spec.name.clone(), self.source_name.to_owned());
        if self.spec.backing == Backing::Image && self.spec.snapshot.is_none() {
            return VolumeError::DoesNotFit { name, from };
        }
        let headroom = self.volumes.headroom().unwrap_or(0);
        VolumeError::NoSpaceForCopy { from, headroom, path: self.volumes.dir.clone() }
    }
}
