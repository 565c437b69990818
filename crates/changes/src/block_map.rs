//! Finds the changed blocks of a file by comparing fingerprints, which needs no copy of the old content.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};

use crate::stage::Slot;
use crate::{Error, OpenFile, SEGMENT_BYTES, Stage, for_each};

/// The page size of PostgreSQL.
const MIN_BLOCK_BYTES: u64 = 8 << 10;
/// Blocks are enlarged to keep their number below this, which bounds the memory for up to 256Gi of files.
const MAX_BLOCKS: u64 = 1 << 20;
/// The fingerprint of a block that has not been read.
const UNKNOWN: u64 = 0;

static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; SEGMENT_BYTES]);

thread_local! {
    static SEGMENT: RefCell<Vec<u8>> = RefCell::new(vec![0; SEGMENT_BYTES]);
}

/// The difference between a file and its *base*: the bytes passed to [`BlockMap::extend_base`], which the caller keeps.
#[derive(Debug)]
pub struct BlockMap {
    block_bytes: usize,
    base_size: u64,
    size: u64,
    /// The fingerprint of each block as it was last read.
    fingerprints: Vec<u64>,
    /// The blocks that replace or extend the base, by offset.
    staged: BTreeMap<u64, Slot>,
}

fn fingerprint(block: &[u8]) -> u64 {
    // The seed is random, so that no pair of blocks collides every time.
    static SEED: LazyLock<u64> = LazyLock::new(rand::random);
    blocks::hash::fingerprint(*SEED, block).max(UNKNOWN + 1)
}

impl BlockMap {
    /// Creates the map of an empty base. `total_bytes` is the size of all files that are tracked together.
    pub fn new(total_bytes: u64) -> Self {
        let block_bytes =
            (total_bytes / MAX_BLOCKS).next_power_of_two().clamp(MIN_BLOCK_BYTES, SEGMENT_BYTES as u64);
        Self {
            block_bytes: block_bytes as usize,
            base_size: 0,
            size: 0,
            fingerprints: Vec::new(),
            staged: BTreeMap::new(),
        }
    }

    /// Returns the size of the file when it was last read.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Appends to the base. All segments but the last must have [`SEGMENT_BYTES`].
    pub fn extend_base(&mut self, segment: &[u8]) {
        self.fingerprints.extend(segment.chunks(self.block_bytes).map(fingerprint));
        self.base_size += segment.len() as u64;
        self.size = self.base_size;
    }

    /// Reads the file and stages the blocks that have changed. Returns their total size. `checkpoint` is called
    /// after each segment.
    ///
    /// # Errors
    ///
    /// Fails if reading, staging or `checkpoint` fails. The map is then unusable.
    pub fn update<E: From<Error> + Send>(
        &mut self,
        file: &OpenFile,
        stage: &Stage,
        threads: usize,
        checkpoint: impl Fn() -> Result<(), E> + Sync,
    ) -> Result<u64, E> {
        let block_bytes = self.block_bytes;
        self.size = file.size;
        self.fingerprints.resize(file.size.div_ceil(block_bytes as u64) as usize, UNKNOWN);
        self.staged.split_off(&file.size);
        let (staged, changed_bytes) = (Mutex::new(&mut self.staged), AtomicU64::new(0));
        let staged = || staged.lock().unwrap_or_else(PoisonError::into_inner);
        let hole = fingerprint(&ZEROS[..block_bytes]);
        let segments =
            self.fingerprints.chunks_mut(SEGMENT_BYTES / block_bytes).zip((0..).step_by(SEGMENT_BYTES));
        for_each(threads, segments, |(known, start): (&mut [u64], u64)| {
            SEGMENT.with_borrow_mut(|buffer| {
                let length = (file.size - start).min(SEGMENT_BYTES as u64) as usize;
                let has_data = file.read_unless_hole(&mut buffer[..length], start)?;
                let blocks = if has_data { &buffer[..length] } else { &ZEROS[..length] }.chunks(block_bytes);
                for ((block, known), offset) in blocks.zip(known).zip((start..).step_by(block_bytes)) {
                    let current =
                        if has_data || block.len() < block_bytes { fingerprint(block) } else { hole };
                    let is_new_hole = !has_data && *known == UNKNOWN && offset >= self.base_size;
                    if std::mem::replace(known, current) != current && !is_new_hole {
                        let previous = staged().remove(&offset);
                        let slot = stage.write(block, previous.as_ref())?;
                        staged().insert(offset, slot);
                        changed_bytes.fetch_add(block.len() as u64, Ordering::Relaxed);
                    }
                }
                checkpoint()
            })
        })?;
        Ok(changed_bytes.into_inner())
    }

    /// Returns the number of bytes in `range` that come from staged blocks.
    pub fn staged_bytes(&self, range: &Range<u64>) -> u64 {
        self.overlapping(range)
            .map(|(block, _)| block.end.min(range.end) - block.start.max(range.start))
            .sum()
    }

    /// Copies the staged blocks over `buffer`, which has the base's bytes at `offset`, and zeros beyond the base.
    ///
    /// # Errors
    ///
    /// Fails if the stage cannot be read.
    pub fn apply(&self, stage: &Stage, buffer: &mut [u8], offset: u64) -> Result<(), Error> {
        let range = offset..offset + buffer.len() as u64;
        for (block, slot) in self.overlapping(&range) {
            let bytes = stage.read(slot, (block.end - block.start) as usize)?;
            let (start, end) = (block.start.max(range.start), block.end.min(range.end));
            let relative_to = |origin: u64| (start - origin) as usize..(end - origin) as usize;
            buffer[relative_to(offset)].copy_from_slice(&bytes[relative_to(block.start)]);
        }
        Ok(())
    }

    /// Returns the staged blocks that overlap a range within the file.
    fn overlapping(&self, range: &Range<u64>) -> impl Iterator<Item = (Range<u64>, &Slot)> {
        let block_bytes = self.block_bytes as u64;
        let blocks = self.staged.range(range.start - range.start % block_bytes..range.end);
        blocks.map(move |(start, slot)| (*start..(start + block_bytes).min(self.size), slot))
    }
}
