//! The interface to a snapshot, whose content is verified as it is read and need not exist as plain files.

use std::io;
use std::ops::Range;

use blocks::hash::Hash;

use crate::entry::Entry;

/// Receives an entry, and its content if it is a regular file.
pub type Visit<'a> = &'a mut dyn FnMut(Entry, Option<&dyn StoredFile>) -> io::Result<()>;

/// A tree that never changes. The image of a block volume is a file with an empty path.
pub trait StoredTree: Send + Sync {
    /// Visits the entries in traversal order.
    ///
    /// # Errors
    ///
    /// Fails if the list of entries is damaged, or with the first error of `visit`.
    fn for_each(&self, visit: Visit<'_>) -> io::Result<()>;
}

/// A regular file of a [`StoredTree`].
pub trait StoredFile: Sync {
    /// Fills `buffer` from `offset`.
    ///
    /// # Errors
    ///
    /// Fails if the content is damaged, or on an I/O error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Returns sorted, disjoint ranges, outside of which the file has only zeros that need no verification.
    ///
    /// # Errors
    ///
    /// Fails if the checksums are damaged.
    fn data_ranges(&self) -> io::Result<Vec<Range<u64>>>;

    /// Identifies the blocks that store a range, if they are known. Ranges of open trees with the same identity have
    /// the same content.
    fn identity(&self, range: Range<u64>) -> Option<Hash>;
}

/// Receives a tree of which most content is already stored. Entries and ranges come in any order and on any thread, but
/// a file before its ranges. The bytes that never arrive are zeros. All methods fail if the tree is malformed, the disk
/// is full, or on an I/O error.
pub trait TreeBuilder: Sync {
    /// Returns the size of new content beyond which a plain copy is better.
    fn budget(&self) -> u64;

    /// Adds entries.
    fn add(&self, entries: Vec<Entry>) -> io::Result<()>;

    /// Fills ranges of files with local data that `is_wanted` accepts for their index. Returns which it has filled.
    fn reuse(
        &self,
        parts: &[(&[u8], Range<u64>)],
        is_wanted: &dyn Fn(usize, &[u8]) -> bool,
    ) -> io::Result<Vec<bool>>;

    /// Fills a range of a file.
    fn write(&self, path: &[u8], offset: u64, data: &[u8]) -> io::Result<()>;
}

/// Returns the first offset from `offset` on that is in one of [`StoredFile::data_ranges`], or else `u64::MAX`.
pub fn next_data(ranges: &[Range<u64>], offset: u64) -> u64 {
    let range = ranges.get(ranges.partition_point(|range| range.end <= offset));
    range.map_or(u64::MAX, |range| range.start.max(offset))
}
