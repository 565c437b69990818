//! Room on the disk that is kept for what makes room.
//!
//! To take something out of the database, too, a commit writes the pages that it changes anew. On a full disk nothing
//! could be deleted any more. So a file beside the database holds some room, and gives it back a half at a time when a
//! commit finds none. Until the file is whole again, nothing new is taken in: what is there can be changed and deleted,
//! and the database has the pages for that from the commit before.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

/// What is added to the name of the database for that of this file.
const SUFFIX: &str = "-reserve";
/// Four times what the journal can have for the database to take over.
const RESERVE_BYTES: u64 = 8 << 20;
/// The smallest half that is given.
const MIN_RELEASE_BYTES: u64 = 256 << 10;

/// Room that is there when nobody else finds any.
pub(super) trait Reserve: Send {
    /// Takes it from the disk, if it is not there already. Whether all of it is there.
    fn replenish(&mut self) -> bool;
    /// Gives a part of it to the disk. Whether there was any.
    fn release_part(&mut self) -> bool;
}

/// A file that nobody reads. Another process may give a part of it.
pub(super) struct Ballast(PathBuf);

impl Ballast {
    /// The one of the store at this path.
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

    fn fill(&self, length: u64) -> io::Result<()> {
        let mut file = self.open()?;
        let filled = match fallocate(&file, FallocateFlags::empty(), 0, RESERVE_BYTES) {
            // Some file systems only know what was written.
            Err(Errno::OPNOTSUPP) => io::copy(&mut io::repeat(1).take(RESERVE_BYTES), &mut file).map(drop),
            result => result.map_err(io::Error::from),
        };
        if filled.is_err() {
            // A part may be there.
            file.set_len(length)?;
        }
        filled
    }
}

impl Reserve for Ballast {
    fn replenish(&mut self) -> bool {
        let length = self.length();
        length >= RESERVE_BYTES || self.fill(length).is_ok()
    }

    fn release_part(&mut self) -> bool {
        let half = self.length() / 2;
        let remaining = if half < MIN_RELEASE_BYTES { 0 } else { half };
        half > 0 && self.open().and_then(|file| file.set_len(remaining)).is_ok()
    }
}

/// Gives the disk a part of what the store at this path keeps for deletions, if the disk has next to nothing left:
/// whoever makes room elsewhere needs a little first. The store takes it again when it can.
pub fn release_reserve(store: &Path) {
    let stats = store.parent().and_then(|dir| statvfs(dir).ok());
    if stats.is_some_and(|stats| stats.f_bfree * stats.f_frsize < RESERVE_BYTES) {
        Ballast::for_store(store).release_part();
    }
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
        release_reserve(&dir.path().join("state"));
        assert_eq!(reserve.length(), RESERVE_BYTES, "the disk has room");
    }
}
