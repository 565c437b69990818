//! Keeps the blocks of a file that have changed since it was first read.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};

use crate::stage::Slot;
use crate::{Error, Fingerprints, OpenFile, Stage};

/// The difference between a file and its *base*: the bytes passed to [`BlockMap::extend_base`], which the caller keeps.
#[derive(Debug)]
pub struct BlockMap {
    base_size: u64,
    size: u64,
    fingerprints: Fingerprints,
    /// The blocks that replace or extend the base, by offset.
    staged: BTreeMap<u64, Slot>,
}

impl BlockMap {
    /// Creates the map of an empty base. `total_bytes` is the size of all files that are tracked together.
    pub fn new(total_bytes: u64) -> Self {
        static SEED: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0));
        Self {
            base_size: 0,
            size: 0,
            fingerprints: Fingerprints::new(*SEED, total_bytes),
            staged: BTreeMap::new(),
        }
    }

    /// Returns the size of the file when it was last read.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Appends to the base. All segments but the last must have [`crate::SEGMENT_BYTES`].
    pub fn extend_base(&mut self, segment: &[u8]) {
        self.fingerprints.extend_from_data(segment);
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
        let block_bytes = self.fingerprints.block_bytes();
        self.size = file.size;
        self.staged.split_off(&file.size);
        let (staged, changed_bytes) = (Mutex::new(&mut self.staged), AtomicU64::new(0));
        let staged = || staged.lock().unwrap_or_else(PoisonError::into_inner);
        self.fingerprints.update(file, self.base_size, threads, |segment| {
            for (start, run) in segment.changed {
                for (block, offset) in run.chunks(block_bytes).zip((start..).step_by(block_bytes)) {
                    let previous = staged().remove(&offset);
                    let slot = stage.write(block, previous.as_ref())?;
                    staged().insert(offset, slot);
                }
                changed_bytes.fetch_add(run.len() as u64, Ordering::Relaxed);
            }
            checkpoint()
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
        let block_bytes = self.fingerprints.block_bytes() as u64;
        let blocks = self.staged.range(range.start - range.start % block_bytes..range.end);
        blocks.map(move |(start, slot)| (*start..(start + block_bytes).min(self.size), slot))
    }
}
