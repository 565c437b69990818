//! One pass over the source of a copy, and the limits of its target.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;

use fs_tree::{Changes, FileKey, Item, Listing, Mark, OpenFile, Root};
use rustix::fs::{Advice, fadvise, fstatvfs};
use rustix::io::Errno;

use super::Writers;

/// The number of bytes read and written at a time.
pub(crate) const CHUNK_BYTES: u64 = 1 << 20;
/// Smaller files are compared by their versions only.
pub(crate) const MIN_TRACKED_BYTES: u64 = 256 << 10;
/// The kind of the error for a freeze in which the tracker lost too many files.
pub(super) const TRACKING_LOST: io::ErrorKind = io::ErrorKind::Interrupted;
/// The number of bytes written between checks of the free space.
const SPACE_CHECK_BYTES: u64 = 4 << 20;
/// The number of small reads that the disk gets at once.
const PREFETCHED_RANGES: usize = 64;
/// The number of files that are settled at once.
const SETTLED_FILES: usize = 1 << 16;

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

    /// Settles the selected files of a live tree. Returns for each item of the listing whether it has settled.
    pub(crate) fn settle<F: FnMut(&Item<'_>) -> io::Result<bool>>(
        &self,
        listing: &Listing,
        mut select: F,
    ) -> io::Result<Settled> {
        let (mut flags, mut items) = (Vec::new(), listing.items().peekable());
        while self.is_live && items.peek().is_some() {
            let (first, mut files) = (flags.len(), Vec::new());
            while let Some(item) = items.next_if(|_| files.len() < SETTLED_FILES) {
                let is_selected = item.is_file() && select(&item)?;
                flags.push(is_selected);
                files.extend(is_selected.then_some(item.listed));
            }
            let results = flags[first..].iter_mut().filter(|flag| **flag).zip(self.root.settle(&files)?);
            results.for_each(|(flag, is_settled)| *flag = is_settled);
        }
        Ok(flags.into_iter().chain(std::iter::repeat(false)))
    }

    /// Opens a file, unless it has disappeared from a live tree.
    pub(crate) fn open(&self, item: &Item<'_>) -> io::Result<Option<OpenFile>> {
        match self.root.open_file(item.listed) {
            Err(fs_tree::Error::Replaced(_)) if self.is_live => Ok(None),
            file => Ok(Some(file?)),
        }
    }

    /// Returns the ranges to read. `is_current` is the verdict of the file's version, which counts if it is untracked.
    pub(crate) fn changes(
        &self,
        file: &OpenFile,
        key: FileKey,
        since: Option<Mark>,
        is_current: bool,
    ) -> io::Result<Changes> {
        let mut changes = Changes::default();
        if file.size >= MIN_TRACKED_BYTES {
            changes = self.root.tracker().changes(file, key, since, self.is_live);
        }
        match (since, &changes.ranges, changes.mark) {
            (None, _, None) if is_current => changes.ranges = Some(Vec::new()),
            (Some(_), None, Some(_)) => {
                self.max_lost_bytes
                    .set(self.max_lost_bytes.get().checked_sub(file.size).ok_or(TRACKING_LOST)?);
            }
            _ => {}
        }
        Ok(changes)
    }
}

type Settled = std::iter::Chain<std::vec::IntoIter<bool>, std::iter::Repeat<bool>>;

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
pub(crate) struct Limits<'a> {
    /// The bytes that stay free on the file system of the copy.
    reserve: u64,
    writers: &'a dyn Writers,
    unchecked_bytes: Cell<u64>,
}

impl<'a> Limits<'a> {
    pub(crate) fn new(reserve: u64, writers: &'a dyn Writers) -> Self {
        Self { reserve, writers, unchecked_bytes: Cell::new(0) }
    }

    /// Counts bytes that have been written to a file.
    pub(crate) fn check(&self, file: &File, written: u64) -> io::Result<()> {
        let unchecked = self.unchecked_bytes.get() + written;
        self.unchecked_bytes.set(unchecked % SPACE_CHECK_BYTES);
        if unchecked >= SPACE_CHECK_BYTES
            && fstatvfs(file).map(|stat| stat.f_bavail * stat.f_frsize)? < self.reserve
        {
            return Err(Errno::NOSPC.into());
        }
        if self.writers.is_copy_wanted() { Ok(()) } else { Err(Errno::CANCELED.into()) }
    }
}
