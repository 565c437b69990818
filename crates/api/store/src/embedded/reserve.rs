//! Disk space reserved for deletions.
//!
//! The database is copy-on-write, so even a deletion writes new pages and would fail on a full disk. A ballast file
//! next to the database holds some space, and is halved whenever a commit runs out. Until the file is replenished, new
//! keys are rejected. Existing ones can still be updated and deleted, using the pages that the previous commit freed.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

/// The suffix appended to the database's file name for the ballast file.
const SUFFIX: &str = "-reserve";
/// Four times the most that a journal checkpoint can contain.
const RESERVE_BYTES: u64 = 8 << 20;
/// The smallest portion that is released.
const MIN_RELEASE_BYTES: u64 = 256 << 10;

/// Disk space that remains available when the disk is full.
pub(super) trait Reserve: Send {
    /// Allocates any missing part of the reserve. Returns whether it is complete.
    fn replenish(&mut self) -> bool;
    /// Releases part of the reserve. Returns whether there was any left.
    fn release_part(&mut self) -> bool;
}

/// A file that only occupies space. Another process may release part of it, and locks it while it uses that space.
pub(super) struct Ballast(PathBuf);

impl Ballast {
    /// Returns the ballast of the store at this path.
    pub(super) fn for_store(store: &Path) -> Self {
        let mut path = store.as_os_str().to_owned();
        path.push(SUFFIX);
        Self(path.into())
    }

    fn length(&self) -> u64 {
        std::fs::metadata(&self.0).map_or(0, |metadata| metadata.len())
    }

    fn open(&self) -> io::Result<File> {
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&self.0)
    }

    fn fill(&self) -> io::Result<()> {
        let mut file = self.open()?;
        // Even an allocation that fails takes all free space for a moment.
        file.try_lock()?;
        let length = self.length();
        let filled = match fallocate(&file, FallocateFlags::empty(), 0, RESERVE_BYTES) {
            // Some file systems allocate only the blocks that are written.
            Err(Errno::OPNOTSUPP) => io::copy(&mut io::repeat(1).take(RESERVE_BYTES), &mut file).map(drop),
            result => result.map_err(io::Error::from),
        };
        if filled.is_err() {
            // Undo a partial allocation.
            file.set_len(length)?;
        }
        // A child process that was forked meanwhile would otherwise hold the lock until it executes its program.
        file.unlock().and(filled)
    }
}

impl Reserve for Ballast {
    fn replenish(&mut self) -> bool {
        self.length() >= RESERVE_BYTES || self.fill().is_ok()
    }

    fn release_part(&mut self) -> bool {
        let half = self.length() / 2;
        let remaining = if half < MIN_RELEASE_BYTES { 0 } else { half };
        half > 0 && self.open().and_then(|file| file.set_len(remaining)).is_ok()
    }
}

/// Releases part of the store's reserve, if it has one, because freeing space elsewhere needs a little space first.
/// The store does not take the space back until the returned lock is dropped.
#[must_use]
pub fn release_reserve(store: &Path) -> Option<File> {
    let mut ballast = Ballast::for_store(store);
    let file = OpenOptions::new().write(true).open(&ballast.0).ok()?;
    file.lock().ok()?;
    ballast.release_part();
    Some(file)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn reserve_is_released_in_halves_and_replenished() {
        let dir = tempfile::tempdir().unwrap();
        let mut reserve = Ballast::for_store(&dir.path().join("state"));
        assert!(!reserve.release_part(), "there is nothing yet");
        let allocated = || std::fs::metadata(dir.path().join("state-reserve")).unwrap().blocks() * 512;
        assert!(reserve.replenish() && allocated() >= RESERVE_BYTES);
        let mut releases = 0;
        while reserve.release_part() {
            releases += 1;
        }
        assert_eq!((releases, allocated()), (6, 0));
        assert!(reserve.replenish() && allocated() >= RESERVE_BYTES);
    }

    #[test]
    fn released_space_is_not_taken_back_while_it_is_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path().join("state");
        assert!(release_reserve(&store).is_none());
        let mut reserve = Ballast::for_store(&store);
        assert!(reserve.replenish());
        let lock = release_reserve(&store).unwrap();
        assert_eq!((reserve.replenish(), reserve.length()), (false, RESERVE_BYTES / 2));
        lock.unlock().unwrap();
        assert_eq!((reserve.replenish(), reserve.length()), (true, RESERVE_BYTES));
    }
}
