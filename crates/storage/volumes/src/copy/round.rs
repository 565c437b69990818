//! One pass over the source of a copy, and the limits of its target.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;

use fs_tree::{Changes, DirEntry, Item, Listing, OpenFile, Proof, Root};
use rustix::fs::{Advice, fadvise, fstatvfs};
use rustix::io::Errno;

use super::Writers;

/// The number of bytes read and written at a time.
pub(crate) const CHUNK_BYTES: u64 = 1 << 20;
/// The kind of the error for a freeze in which the tracker lost too many files.
pub(super) const TRACKING_LOST: io::ErrorKind = io::ErrorKind::Interrupted;
/// The number of bytes written between checks of the free space.
const SPACE_CHECK_BYTES: u64 = 4 << 20;
/// The number of small reads that the disk gets at once.
const PREFETCHED_RANGES: usize = 64;

/// The result of a round.
pub(crate) struct RoundResult {
    pub(crate) changed_bytes: u64,
    /// Whether it has invalidated the marks, so that another live round must read everything.
    pub(crate) must_repeat: bool,
}

/// One pass over a tree.
pub(crate) struct Round<'r> {
    pub(crate) root: &'r Root,
    /// Whether the tree may change meanwhile.
    pub(crate) is_live: bool,
    /// The size of the files whose marks may still turn out to be unusable.
    pub(super) max_lost_bytes: Cell<u64>,
}

impl<'r> Round<'r> {
    pub(crate) fn new(root: &'r Root, is_live: bool) -> Self {
        Self { root, is_live, max_lost_bytes: Cell::new(u64::MAX) }
    }

    pub(crate) fn scan(&self) -> io::Result<Listing> {
        Ok(self.root.scan(self.is_live)?)
    }

    /// Settles the files of a live tree that need it. Yields for each regular file whether it has settled.
    pub(crate) fn settle(
        &self,
        listing: &Listing,
        mut proof_of: impl FnMut(&Item<'_>) -> io::Result<Proof>,
    ) -> io::Result<std::vec::IntoIter<bool>> {
        let select =
            |item: &Item<'_>| proof_of(item).map(|proof| proof.needs_settling(&item.listed.entry.version));
        let settled = if self.is_live { self.root.settle_selected(listing, select)? } else { Vec::new() };
        Ok(settled.into_iter())
    }

    /// Opens a file, unless it has disappeared from a live tree.
    pub(crate) fn open(&self, item: &Item<'_>) -> io::Result<Option<OpenFile>> {
        match self.root.open_file(item.listed) {
            Err(fs_tree::Error::Replaced(_)) if self.is_live => Ok(None),
            file => Ok(Some(file?)),
        }
    }

    /// Returns the ranges to read.
    pub(crate) fn changes(
        &self,
        file: &OpenFile,
        listed: &DirEntry<'_>,
        proof: Proof,
    ) -> io::Result<Changes> {
        let changes = self.root.changes(file, listed, proof, self.is_live);
        if proof.mark.is_some() && changes.ranges.is_none() && changes.mark.is_some() {
            self.max_lost_bytes.set(self.max_lost_bytes.get().checked_sub(file.size).ok_or(TRACKING_LOST)?);
        }
        Ok(changes)
    }
}

/// Returns the ranges, after requesting the small ones from the disk in batches. Only a whole file gets readahead.
pub(crate) fn prefetched(file: &OpenFile, ranges: &[Range<u64>]) -> impl Iterator<Item = Range<u64>> {
    let is_whole = ranges.first() == Some(&(0..file.size));
    let _ = fadvise(&file.file, 0, None, if is_whole { Advice::Sequential } else { Advice::Random });
    ranges.chunks(PREFETCHED_RANGES).flat_map(move |batch| {
        for range in
            batch.iter().filter(|range| !is_whole && (1..CHUNK_BYTES).contains(&(range.end - range.start)))
        {
            let _ =
                fadvise(&file.file, range.start, NonZeroU64::new(range.end - range.start), Advice::WillNeed);
        }
        batch.iter().cloned()
    })
}

/// Ends a copy that is no longer needed or takes too much space. Even a briefly full disk would break other writers.
#[derive(Clone)]
pub(crate) struct Limits<'a> {
    /// The bytes that stay free on the file system of the copy.
    reserve: u64,
    writers: &'a dyn Writers,
    unchecked_bytes: Cell<u64>,
    /// The bytes that may still be written.
    budget: Cell<u64>,
}

impl<'a> Limits<'a> {
    pub(crate) fn new(reserve: u64, writers: &'a dyn Writers) -> Self {
        Self { reserve, writers, unchecked_bytes: Cell::new(0), budget: Cell::new(u64::MAX) }
    }

    /// Also ends a copy of differences that writes more than this many bytes.
    pub(crate) fn at_most(self, bytes: u64) -> Self {
        Self { budget: Cell::new(bytes), ..self }
    }

    /// Counts bytes that have been written to a file.
    pub(crate) fn check(&self, file: &File, written: u64) -> io::Result<()> {
        let budget = self.budget.get().checked_sub(written);
        self.budget.set(budget.ok_or_else(|| io::Error::other("most of its data differs"))?);
        let unchecked = self.unchecked_bytes.get() + written;
        self.unchecked_bytes.set(unchecked % SPACE_CHECK_BYTES);
        if unchecked >= SPACE_CHECK_BYTES
            && fstatvfs(file).map(|stat| stat.f_bavail * stat.f_frsize)? < self.reserve
        {
            return Err(Errno::NOSPC.into());
        }
        check_wanted(self.writers)
    }
}

/// Fails if a copy is no longer needed.
pub(crate) fn check_wanted(writers: &dyn Writers) -> io::Result<()> {
    if writers.is_copy_wanted() { Ok(()) } else { Err(Errno::CANCELED.into()) }
}
