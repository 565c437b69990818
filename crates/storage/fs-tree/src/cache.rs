//! Leaves the page cache as a reader has found it, so that a copy of cold data does not displace an application's.
//!
//! `O_DIRECT` would lose the kernel's readahead, and `RWF_DONTCACHE` needs Linux 6.14.

use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::Arc;

use rustix::fs::{Advice, fadvise};

use crate::{OpenFile, sys};

/// The unit in which the cache is examined and restored. No folio spans two windows.
const WINDOW_BYTES: u64 = 8 << 20;
/// The distance from a read within which the kernel may read ahead: twice a generous `read_ahead_kb`.
const READAHEAD_BYTES: u64 = 32 << 20;

/// Returns the parts of a range that are not in the page cache, or none if that is unknown. The range starts at a
/// page, and the parts end at one.
pub fn cold_ranges(file: &OpenFile, range: Range<u64>) -> Vec<Range<u64>> {
    let length = range.end.saturating_sub(range.start) as usize;
    let pages = sys::cached_pages(&file.file, range.start, length).unwrap_or_default();
    let page_size = sys::page_size();
    let mut cold = Vec::new();
    let mut start = range.start;
    for alike in pages.chunk_by(|a, b| a & 1 == b & 1) {
        let end = start + alike.len() as u64 * page_size;
        if alike[0] & 1 == 0 {
            cold.push(start..end);
        }
        start = end;
    }
    cold
}

/// A part of a file. Dropping it evicts the pages that were not cached when it was created.
#[derive(Debug)]
struct Window<'f> {
    file: &'f OpenFile,
    start: u64,
    cold: Vec<Range<u64>>,
}

impl Drop for Window<'_> {
    fn drop(&mut self) {
        for range in &self.cold {
            // The kernel keeps dirty and mapped pages. Only file systems without a cache reject the advice.
            let _ = fadvise(
                &self.file.file,
                range.start,
                NonZeroU64::new(range.end - range.start),
                Advice::DontNeed,
            );
        }
    }
}

/// Evicts the pages that reads in ascending order bring into the cache. A clone delays that for the current range.
#[derive(Clone, Debug)]
pub struct CacheGuard<'f> {
    file: &'f OpenFile,
    windows: Vec<Arc<Window<'f>>>,
}

impl<'f> CacheGuard<'f> {
    /// Creates a guard that covers nothing yet.
    pub fn new(file: &'f OpenFile) -> Self {
        Self { file, windows: Vec::new() }
    }

    /// Prepares for a read of `range`, and restores the cache for the earlier parts of the file.
    pub fn cover(&mut self, range: Range<u64>) {
        let file = self.file;
        let first = range.start / WINDOW_BYTES * WINDOW_BYTES;
        let end = file.size.min(range.end.saturating_add(READAHEAD_BYTES));
        self.windows.retain(|window| window.start >= first);
        for start in (first..end).step_by(WINDOW_BYTES as usize) {
            if self.windows.iter().all(|window| window.start != start) {
                let cold = cold_ranges(file, start..file.size.min(start + WINDOW_BYTES));
                self.windows.push(Arc::new(Window { file, start, cold }));
            }
        }
    }
}
