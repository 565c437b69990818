//! Decides when a file's metadata proves that its content is unchanged.
//!
//! A version includes `st_ctime`, which a process cannot set. Two kinds of write still leave it unchanged: one in the
//! same tick of the kernel's clock as the previous write, and one through `mmap` to a page that is already dirty.
//! [`Root::settle`] rules out both: it waits for the tick to end, then has dirty pages written back, which
//! write-protects them.

use std::fs::File;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{Stat, fstat, fstatfs, syncfs};

use crate::{Error, ListedFile, Root};

/// Covers a tick of the kernel's clock, and direct writes that have set the ctime but are still in flight.
const SETTLE_TIME: Duration = Duration::from_millis(200);
/// With more files than this, one `syncfs` is cheaper than syncing each.
const MAX_SYNCED_FILES: usize = 64;
/// The file systems that update the ctime when a mapped page becomes dirty: ext4, XFS, btrfs and F2FS. Others, such as
/// tmpfs, do so late or never.
const RELIABLE_FILE_SYSTEMS: [i128; 4] = [0xEF53, 0x5846_5342, 0x9123_683E, 0xF2F5_2010];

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

    /// Returns the time until a write is sure to get another ctime, or `None` if the ctime is in the future.
    fn settles_in(&self, now: Time) -> Option<Duration> {
        let age = Duration::from_nanos(u64::try_from(now - self.ctime).ok()?);
        // ext4 with 128-byte inodes stores whole seconds.
        let resolution = Duration::from_secs((self.ctime % 1_000_000_000 == 0).into());
        Some((SETTLE_TIME + resolution).saturating_sub(age))
    }
}

pub(crate) fn has_reliable_versions(root: &File) -> bool {
    fstatfs(root).is_ok_and(|stat| RELIABLE_FILE_SYSTEMS.contains(&stat.f_type.into()))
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
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().cast_signed();
        let delay = |file: &ListedFile<'_>| file.entry.version.settles_in(now);
        std::thread::sleep(files.iter().filter_map(delay).max().unwrap_or_default());
        let syncs_all = files.len() > MAX_SYNCED_FILES;
        if syncs_all {
            syncfs(&self.file).map_err(Error::read(&self.path))?;
        }
        files.iter().map(|file| Ok(delay(file).is_some() && (syncs_all || self.sync(*file)?))).collect()
    }

    /// Syncs a file, unless it has changed again: that would slow its writer for nothing.
    fn sync(&self, listed: ListedFile<'_>) -> Result<bool, Error> {
        let open = match self.open_file(listed) {
            Err(Error::Replaced(_)) => return Ok(false),
            open => open?,
        };
        if Version::from_stat(&fstat(&open.file).map_err(Error::read(&open.path))?) != listed.entry.version {
            return Ok(false);
        }
        open.file.sync_data().map_err(Error::read(&open.path))?;
        Ok(true)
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
