//! Reads the files of a packed copy, and verifies every block.

use std::io;
use std::ops::Range;
use std::path::Path;

use blocks::hash::{Hash, hash};
use fs_tree::{StoredFile, StoredTree, Visit, align, split};

use super::map::Map;
use super::node::Node;
use super::pool::Pool;
use super::runs::{self, BLOCK, HOLE};
use super::{MAP, uncached};
use crate::copy::round::{CHUNK_BYTES, Limits};
use crate::integrity::Repair;
use crate::{Backing, VolumeSpec};

/// The size up to which the files of a page are read together.
const MAX_PREFETCHED_BYTES: u64 = 64 << 10;

/// An open packed copy. It stays readable even if it is deleted.
pub(crate) struct Packed {
    pub(super) pool: Pool,
    pub(super) map: Map,
    pub(crate) repair: Repair,
}

impl Packed {
    pub(crate) fn open(dir: &Path, repair: Repair) -> io::Result<Self> {
        let pool = Pool::open(dir)?;
        pool.drop_cache();
        let map = Map::read(&dir.join(MAP)).or_else(|error| match error.kind() {
            io::ErrorKind::InvalidData => repair.fail_entries().and(Err(error)),
            _ => Err(error),
        })?;
        Ok(Self { pool, map, repair })
    }

    /// Returns the space that a plain volume with this content takes.
    pub(super) fn copy_space(&self, volume: &VolumeSpec) -> u64 {
        if volume.backing == Backing::Image { volume.capacity_bytes } else { self.map.data_bytes }
    }

    /// Returns whether it is the image of a block volume.
    pub(crate) fn is_image(&self) -> bool {
        let nodes = self.map.pages.first().and_then(|page| page.read(&self.pool).ok()).unwrap_or_default();
        nodes.first().is_some_and(|root| root.size().is_some())
    }

    /// Visits the entries in traversal order. A salvage skips those that are damaged.
    pub(super) fn for_each_node(&self, mut visit: impl FnMut(Node) -> io::Result<()>) -> io::Result<()> {
        self.for_each_page(|nodes| nodes.into_iter().try_for_each(&mut visit))
    }

    /// Like [`Packed::for_each_node`], with the entries of one page at a time.
    pub(super) fn for_each_page(&self, mut visit: impl FnMut(Vec<Node>) -> io::Result<()>) -> io::Result<()> {
        for page in &self.map.pages {
            match page.read(&self.pool) {
                Ok(nodes) => visit(nodes)?,
                Err(_) => self.repair.fail_entries()?,
            }
        }
        Ok(())
    }

    /// Visits the entries that are wanted, for a visitor that reads their content. Small files are read together.
    pub(crate) fn read_wanted(&self, is_wanted: &dyn Fn(&[u8]) -> bool, visit: Visit<'_>) -> io::Result<()> {
        let is_small = |node: &Node| node.size().is_some_and(|size| size <= MAX_PREFETCHED_BYTES);
        self.for_each_page(|mut nodes| {
            nodes.retain(|node| is_wanted(&node.path));
            let small = nodes.iter().filter(|node| is_small(node));
            let prefetched = self.pool.prefetch(small.flat_map(|node| runs::stored(&node.runs)));
            nodes.iter().try_for_each(|node| self.visit(node, is_small(node), visit))?;
            self.pool.evict(&prefetched);
            Ok(())
        })
    }

    fn visit(&self, node: &Node, is_prefetched: bool, visit: Visit<'_>) -> io::Result<()> {
        let ends = node.runs.as_chunks().0.iter().scan(0, |end, [length, _]| {
            *end += length;
            Some(*end)
        });
        let file = PackedFile { packed: self, node, ends: ends.collect(), is_prefetched };
        visit(node.entry()?, node.size().map(|_| &file as &dyn StoredFile))
    }

    /// Fills `buffer` with whole blocks, which a file has from its block `first` on.
    pub(super) fn read(&self, node: &Node, first: u64, runs: &[u64], buffer: &mut [u8]) -> io::Result<()> {
        for bad in self.pool.read_checked(runs, buffer, self.map.has_checksums)? {
            let block = &mut buffer[(bad.index * BLOCK) as usize..][..BLOCK as usize];
            let offset = (first + bad.index) * BLOCK;
            let live = if self.map.has_checksums { self.repair.live_page(&node.path, offset) } else { None };
            if live.is_some_and(|live| self.pool.repair(bad.address, block, &live)) {
                self.repair.succeed(&node.path, offset);
            } else {
                let end = node.size().unwrap_or(u64::MAX).min(offset + BLOCK);
                self.repair.fail(&node.path, offset..end)?;
            }
        }
        Ok(())
    }

    /// Reads the blocks that a `verified` map does not have from the disk, and repairs them where that is possible.
    pub(super) fn verify(&self, verified: &Map, limits: &Limits<'_>) -> io::Result<()> {
        let unverified = self.map.blocks_missing_from(verified, &self.pool)?;
        let mut buffer = vec![0; CHUNK_BYTES as usize];
        self.for_each_page(|nodes| {
            let mut parts = Vec::new();
            for node in &nodes {
                for (blocks, address) in runs::pieces(&node.runs, CHUNK_BYTES / BLOCK) {
                    let stored = unverified.within(address..address + (blocks.end - blocks.start));
                    parts
                        .extend(stored.map(|stored| (node, blocks.start + (stored.start - address), stored)));
                }
            }
            for batch in parts.chunks(uncached::BATCH) {
                self.pool.prefetch(batch.iter().map(|(_, _, stored)| stored.clone()));
                for (node, first, stored) in batch {
                    self.read(node, *first, &[stored.end - stored.start, stored.start], &mut buffer)?;
                    limits.check(&self.pool.file, 0)?;
                }
            }
            Ok(())
        })
    }
}

impl StoredTree for Packed {
    fn for_each(&self, visit: Visit<'_>) -> io::Result<()> {
        self.for_each_node(|node| self.visit(&node, false, visit))
    }
}

struct PackedFile<'a> {
    packed: &'a Packed,
    node: &'a Node,
    /// The block after each run.
    ends: Vec<u64>,
    /// Whether its blocks are evicted from the cache together with those of other files.
    is_prefetched: bool,
}

impl PackedFile<'_> {
    /// Returns the runs of the blocks that overlap a range of bytes.
    fn runs(&self, bytes: &Range<u64>) -> Vec<u64> {
        let blocks = bytes.start / BLOCK..bytes.end.div_ceil(BLOCK);
        let skipped = self.ends.partition_point(|end| *end <= blocks.start);
        let start = skipped.checked_sub(1).map_or(0, |last| self.ends[last]);
        let mut found = Vec::new();
        runs::Cursor::new(&self.node.runs[2 * skipped..])
            .share(blocks.start - start..blocks.end - start, &mut found);
        found
    }
}

impl StoredFile for PackedFile<'_> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        for part in split(offset..offset + buffer.len() as u64, CHUNK_BYTES) {
            let first = part.start / BLOCK;
            let mut data = vec![0; ((part.end.div_ceil(BLOCK) - first) * BLOCK) as usize];
            let runs = self.runs(&part);
            self.packed.read(self.node, first, &runs, &mut data)?;
            if !self.is_prefetched {
                self.packed.pool.evict(&runs);
            }
            let wanted = &mut buffer[(part.start - offset) as usize..(part.end - offset) as usize];
            wanted.copy_from_slice(&data[(part.start % BLOCK) as usize..][..wanted.len()]);
        }
        Ok(())
    }

    fn data_ranges(&self) -> io::Result<Vec<Range<u64>>> {
        let pieces = runs::pieces(&self.node.runs, CHUNK_BYTES / BLOCK);
        let ranges: Vec<_> = pieces.map(|(blocks, _)| blocks.start * BLOCK..blocks.end * BLOCK).collect();
        Ok(align(&ranges, 1, self.node.size().unwrap_or(0)))
    }

    /// The addresses are not reused while the pool is open.
    fn identity(&self, range: Range<u64>) -> Option<Hash> {
        let runs = self.runs(&range);
        let is_hole = runs.as_chunks().0.iter().all(|&[_, address]| address == HOLE);
        let (device, inode) = if is_hole { (0, 0) } else { self.packed.pool.id };
        let numbers = [device, inode, range.start, range.end].into_iter().chain(runs);
        Some(hash(&Vec::from_iter(numbers.flat_map(u64::to_le_bytes))))
    }
}
