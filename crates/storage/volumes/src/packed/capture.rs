//! Packs a tree in rounds. Each round writes a whole map, which shares all that has not changed with the one before.

use std::collections::HashSet;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::time::SystemTime;

use fs_tree::entry::EntryKind;
use fs_tree::scrub::{self, Scrub};
use fs_tree::{Item, OpenFile};
use rustix::fs::{Advice, fadvise};

use super::map::{Index, MapWriter};
use super::node::{self, Node};
use super::pool::Pool;
use super::runs::{self, BLOCK, Cursor, HOLE};
use crate::copy::round::{CHUNK_BYTES, Limits, MIN_TRACKED_BYTES, Round, prefetched};

/// A written range up to this size is stored without reading its old content, which is unlikely to be the same.
const MAX_UNCOMPARED_BYTES: u64 = 64 << 10;
/// Writeback starts after this many bytes, which also keeps a first snapshot from filling the page cache.
const WRITEBACK_BYTES: u64 = 16 << 20;

/// A packed copy in progress.
pub(crate) struct Capture<'a> {
    pool: Pool,
    base: Index,
    limits: Limits<'a>,
    /// Whether the share of the scrub that is due has been compared.
    is_scrubbed: bool,
    /// The result of the current round.
    changed_bytes: u64,
    unflushed_bytes: u64,
    buffers: [Vec<u8>; 2],
}

/// One pass over ranges of a file.
struct Update<'u> {
    file: &'u OpenFile,
    old: Cursor<'u>,
    new: Vec<u64>,
    /// The ranges that have been stored again, if they are needed.
    differing: Option<Vec<Range<u64>>>,
}

impl<'u> Update<'u> {
    fn new(file: &'u OpenFile, old: &'u [u64]) -> Self {
        Self { file, old: Cursor::new(old), new: Vec::new(), differing: None }
    }
}

impl<'a> Capture<'a> {
    pub(super) fn new(pool: Pool, base: Index, limits: Limits<'a>) -> Self {
        let buffers = [(); 2].map(|()| vec![0; CHUNK_BYTES as usize]);
        Self { pool, base, limits, is_scrubbed: false, changed_bytes: 0, unflushed_bytes: 0, buffers }
    }

    /// Returns whether there is no earlier snapshot to share blocks with.
    pub(crate) fn is_first(&self) -> bool {
        self.base.map.pages.is_empty()
    }

    /// Stores the changes since the last round, and returns their size. No round follows a successful frozen one.
    pub(crate) fn round(&mut self, round: &Round<'_>) -> io::Result<u64> {
        let listing = round.root.scan(round.is_live)?;
        let settled = round.settle(&listing, |item| {
            let known = self.base.find(&self.pool, &node::key(&item.listed.entry))?;
            Ok(known.is_none_or(|known| known.mark().is_none() && !known.is_current(&item.listed.entry)))
        })?;
        let (mut cursor, mut scrub) = (scrub::Cursor(self.base.map.scrubbed_at), Scrub::default());
        if round.is_live && !std::mem::replace(&mut self.is_scrubbed, true) {
            scrub = Scrub::new(cursor, SystemTime::now());
            cursor = scrub.cursor();
        }
        let (mut map, mut vanished) = (MapWriter::new(&self.base.map, cursor.0), HashSet::new());
        for (item, is_settled) in listing.items().zip(settled) {
            let node = match &item.kind {
                EntryKind::File(_) => self.file(round, &item, is_settled, &scrub)?,
                EntryKind::HardLink(first) if vanished.contains(first) => None,
                _ => Some(Node::new(item.entry(), &item.listed.entry, None)),
            };
            match node {
                Some(node) => map.push(&self.pool, &node)?,
                None => drop(vanished.insert(item.path)),
            }
        }
        self.base = Index::default();
        self.base.map = map.finish(&self.pool)?;
        if round.is_live {
            // Otherwise a flush of the volume during the freeze could wait for these writes.
            // A failed sync is a fault of the device, even with ENOSPC.
            self.pool.file.sync_data().map_err(io::Error::other)?;
            self.base = Index::new(&self.pool, std::mem::take(&mut self.base.map))?;
        }
        Ok(std::mem::take(&mut self.changed_bytes))
    }

    /// Returns `None` if the file has disappeared.
    fn file(
        &mut self,
        round: &Round<'_>,
        item: &Item<'_>,
        is_settled: bool,
        scrub: &Scrub,
    ) -> io::Result<Option<Node>> {
        let (listed, size) = (&item.listed.entry, item.listed.entry.version.size);
        let mut known = self.base.find(&self.pool, &node::key(listed))?;
        let (is_current, since) =
            known.as_ref().map_or((false, None), |known| (known.is_current(listed), known.mark()));
        let due = scrub.due(listed.key, size);
        if let Some(mut node) = known.take_if(|_| is_current && size < MIN_TRACKED_BYTES && due.is_empty()) {
            node.path.clone_from(&item.path);
            return Ok(Some(node));
        }
        let Some(file) = round.open(item)? else { return Ok(None) };
        // A new file may have reused the inode of an unrelated one, and resemble the file that it has replaced.
        let changes = round.changes(&file, listed.key, since, is_current)?;
        if changes.ranges.is_none() && known.as_ref().is_none_or(|known| known.path != item.path) {
            known = self.base.find(&self.pool, &item.path)?.or(known);
        }
        let (known, is_whole) = (known.unwrap_or_default(), changes.ranges.is_none());
        let mut ranges = changes.ranges.unwrap_or_else(|| std::iter::once(0..size).collect());
        if let Some(old_size) = known.size().filter(|old_size| !is_whole && *old_size != size) {
            // The last block is padded with zeros.
            ranges.push(old_size.min(size) / BLOCK * BLOCK..size);
            ranges.sort_by_key(|range| range.start);
        }
        let mut node = Node::new(item.file_entry(&file)?, listed, changes.mark);
        node.settled_at = i64::try_from(listed.version.ctime).ok().filter(|_| is_current || is_settled);
        let compares = |bytes| is_whole || round.is_live && bytes > MAX_UNCOMPARED_BYTES;
        node.runs = self.update(round, Update::new(&file, &known.runs), &ranges, compares)?.new;
        if is_whole && changes.mark.is_some() {
            self.changed_bytes += size;
        }
        if !is_whole && !due.is_empty() {
            let update = Update { differing: Some(Vec::new()), ..Update::new(&file, &node.runs) };
            let Update { new, differing, .. } = self.update(round, update, &due, |_| true)?;
            let (tracker, differing) = (round.root.tracker(), differing.unwrap_or_default());
            let is_missed =
                since.is_some_and(|since| scrub::confirm(tracker, &file, listed.key, since, &differing));
            // Another round follows a long scrub, and a missed write, after which everything is read.
            self.changed_bytes +=
                if is_missed { 1 << 40 } else { due.iter().map(|due| due.end - due.start).sum() };
            node.runs = new;
        }
        Ok(Some(node))
    }

    /// Reads `ranges`, which are sorted by their start, and shares the rest of the file.
    fn update<'u>(
        &mut self,
        round: &Round<'_>,
        mut update: Update<'u>,
        ranges: &[Range<u64>],
        compares: impl Fn(u64) -> bool,
    ) -> io::Result<Update<'u>> {
        let (file, mut next) = (update.file, 0);
        for range in prefetched(file, ranges) {
            let (end, bytes) = (range.end.min(file.size).div_ceil(BLOCK), range.end - range.start);
            update.old.share(next..range.start / BLOCK, &mut update.new);
            next = next.max(range.start / BLOCK);
            while next < end {
                let skips_holes = bytes > CHUNK_BYTES || bytes == file.size;
                let data = if skips_holes { file.next_extent(next * BLOCK) } else { next * BLOCK..range.end };
                let start = end.min(data.start / BLOCK);
                runs::push(&mut update.new, start - next, HOLE);
                next = end.min(data.end.div_ceil(BLOCK));
                for first in (start..next).step_by((CHUNK_BYTES / BLOCK) as usize) {
                    self.store(&mut update, first..next.min(first + CHUNK_BYTES / BLOCK), compares(bytes))?;
                    if round.is_live && self.unflushed_bytes >= WRITEBACK_BYTES {
                        self.unflushed_bytes = 0;
                        fadvise(&self.pool.file, 0, None, Advice::DontNeed)?;
                    }
                }
            }
        }
        update.old.share(next..file.size.div_ceil(BLOCK), &mut update.new);
        Ok(update)
    }

    /// Reads at most one chunk, and stores its blocks unless they equal the old ones.
    fn store(&mut self, update: &mut Update<'_>, blocks: Range<u64>, compares: bool) -> io::Result<()> {
        let bytes = |blocks: Range<u64>| (blocks.start * BLOCK) as usize..(blocks.end * BLOCK) as usize;
        let (count, offset, mut old_runs) = (blocks.end - blocks.start, blocks.start * BLOCK, Vec::new());
        let [new, old] = self.buffers.each_mut().map(|buffer| &mut buffer[bytes(0..count)]);
        let (data, padding) = new.split_at_mut((count * BLOCK).min(update.file.size - offset) as usize);
        update.file.read_data(data, offset)?;
        blocks::clear(padding);
        update.old.share(blocks, &mut old_runs);
        // Blocks that have become unreadable are stored again.
        let compares = compares && self.pool.read(&old_runs, old).is_ok();
        let is_same = |block: u64| compares && new[bytes(block..block + 1)] == old[bytes(block..block + 1)];
        let (mut old_runs, mut start, mut written) = (Cursor::new(&old_runs), 0, 0);
        while start < count {
            let is_shared = is_same(start);
            let end = (start + 1..count).find(|block| is_same(*block) != is_shared).unwrap_or(count);
            if is_shared {
                old_runs.share(start..end, &mut update.new);
            } else {
                self.pool.write(&new[bytes(start..end)], &mut update.new)?;
                written += (end - start) * BLOCK;
                if let Some(differing) = update.differing.as_mut().filter(|_| compares) {
                    differing.push(offset + start * BLOCK..offset + end * BLOCK);
                }
            }
            start = end;
        }
        self.changed_bytes += written;
        self.unflushed_bytes += written;
        self.limits.check(&self.pool.file, written)
    }

    /// Frees the blocks that only earlier rounds used, and writes the map durably.
    pub(crate) fn finish(self, path: &Path) -> io::Result<()> {
        let mut unused = self.pool.added.take();
        self.base.map.pages.iter().try_for_each(|page| page.keep(&self.pool, &mut unused))?;
        self.pool.free(&unused)?;
        self.base.map.write(path)
    }
}
