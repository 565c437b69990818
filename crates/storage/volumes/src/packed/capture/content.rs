//! Stores the blocks of a file that differ from those of its previous version.

use std::io;
use std::ops::Range;

use fs_tree::{CacheGuard, MIN_TRACKED_BYTES, OpenFile, at_idle_priority};
use rustix::fs::{Advice, fadvise};

use crate::copy::round::{CHUNK_BYTES, Limits, Round, prefetched};
use crate::integrity::Repair;
use crate::packed::pool::{BadBlock, Pool};
use crate::packed::runs::{self, BLOCK, Cursor, HOLE};
use crate::packed::uncached;

/// Writeback starts after this many bytes, which also keeps a first snapshot from filling the page cache.
const WRITEBACK_BYTES: u64 = 16 << 20;

/// One pass over ranges of a file.
pub(super) struct Update<'u> {
    file: &'u OpenFile,
    path: &'u [u8],
    old: Cursor<'u>,
    pub(super) new: Vec<u64>,
    /// The ranges whose intact blocks differed from the file, if they are needed.
    pub(super) differing: Option<Vec<Range<u64>>>,
    /// Set for a scrub.
    cache: Option<CacheGuard<'u>>,
}

impl<'u> Update<'u> {
    pub(super) fn new(file: &'u OpenFile, path: &'u [u8], old: &'u [u64]) -> Self {
        Self { file, path, old: Cursor::new(old), new: Vec::new(), differing: None, cache: None }
    }

    /// Makes the pass list its differences, and read without disturbing applications.
    pub(super) fn for_scrub(self) -> Self {
        Self { differing: Some(Vec::new()), cache: Some(CacheGuard::new(self.file)), ..self }
    }

    fn is_scrub(&self) -> bool {
        self.cache.is_some()
    }

    fn at_priority<T>(&self, read: impl FnOnce() -> T) -> T {
        if self.is_scrub() { at_idle_priority(read) } else { read() }
    }

    /// Returns the ranges in order. A scrub prefetches none, because their pages would pass for cached ones.
    fn schedule<'r>(&self, ranges: &'r [Range<u64>]) -> Box<dyn Iterator<Item = Range<u64>> + 'r>
    where
        'u: 'r,
    {
        if !self.is_scrub() {
            return Box::new(prefetched(self.file, ranges));
        }
        let _ = fadvise(&self.file.file, 0, None, Advice::Random);
        Box::new(ranges.iter().cloned())
    }
}

/// The relation of a block that has been read to the stored one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Same,
    Different,
    /// The stored block has not been read, or is damaged.
    Unknown,
}

pub(super) struct Store<'a> {
    pub(super) pool: Pool,
    pub(super) base_has_checksums: bool,
    /// Whether large files are read with direct I/O.
    pub(super) bypasses_cache: bool,
    /// Whether blocks are only counted.
    pub(super) is_dry_run: bool,
    pub(super) stored_bytes: u64,
    /// The result of the current round.
    pub(super) changed_bytes: u64,
    /// Reports damage to the base.
    repair: Repair,
    limits: Limits<'a>,
    unflushed_bytes: u64,
    new: uncached::Buffer,
    old: uncached::Buffer,
}

fn bytes(blocks: Range<u64>) -> Range<usize> {
    (blocks.start * BLOCK) as usize..(blocks.end * BLOCK) as usize
}

impl<'a> Store<'a> {
    pub(super) fn new(pool: Pool, base_has_checksums: bool, repair: Repair, limits: Limits<'a>) -> Self {
        Self {
            pool,
            base_has_checksums,
            bypasses_cache: false,
            is_dry_run: false,
            stored_bytes: 0,
            changed_bytes: 0,
            repair,
            limits,
            unflushed_bytes: 0,
            new: uncached::Buffer::new(CHUNK_BYTES as usize),
            old: uncached::Buffer::new(CHUNK_BYTES as usize),
        }
    }

    /// Reads `ranges`, which are sorted by their start, and shares the rest of the file. `compares` tells from the size
    /// of a range whether its old blocks are read.
    pub(super) fn update<'u>(
        &mut self,
        round: &Round<'_>,
        mut update: Update<'u>,
        ranges: &[Range<u64>],
        compares: impl Fn(u64) -> bool,
    ) -> io::Result<Update<'u>> {
        let file = update.file;
        let mut next = 0;
        for range in update.schedule(ranges) {
            let end = range.end.min(file.size).div_ceil(BLOCK);
            let length = range.end - range.start;
            update.old.share(next..range.start / BLOCK, &mut update.new);
            next = next.max(range.start / BLOCK);
            while next < end {
                let skips_holes = length > CHUNK_BYTES || length == file.size;
                let data = if skips_holes { file.next_extent(next * BLOCK) } else { next * BLOCK..range.end };
                let start = end.min(data.start / BLOCK);
                runs::push(&mut update.new, start - next, HOLE);
                next = end.min(data.end.div_ceil(BLOCK));
                for first in (start..next).step_by((CHUNK_BYTES / BLOCK) as usize) {
                    self.store(&mut update, first..next.min(first + CHUNK_BYTES / BLOCK), compares(length))?;
                    if round.is_live && self.unflushed_bytes >= WRITEBACK_BYTES {
                        self.unflushed_bytes = 0;
                        self.pool.drop_cache();
                    }
                }
            }
        }
        update.old.share(next..file.size.div_ceil(BLOCK), &mut update.new);
        Ok(update)
    }

    /// Reads at most one chunk, and stores its blocks unless they equal the old ones.
    fn store(&mut self, update: &mut Update<'_>, blocks: Range<u64>, compares: bool) -> io::Result<()> {
        let count = blocks.end - blocks.start;
        let offset = blocks.start * BLOCK;
        let length = (count * BLOCK).min(update.file.size - offset);
        let mut old_runs = Vec::new();
        update.old.share(blocks, &mut old_runs);
        let (data, padding) = self.new[bytes(0..count)].split_at_mut(length as usize);
        if let Some(cache) = &mut update.cache {
            cache.cover(offset..offset + length);
        }
        let Self { pool, old, base_has_checksums, .. } = self;
        let file = update.file;
        let damaged = if self.bypasses_cache && file.size >= MIN_TRACKED_BYTES {
            std::thread::scope(|scope| {
                let live = scope.spawn(|| uncached::read_direct(file, data, offset));
                let damaged = compares.then(|| pool.read_uncached(&old_runs, old, *base_has_checksums));
                live.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map(|()| damaged)
            })?
        } else {
            update.at_priority(|| file.read_data(data, offset))?;
            compares.then(|| update.at_priority(|| pool.read_checked(&old_runs, old, *base_has_checksums)))
        };
        blocks::clear(padding);
        if update.is_scrub() {
            pool.evict(&old_runs);
        }
        let comparisons = match damaged.transpose()? {
            Some(damaged) => self.compare(update.path, offset, count, damaged),
            None => vec![Comparison::Unknown; count as usize],
        };
        let mut old_runs = Cursor::new(&old_runs);
        let mut start = 0;
        let mut written = 0;
        for alike in comparisons.chunk_by(|a, b| a == b) {
            let end = start + alike.len() as u64;
            if alike[0] == Comparison::Same {
                self.share(&mut old_runs, start..end, &mut update.new)?;
            } else {
                written += self.write(start..end, &mut update.new)?;
            }
            if alike[0] == Comparison::Different
                && let Some(differing) = update.differing.as_mut()
            {
                differing.push(offset + start * BLOCK..offset + end * BLOCK);
            }
            start = end;
        }
        self.changed_bytes += written;
        self.unflushed_bytes += written;
        self.limits.check(&self.pool.file, if self.is_dry_run { 0 } else { written })
    }

    /// Compares the blocks that have been read with the stored ones, and repairs those if they are damaged.
    fn compare(&mut self, path: &[u8], offset: u64, count: u64, damaged: Vec<BadBlock>) -> Vec<Comparison> {
        let compare =
            |block: u64| match self.new[bytes(block..block + 1)] == self.old[bytes(block..block + 1)] {
                true => Comparison::Same,
                false => Comparison::Different,
            };
        let mut comparisons: Vec<_> = (0..count).map(compare).collect();
        for bad in damaged {
            let block = bytes(bad.index..bad.index + 1);
            let position = offset + bad.index * BLOCK;
            if self.pool.repair(bad.address, &mut self.old[block.clone()], &self.new[block]) {
                comparisons[bad.index as usize] = Comparison::Same;
                self.repair.succeed(path, position);
            } else {
                // The new snapshot does not depend on the block.
                comparisons[bad.index as usize] = Comparison::Unknown;
                self.repair.report(path, position);
            }
        }
        comparisons
    }

    fn share(&self, old: &mut Cursor<'_>, mut blocks: Range<u64>, runs: &mut Vec<u64>) -> io::Result<()> {
        while !blocks.is_empty() {
            let (count, address) = old.first(blocks.clone());
            if !self.base_has_checksums && !self.is_dry_run && address != HOLE {
                self.pool.checksums.set(address, &self.new[bytes(blocks.start..blocks.start + count)])?;
            }
            runs::push(runs, count, address);
            blocks.start += count;
        }
        Ok(())
    }

    /// Returns the size of the blocks.
    fn write(&mut self, blocks: Range<u64>, runs: &mut Vec<u64>) -> io::Result<u64> {
        let data = &self.new[bytes(blocks.clone())];
        if self.is_dry_run {
            self.stored_bytes +=
                data.chunks(BLOCK as usize).filter(|block| !blocks::is_zero(block)).count() as u64 * BLOCK;
            runs::push(runs, blocks.end - blocks.start, HOLE);
        } else {
            self.pool.write(data, runs)?;
        }
        Ok(data.len() as u64)
    }
}
