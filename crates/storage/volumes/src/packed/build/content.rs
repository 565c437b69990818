//! Turns ranges of bytes into blocks, and stores those that differ from the snapshot's.

use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;

use rustix::fs::fstatvfs;
use rustix::io::Errno;

use super::Builder;
use crate::packed::runs::{self, BLOCK, Cursor};
use crate::packed::uncached;

const BLOCK_BYTES: usize = BLOCK as usize;

/// A block that several ranges share.
pub(super) struct PartialBlock {
    /// It is shorter at the end of a file.
    data: Vec<u8>,
    filled: usize,
}

/// The snapshot's blocks in the places of several ranges.
pub(super) struct OldBlocks {
    buffer: uncached::Buffer,
    parts: Vec<OldPart>,
}

struct OldPart {
    /// The number of the first block in its file.
    first: u64,
    runs: Vec<u64>,
    /// The position in the buffer, in blocks.
    blocks: Range<u64>,
    is_usable: bool,
}

/// The snapshot's blocks in the place of one range.
pub(super) struct Old<'o> {
    part: &'o OldPart,
    data: &'o [u8],
}

impl OldBlocks {
    /// Returns `None` if the snapshot has no data there, or that is damaged.
    pub(super) fn part(&self, index: usize) -> Option<Old<'_>> {
        let part = &self.parts[index];
        let bytes = (part.blocks.start * BLOCK) as usize..(part.blocks.end * BLOCK) as usize;
        part.is_usable.then(|| Old { part, data: &self.buffer[bytes] })
    }
}

impl<'o> Old<'o> {
    /// Returns a range of the file.
    pub(super) fn bytes(&self, range: &Range<u64>) -> &'o [u8] {
        &self.data[(range.start - self.part.first * BLOCK) as usize..][..(range.end - range.start) as usize]
    }

    /// Returns whether a block has this data, and then only zeros.
    fn has(&self, block: u64, data: &[u8]) -> bool {
        let stored = self.bytes(&(block * BLOCK..(block + 1) * BLOCK));
        stored.strip_prefix(data).is_some_and(blocks::is_zero)
    }
}

impl Builder {
    /// Reads the blocks of all parts together, because most follow each other in the pool.
    pub(super) fn read_old(&self, parts: &[(&[u8], Range<u64>)]) -> io::Result<OldBlocks> {
        let mut found = Vec::new();
        let mut joined = Vec::new();
        let mut end = 0;
        for (path, range) in parts {
            let runs = self.entries.lock().old_runs(path, range)?;
            let start = end;
            for &[count, address] in runs.as_chunks().0 {
                runs::push(&mut joined, count, address);
                end += count;
            }
            let is_usable = runs::stored(&runs).next().is_some();
            found.push(OldPart { first: range.start / BLOCK, runs, blocks: start..end, is_usable });
        }
        let mut buffer = uncached::Buffer::new((end * BLOCK) as usize);
        for bad in self.pool.read_uncached(&joined, &mut buffer, true)? {
            let index = found.partition_point(|part| part.blocks.end <= bad.index);
            found[index].is_usable = false;
        }
        self.pool.evict(&joined);
        Ok(OldBlocks { buffer, parts: found })
    }

    /// Adds a range of a file, which [`Builder::read_old`] has checked.
    pub(super) fn store(
        &self,
        path: &[u8],
        offset: u64,
        data: &[u8],
        old: Option<&Old<'_>>,
    ) -> io::Result<()> {
        let size = self.entries.lock().size(path)?;
        let end = offset + data.len() as u64;
        let whole_start = offset.next_multiple_of(BLOCK).min(end);
        let whole_end = if end == size { end } else { (end / BLOCK * BLOCK).max(whole_start) };
        let (head, rest) = data.split_at((whole_start - offset) as usize);
        let (whole, tail) = rest.split_at((whole_end - whole_start) as usize);
        self.store_blocks(path, whole_start / BLOCK, whole, old)?;
        for (offset, data) in [(offset, head), (whole_end, tail)] {
            if let Some(block) = self.fill_partial_block(path, size, offset, data) {
                self.store_blocks(path, offset / BLOCK, &block, old)?;
            }
        }
        Ok(())
    }

    /// Adds bytes to their block, and returns that once it is complete.
    fn fill_partial_block(&self, path: &[u8], size: u64, offset: u64, data: &[u8]) -> Option<Vec<u8>> {
        if data.is_empty() {
            return None;
        }
        let key = (path.to_vec(), offset / BLOCK);
        let length = BLOCK.min(size - key.1 * BLOCK) as usize;
        let mut partial_blocks = self.partial_blocks.lock();
        let mut block =
            partial_blocks.remove(&key).unwrap_or_else(|| PartialBlock { data: vec![0; length], filled: 0 });
        block.data[(offset % BLOCK) as usize..][..data.len()].copy_from_slice(data);
        block.filled += data.len();
        if block.filled >= length {
            return Some(block.data);
        }
        partial_blocks.insert(key, block);
        None
    }

    /// Stores the blocks that are still incomplete.
    pub(super) fn store_partial_blocks(&self) -> io::Result<()> {
        let remaining = std::mem::take(&mut *self.partial_blocks.lock());
        for ((path, number), PartialBlock { data, .. }) in remaining {
            let range = number * BLOCK..number * BLOCK + data.len() as u64;
            let stored = self.read_old(&[(&path[..], range)])?;
            self.store_blocks(&path, number, &data, stored.part(0).as_ref())?;
        }
        Ok(())
    }

    /// Shares or stores blocks from the number `first` on. Only the last one of a file may be short.
    fn store_blocks(&self, path: &[u8], first: u64, data: &[u8], old: Option<&Old<'_>>) -> io::Result<()> {
        let blocks = data.chunks(BLOCK_BYTES).zip(first..);
        let is_same =
            Vec::from_iter(blocks.map(|(block, number)| old.is_some_and(|old| old.has(number, block))));
        let mut placed = Vec::new();
        let mut start = 0;
        for alike in is_same.chunk_by(|a, b| a == b) {
            let end = start + alike.len();
            match old.filter(|_| alike[0]) {
                Some(Old { part, .. }) => {
                    let skipped = first - part.first;
                    Cursor::new(&part.runs).share(skipped + start as u64..skipped + end as u64, &mut placed);
                }
                None => self.write_blocks(
                    &data[start * BLOCK_BYTES..data.len().min(end * BLOCK_BYTES)],
                    &mut placed,
                )?,
            }
            start = end;
        }
        self.entries.lock().place(path, first, &placed)
    }

    fn write_blocks(&self, data: &[u8], runs: &mut Vec<u64>) -> io::Result<()> {
        if fstatvfs(&self.pool.file).map(|stat| stat.f_bavail * stat.f_frsize)? < self.headroom {
            return Err(Errno::NOSPC.into());
        }
        let mut padded = data.to_vec();
        padded.resize(data.len().next_multiple_of(BLOCK_BYTES), 0);
        self.stored_bytes.fetch_add(padded.len() as u64, Ordering::Relaxed);
        self.pool.write(&padded, runs)
    }
}
