//! Change tracking and snapshots on btrfs.
//!
//! btrfs writes to new extents, so a range is unchanged while it refers to the same part of the same extent. Each query
//! compares a file's extents with a stored map. Generations alone would miss reflinks, which keep that of their source.

mod extent_map;
mod snapshot;
#[cfg(test)]
mod tests;
mod trees;

use std::fs::{self, DirBuilder, File};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::{IFlags, fstat, ioctl_getflags};

use crate::version::{BTRFS, SETTLE_TIME, file_system};
use crate::{Changes, FileKey, Mark, OpenFile, Root, Tracker, Version, nonce, sys};
use extent_map::Span;

/// Bounds the memory of a query. A file with more extents is read completely, from the snapshot.
const MAX_EXTENTS: usize = 1 << 20;
/// A map that has not been used for this long belongs to a deleted file.
const MAP_TTL: Duration = Duration::from_hours(35 * 24);
const EXPIRY_INTERVAL: Duration = Duration::from_hours(24);
const MAPS: &str = "maps";
const SNAPSHOTS: &str = "snapshots";

/// Tracks a directory or file on btrfs, which need not be a subvolume.
#[derive(Clone, Debug)]
pub struct Btrfs {
    data: PathBuf,
    state_dir: PathBuf,
    /// Identifies the boot, the mount and the format of maps. After a crash, btrfs reuses generations.
    mount: u64,
    /// Set if the files are those of a snapshot.
    snapshot_time: Option<Instant>,
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

impl Btrfs {
    /// Returns whether a path is on btrfs.
    pub fn contains(path: &Path) -> bool {
        let is_stored = path.is_dir() || path.is_file();
        is_stored && File::open(path).is_ok_and(|file| file_system(&file) == BTRFS)
    }

    /// Checks that a path on btrfs can be tracked, and changes nothing.
    ///
    /// # Errors
    ///
    /// Fails without `CAP_SYS_ADMIN`, before Linux 6.1, or on an I/O error.
    pub fn check(data: &Path) -> io::Result<()> {
        let release = fs::read_to_string("/proc/sys/kernel/osrelease")?;
        // Before that, FIEMAP does not wait until the extents of compressed and direct writes are recorded.
        if release.split('.').map_while(|number| number.parse::<u32>().ok()).lt([6, 1]) {
            return Err(io::Error::other("btrfs needs Linux 6.1 or later"));
        }
        trees::last_snapshot(&File::open(data)?).map(drop)
    }

    /// Opens the tracker of `data`. Several can share `state_dir`; snapshots need it on the same file system.
    ///
    /// # Errors
    ///
    /// Fails like [`Btrfs::check`].
    pub fn open(data: &Path, state_dir: &Path) -> io::Result<Self> {
        Self::check(data)?;
        let file = File::open(data)?;
        let sysfs = fs::metadata(format!("/sys/fs/btrfs/{}", trees::uuid(&file)?))?;
        let mount = hash((extent_map::FORMAT, fs::read("/proc/sys/kernel/random/boot_id")?, sysfs.ino()));
        for name in [MAPS, SNAPSHOTS] {
            DirBuilder::new().recursive(true).mode(0o700).create(state_dir.join(name))?;
        }
        Self::remove_leftovers(state_dir);
        Ok(Self { data: data.canonicalize()?, state_dir: state_dir.to_owned(), mount, snapshot_time: None })
    }

    /// Removes the snapshots of killed processes, and unused maps. The next call retries any failure.
    pub fn remove_leftovers(state_dir: &Path) {
        let _ = snapshot::remove_leftovers(&state_dir.join(SNAPSHOTS));
        let age = |path: &Path| path.metadata().ok()?.modified().ok()?.elapsed().ok();
        let stamp = state_dir.join("expired");
        if age(&stamp).is_none_or(|age| age > EXPIRY_INTERVAL) && fs::write(&stamp, "\n").is_ok() {
            extent_map::remove(&state_dir.join(MAPS), |map| age(map).is_some_and(|age| age > MAP_TTL));
        }
    }

    /// Returns the spans that cover the listed size.
    fn spans(&self, file: &OpenFile, inode: u64) -> io::Result<Vec<Span>> {
        // Holes and extents that are overwritten in place have no identity, so they change with the version.
        let version = Version::from_stat(&fstat(&file.file)?);
        let age =
            version.age().saturating_sub(self.snapshot_time.map(|time| time.elapsed()).unwrap_or_default());
        let anonymous = if age > SETTLE_TIME { hash(version.ctime) } else { nonce() };
        let mut last_immutable = u64::MAX;
        if self.snapshot_time.is_none() {
            // With nodatacow, only extents from before a snapshot are copied on write (`can_nocow_file_extent`).
            if ioctl_getflags(&file.file)?.contains(IFlags::NOCOW) {
                last_immutable = trees::last_snapshot(&file.file)?;
            }
            // Unlike fsync, this waits until the extents of all writes are in the tree, also those of direct ones.
            sys::sync_extents(&file.file)?;
        }
        let mut spans = Vec::<Span>::new();
        let mut extend = |end: u64, identity| {
            let end = end.min(file.size);
            if end > spans.last().map_or(0, |last| last.end) {
                spans.push(Span { end, identity, changed_in: 0 });
            }
            if spans.len() > MAX_EXTENTS { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(()) }
        };
        trees::for_each_extent(&file.file, inode, |extent| {
            if extent.generation > last_immutable {
                return Ok(());
            }
            extend(extent.range.start, anonymous)?;
            extend(extent.range.end, hash((extent.generation, extent.address, extent.origin)))
        })?;
        extend(file.size, anonymous)?;
        Ok(spans)
    }
}

impl Tracker for Btrfs {
    fn changes(&self, file: &OpenFile, key: FileKey, since: Option<Mark>, _: bool) -> Changes {
        let map = self.state_dir.join(MAPS).join(format!("{:016x}", hash((&self.data, key))));
        let spans = self.spans(file, key.inode);
        spans.and_then(|spans| extent_map::update(&map, self.mount, &spans, since)).unwrap_or_default()
    }

    fn snapshot(&self) -> io::Result<Option<Root>> {
        let snapshot_time = Some(Instant::now());
        let root = snapshot::take(&self.data, &self.state_dir.join(SNAPSHOTS))?;
        Ok(root.map(|root| root.with_tracker(Arc::new(Self { snapshot_time, ..self.clone() }))))
    }

    fn report_missed_write(&self, _: &OpenFile, _: u64) {
        extent_map::remove(&self.state_dir.join(MAPS), |_| true);
    }
}
