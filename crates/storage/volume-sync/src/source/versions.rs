//! Decides whether a live pass may rely on the versions of unchanged files, without querying the tracker for each.
//!
//! A settled version already proves a file's content, for small files and in every freeze. The tracker is a second
//! witness, whose query costs twenty times a `stat`. So among very many files, each pass queries only a share, and all
//! of them as soon as one disagrees.

use std::os::unix::ffi::OsStringExt;

use fs_tree::{ListedFile, Listing, MIN_TRACKED_BYTES, Proof, Root};

use super::Source;
use crate::Error;
use crate::origin::{hash_numbers, stamp};
use crate::serve::Leader;

/// The number of files that take turns in one pass.
const QUERIES_PER_PASS: u64 = 1024;
/// A file of this size is queried in every pass.
const ALWAYS_QUERIED_BYTES: u64 = 64 << 20;

impl Source {
    /// Queries the files whose turn it is. Returns whether the tracker agrees with all of their versions.
    pub(super) fn confirm_versions(
        &mut self,
        root: &Root,
        listing: &Listing,
        leader: &Leader,
    ) -> Result<bool, Error> {
        let tracked = || listing.files().filter(|file| file.entry.version.size >= MIN_TRACKED_BYTES);
        let turns = (tracked().count() as u64).div_ceil(QUERIES_PER_PASS).max(1);
        self.turn = (self.turn + 1) % turns;
        for file in tracked() {
            let is_due = file.entry.version.size >= ALWAYS_QUERIED_BYTES
                || hash_numbers([file.entry.key.inode.into()]) % turns == self.turn;
            if is_due {
                if !self.confirm_version(root, file) {
                    return Ok(false);
                }
                leader.advance(0)?;
            }
        }
        Ok(true)
    }

    fn confirm_version(&mut self, root: &Root, listed: ListedFile<'_>) -> bool {
        let path = listed.dir.join(listed.entry.name).into_os_string().into_vec();
        let origin = self.index.get(&path).map(|known| known.origin).unwrap_or_default();
        // The pass queries a file with another version anyway.
        if origin.stamp != stamp(self.location.id, &listed.entry) {
            return true;
        }
        let Ok(file) = root.open_file(listed) else { return false };
        let changes = root.changes(&file, &listed.entry, Proof { is_current: true, mark: origin.mark }, true);
        // The pass must also send a file's first mark.
        changes.ranges.is_some_and(|ranges| ranges.is_empty())
            && changes.mark.is_some() == origin.mark.is_some()
    }
}
