//! Creates a volume from the contents of another: a snapshot, a restored snapshot or a clone. All three use this copy.
//!
//! The copy is crash-consistent: the writers are frozen for its final phase ([`Writers`]). The file system itself is
//! not frozen, because directory volumes share it with stead. Most data is copied beforehand, and only the later
//! changes during the freeze.
//!
//! A file system snapshot holds files, whatever backs its source, so any volume can be created from it. They are
//! reflinks where that is possible, and otherwise [packed](crate::packed). An untracked
//! image shares its blocks only while its contents are copied, because its space is guaranteed and overwriting shared
//! blocks needs new ones.
//!
//! Copies are staged in `.copying`, and moved once they are complete and synced. Anything there while no copy runs was
//! interrupted, and is removed.

pub(crate) mod contents;
mod job;
mod populate;
mod resume;
pub(crate) mod round;
mod tree;
mod writers;

use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use fs_tree::Root;
use rustix::fs::{CWD, RenameFlags, renameat_with, syncfs};

use crate::error::VolumeError;
use crate::files::{ensure_dir, entries, sync};
use crate::image::IMAGE;
use crate::mounts;
use crate::packed::is_packed;
use crate::persistent::{DATA, Volumes};
use crate::record::{self, Backing, VolumeSpec};
use contents::FileCopier;
use job::CopyJob;
pub(crate) use job::is_untracked;
use round::{Limits, Round};
use tree::TreeCopy;
pub use writers::{NoWriters, Writers};

/// The staging directory. It cannot collide with a volume, whose name begins with a letter or digit.
pub(crate) const STAGING_DIR: &str = ".copying";
/// The upper limit of the space that scheduled snapshots leave free, which is otherwise 10% of the file system.
const MAX_SCHEDULE_RESERVE: u64 = 5 << 30;

/// The directory of an incomplete copy. It is removed when this is dropped, unless it has been renamed.
#[derive(Debug)]
pub(crate) struct Staging {
    disk: Volumes,
    name: String,
    pub(crate) dir: PathBuf,
    /// Writeback errors are reliably reported only to descriptors that were already open.
    pub(crate) fd: File,
}

impl Staging {
    pub(crate) fn new(disk: &Volumes, name: &str) -> Result<Self, VolumeError> {
        ensure_dir(&disk.dir.join(STAGING_DIR), 0o700)?;
        // Each attempt has its own directory, because an abandoned one may still be writing.
        let mut number = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        loop {
            let name = format!("{name:.200}_{number}");
            let dir = disk.dir.join(STAGING_DIR).join(&name);
            if ensure_dir(&dir, 0o700)? {
                // The lock tells `remove_unfinished_copies` that the directory is in use.
                return Ok(Self { disk: disk.clone(), name, fd: crate::packed::lock(&dir)?, dir });
            }
            number += 1;
        }
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if self.dir.exists()
            && let Err(error) = self.disk.remove_copy(&self.name)
        {
            tracing::warn!(%error, "cannot remove the partial copy {} yet", self.dir.display());
        }
    }
}

impl Volumes {
    /// Creates a volume or snapshot from the volume or snapshot `source_name`, and returns its data path once it is
    /// durable. For a packed snapshot, that is its directory. An existing target is complete, and is kept unchanged.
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
        self.copy_with_reserve(spec, source_name, writers, None)
    }

    /// Like [`Volumes::copy`], for a snapshot that a schedule requested. It leaves space for the volumes to grow.
    ///
    /// # Errors
    ///
    /// Also returns [`VolumeError::SnapshotSkipped`].
    pub fn copy_on_schedule(
        &self,
        spec: &VolumeSpec,
        source_name: &str,
        writers: &dyn Writers,
    ) -> Result<PathBuf, VolumeError> {
        let reserve = (self.target_disk(spec)?.space()?.total / 10).min(MAX_SCHEDULE_RESERVE);
        self.copy_with_reserve(spec, source_name, writers, Some(reserve))
    }

    fn copy_with_reserve(
        &self,
        spec: &VolumeSpec,
        source_name: &str,
        writers: &dyn Writers,
        schedule_reserve: Option<u64>,
    ) -> Result<PathBuf, VolumeError> {
        let disk = self.target_disk(spec)?;
        let dir = disk.volume_dir(&spec.name)?;
        if disk.record_in(&dir, &spec.name)?.is_some() {
            return disk.open_copy(spec);
        }
        let source = disk.find_dir(source_name)?;
        let Some(source_spec) = disk.record_in(&source, source_name)? else {
            return Err(VolumeError::Missing { name: source_name.to_owned(), path: source });
        };
        if source_spec.is_device() != spec.is_device() {
            return Err(VolumeError::VolumeModeMismatch {
                name: spec.name.clone(),
                from: source_name.to_owned(),
            });
        }
        disk.check_total(spec)?;
        disk.check_writable(source_name)?;
        disk.ensure_unpacked(source_name)?;
        let staging = Staging::new(&disk, &spec.name)?;
        let taken_at = Cell::new(SystemTime::now());
        let copy = CopyJob {
            volumes: &disk,
            spec,
            staging: &staging.dir,
            schedule_reserve,
            source_name,
            source: &source,
            source_spec: &source_spec,
            writers,
            taken_at,
            capture: Cell::new(None),
        };
        let create = || {
            copy.run()?;
            if spec.snapshot.is_some() && !is_packed(&staging.dir) {
                disk.record_checksums(&staging.dir, source_name, writers)?;
            }
            disk.finish(&copy.final_spec()?, &staging.dir, &staging.fd, &dir)
        };
        let result = create().map_err(|error| copy.explain_error(error));
        drop(staging);
        result.inspect_err(|_| disk.free_unused_blocks())?;
        disk.open_copy(spec)
    }

    /// Makes the directory `to` an exact copy of `from`, which does not change.
    pub(crate) fn mirror(from: &Path, to: &Path) -> Result<(), VolumeError> {
        let target = File::open(to).map_err(VolumeError::io("open", to))?;
        mirror(from, to).map_err(copy_error(from, &NoWriters))?;
        syncfs(&target).map_err(VolumeError::io("sync", to))
    }

    fn open_copy(&self, spec: &VolumeSpec) -> Result<PathBuf, VolumeError> {
        let dir = self.volume_dir(&spec.name)?;
        // A snapshot's record is immutable.
        match spec.snapshot {
            Some(_) if is_packed(&dir) => Ok(dir),
            Some(_) => self.data_path(&spec.name),
            None => self.provision(spec),
        }
    }

    /// Returns the data path of the volume in `dir`, mounting its image if necessary.
    pub(crate) fn open_data(&self, dir: &Path, spec: &VolumeSpec) -> Result<PathBuf, VolumeError> {
        Ok(match spec.backing {
            Backing::Image if spec.is_device() => dir.join(IMAGE),
            Backing::Image => self.mount_image(dir, spec)?.join(DATA),
            Backing::Directory => dir.join(DATA),
        })
    }

    pub(crate) fn tracked_root(&self, data: &Path) -> Result<Root, VolumeError> {
        Ok(Root::open(data).map_err(VolumeError::io("copy", data))?.with_tracker(self.tracker(data)))
    }

    pub(crate) fn no_space_for_copy(&self, from: &str) -> VolumeError {
        let headroom = self.headroom().unwrap_or(0);
        VolumeError::NoSpaceForCopy { from: from.to_owned(), headroom, path: self.dir.clone() }
    }

    /// Returns the record of a volume or snapshot. A damaged one is rebuilt, with a lineage that covers no other.
    ///
    /// # Errors
    ///
    /// Fails if it is missing or unreadable.
    pub fn describe(&self, name: &str) -> Result<VolumeSpec, VolumeError> {
        let disk = self.locate(name)?;
        disk.read_record(name)?
            .ok_or_else(|| VolumeError::Missing { name: name.to_owned(), path: disk.dir.join(name) })
    }

    /// Syncs a complete copy and renames it to its final path.
    pub(crate) fn finish(
        &self,
        spec: &VolumeSpec,
        staging: &Path,
        staging_fd: &File,
        dir: &Path,
    ) -> Result<(), VolumeError> {
        self.sync_image(staging)?;
        self.close_image(&spec.name, staging)?;
        let mut record = spec.clone();
        if !spec.is_fixed(&spec.name) {
            // Its writes are not those of its source, nor those of another volume from the same source.
            record.position = spec.position.as_ref().map(|source| source.child(rand::random()));
        }
        record::write(staging, &record)?;
        syncfs(staging_fd).map_err(VolumeError::io("sync", staging))?;
        renameat_with(CWD, staging, CWD, dir, RenameFlags::NOREPLACE)
            .map_err(VolumeError::io("rename", staging))?;
        sync(&self.dir)
    }

    /// Removes the leftovers of interrupted copies.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn remove_unfinished_copies(&self) -> Result<(), VolumeError> {
        self.available_disks().iter().try_for_each(Self::clear_staging)
    }

    fn clear_staging(&self) -> Result<(), VolumeError> {
        self.remove_abandoned_patches();
        let staging_root = self.dir.join(STAGING_DIR);
        if !staging_root.exists() {
            return Ok(());
        }
        entries(&staging_root)?.iter().try_for_each(|name| match File::open(staging_root.join(name)) {
            Ok(dir) if matches!(dir.try_lock(), Err(fs::TryLockError::WouldBlock)) => Ok(()),
            _ if resume::is_resumable(&staging_root.join(name), SystemTime::now()) => Ok(()),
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

/// Makes the directory or zeroed image `to` an exact copy of `from`, which does not change. Does not sync.
pub(crate) fn mirror(from: &Path, to: &Path) -> io::Result<()> {
    let copier = FileCopier::new(true, false, Limits::new(0, &NoWriters));
    TreeCopy::new(to, copier).round(&Round::new(&Root::open(from)?, false)).map(drop)
}

/// Returns a `map_err` function for the errors of a round.
pub(crate) fn copy_error(from: &Path, writers: &dyn Writers) -> impl Fn(io::Error) -> VolumeError {
    move |error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => VolumeError::CopyFull,
        fs_tree::xattr::TOO_LARGE => VolumeError::AttributesTooLarge(error),
        io::ErrorKind::InvalidData => VolumeError::Damaged(error),
        _ if !writers.is_copy_wanted() => VolumeError::Cancelled,
        _ => VolumeError::io("copy", from)(error),
    }
}
