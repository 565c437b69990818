//! Decides when a file's metadata proves that its content is unchanged.
//!
//! A version includes `st_ctime`, which a process cannot set. Three kinds of write still leave it unchanged: one in the
//! same tick of the kernel's clock as the previous write, a direct write that is still in flight, and one through
//! `mmap` to a page that is already dirty. [`Root::settle`] waits for the first two, then has dirty pages written back,
//! which write-protects them.

use std::fs::File;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{Stat, fstatfs, syncfs};

use crate::{Error, Item, ListedFile, Listing, Root};

/// Covers a tick of the kernel's clock, also one that is late.
pub(crate) const SETTLE_TIME: Duration = Duration::from_millis(200);
/// A write has completed or failed this long after it set the ctime. Disks time out much earlier.
const MAX_WRITE_TIME: Duration = Duration::from_secs(600);
/// With more files than this, one `syncfs` is cheaper than syncing each.
const MAX_SYNCED_FILES: usize = 64;
/// The number of files that settle together.
const SETTLE_BATCH: usize = 1 << 16;
/// The file systems that update the ctime when a mapped page becomes dirty: ext4, XFS, btrfs and F2FS. Others, such as
/// tmpfs, do so late or never.
const RELIABLE_FILE_SYSTEMS: [i128; 4] = [EXT4, XFS, BTRFS, 0xF2F5_2010];
pub(crate) const EXT4: i128 = 0xEF53;
pub(crate) const XFS: i128 = 0x5846_5342;
pub(crate) const BTRFS: i128 = 0x9123_683E;

/// Nanoseconds since 1970.
pub type Time = i128;

/// Identifies a file within a tree, across renames and reboots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FileKey {
    /// Zero for the device of the root, whose number can change. Nested btrfs subvolumes have others.
    pub device: u64,
    /// The inode number.
    pub inode: u64,
}

/// The metadata that changes with a file's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// The length in bytes.
    pub size: u64,
    /// The modification time.
    pub mtime: Time,
    /// The time of the last change to the content or the attributes.
    pub ctime: Time,
}

impl Version {
    pub(crate) fn from_stat(stat: &Stat) -> Self {
        let time = |seconds, nanoseconds| Time::from(seconds) * 1_000_000_000 + Time::from(nanoseconds);
        Self {
            size: u64::try_from(stat.st_size).unwrap_or(0),
            mtime: time(stat.st_mtime, stat.st_mtime_nsec),
            ctime: time(stat.st_ctime, stat.st_ctime_nsec),
        }
    }

    /// Returns the time since the last change.
    pub(crate) fn age(&self) -> Duration {
        Duration::from_nanos(u64::try_from(now() - self.ctime).unwrap_or(0))
    }

    /// Returns whether the last write is too old to be in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.age() > MAX_WRITE_TIME
    }

    /// Returns the time until a write is sure to get another ctime, or `None` if the ctime is in the future.
    fn settles_in(&self, now: Time) -> Option<Duration> {
        let age = Duration::from_nanos(u64::try_from(now - self.ctime).ok()?);
        // ext4 with 128-byte inodes stores whole seconds.
        let resolution = Duration::from_secs((self.ctime % 1_000_000_000 == 0).into());
        Some((SETTLE_TIME + resolution).saturating_sub(age))
    }
}

fn now() -> Time {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().cast_signed()
}

/// Returns the magic number of a file's file system, or zero.
pub(crate) fn file_system(file: &File) -> i128 {
    fstatfs(file).map_or(0, |stat| stat.f_type.into())
}

pub(crate) fn has_reliable_versions(root: &File) -> bool {
    RELIABLE_FILE_SYSTEMS.contains(&file_system(root))
}

impl Root {
    /// Prepares listed files for reading. Returns for each whether it has settled: its content, read from now on, is
    /// valid for as long as the file keeps the listed version.
    ///
    /// # Errors
    ///
    /// Fails if the files cannot be synced.
    pub fn settle(&self, files: &[ListedFile<'_>]) -> Result<Vec<bool>, Error> {
        if !self.has_reliable_versions {
            return Ok(vec![false; files.len()]);
        }
        let now = now();
        let delay = |file: &ListedFile<'_>| file.entry.version.settles_in(now);
        std::thread::sleep(files.iter().filter_map(delay).max().unwrap_or_default());
        let syncs_all = files.len() > MAX_SYNCED_FILES;
        if syncs_all {
            syncfs(&self.file).map_err(Error::read(&self.path))?;
        }
        files
            .iter()
            .map(|file| Ok(delay(file).is_some() && self.complete_writes(*file, syncs_all)?))
            .collect()
    }

    /// Settles the selected files of a listing. Returns for each regular file among its items whether it has settled.
    ///
    /// # Errors
    ///
    /// Fails like [`Root::settle`], or if `select` fails.
    pub fn settle_selected<E: From<Error>>(
        &self,
        listing: &Listing,
        mut select: impl FnMut(&Item<'_>) -> Result<bool, E>,
    ) -> Result<Vec<bool>, E> {
        let mut flags = Vec::new();
        let mut items = listing.items().filter(Item::is_file).peekable();
        while items.peek().is_some() {
            let first = flags.len();
            let mut files = Vec::new();
            while let Some(item) = items.next_if(|_| files.len() < SETTLE_BATCH) {
                let is_selected = select(&item)?;
                flags.push(is_selected);
                files.extend(is_selected.then_some(item.listed));
            }
            let results = flags[first..].iter_mut().filter(|flag| **flag).zip(self.settle(&files)?);
            results.for_each(|(flag, is_settled)| *flag = is_settled);
        }
        Ok(flags)
    }

    /// Completes the writes to a file, unless it has changed again: that would slow its writer for nothing.
    fn complete_writes(&self, listed: ListedFile<'_>, is_synced: bool) -> Result<bool, Error> {
        let is_idle = listed.entry.version.is_idle();
        if is_idle && is_synced {
            return Ok(true);
        }
        let open = match self.open_file(listed) {
            Err(Error::Replaced(_)) => return Ok(false),
            open => open?,
        };
        if !open.has_version(&listed.entry.version) {
            return Ok(false);
        }
        if !is_synced {
            open.file.sync_data().map_err(Error::read(&open.path))?;
        }
        Ok(is_idle || open.wait_for_direct_writes().is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_settles_after_its_clock_tick() {
        for (ctime, now, expected) in [
            (5_001, 5_001, Some(200)),
            (5_001, 5_101, Some(100)),
            (5_001, 9_000, Some(0)),
            (5_000, 5_900, Some(300)),
            (5_001, 5_000, None),
        ] {
            let version = Version { size: 0, mtime: 0, ctime: ctime * 1_000_000 };
            assert_eq!(
                version.settles_in(now * 1_000_000),
                expected.map(Duration::from_millis),
                "{ctime} {now}"
            );
        }
    }
}
