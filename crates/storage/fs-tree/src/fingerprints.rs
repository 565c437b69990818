//! Finds the changed blocks of a file by comparing fingerprints, which needs no copy of the old content.

use std::cell::RefCell;
use std::sync::LazyLock;

use crate::{Error, OpenFile, SEGMENT_BYTES, for_each};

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

/// The fingerprint of each block of a file as it was last read.
#[derive(Debug)]
pub struct Fingerprints {
    seed: u64,
    block_bytes: usize,
    values: Vec<u64>,
}

/// A part of a file that has been compared.
#[derive(Debug)]
pub struct Segment<'a> {
    /// The number of bytes read, which is zero for a hole.
    pub read_bytes: usize,
    /// The offset and content of each run of changed blocks.
    pub changed: Vec<(u64, &'a [u8])>,
}

fn fingerprint(seed: u64, block: &[u8]) -> u64 {
    blocks::hash::fingerprint(seed, block).max(UNKNOWN + 1)
}

impl Fingerprints {
    /// Creates the fingerprints of an empty file. `total_bytes` is the size of all files that are tracked together.
    /// The seed should be random, so that no pair of blocks collides every time.
    pub fn new(seed: u64, total_bytes: u64) -> Self {
        let block_bytes =
            (total_bytes / MAX_BLOCKS).next_power_of_two().clamp(MIN_BLOCK_BYTES, SEGMENT_BYTES as u64);
        Self { seed, block_bytes: block_bytes as usize, values: Vec::new() }
    }

    /// Returns the size of a block.
    pub fn block_bytes(&self) -> usize {
        self.block_bytes
    }

    /// Returns the fingerprints.
    pub fn values(&self) -> &[u64] {
        &self.values
    }

    /// Appends fingerprints that were computed with the same arguments to [`Fingerprints::new`].
    pub fn extend(&mut self, values: impl Iterator<Item = u64>) {
        self.values.extend(values);
    }

    pub(crate) fn extend_from_data(&mut self, data: &[u8]) {
        self.values.extend(data.chunks(self.block_bytes).map(|block| fingerprint(self.seed, block)));
    }

    /// Keeps only the whole blocks within `size`, and returns their total size.
    pub fn truncate(&mut self, size: u64) -> u64 {
        self.values.truncate((size / self.block_bytes as u64) as usize);
        self.values.len() as u64 * self.block_bytes as u64
    }

    /// Reads the file and calls `on_segment` for each segment, in any order. A hole that extends the file at or after
    /// `zeros_from` is not a change.
    ///
    /// # Errors
    ///
    /// Fails if reading or `on_segment` fails. The fingerprints are then unusable.
    pub fn update<E: From<Error> + Send>(
        &mut self,
        file: &OpenFile,
        zeros_from: u64,
        threads: usize,
        on_segment: impl Fn(Segment<'_>) -> Result<(), E> + Sync,
    ) -> Result<(), E> {
        let (seed, block_bytes) = (self.seed, self.block_bytes);
        self.values.resize(file.size.div_ceil(block_bytes as u64) as usize, UNKNOWN);
        let hole = LazyLock::new(|| fingerprint(seed, &ZEROS[..block_bytes]));
        let segments = self.values.chunks_mut(SEGMENT_BYTES / block_bytes).zip((0..).step_by(SEGMENT_BYTES));
        for_each(threads, segments, |(known, start): (&mut [u64], u64)| {
            SEGMENT.with_borrow_mut(|buffer| {
                let length = (file.size - start).min(SEGMENT_BYTES as u64) as usize;
                let has_data = file.read_unless_hole(&mut buffer[..length], start)?;
                let data = if has_data { &buffer[..length] } else { &ZEROS[..length] };
                let (mut changed, mut end) = (Vec::<(u64, &[u8])>::new(), 0);
                for (block, known) in data.chunks(block_bytes).zip(known) {
                    let offset = start + end as u64;
                    end += block.len();
                    let current =
                        if has_data || block.len() < block_bytes { fingerprint(seed, block) } else { *hole };
                    let is_new_hole = !has_data && *known == UNKNOWN && offset >= zeros_from;
                    if std::mem::replace(known, current) == current || is_new_hole {
                        continue;
                    }
                    match changed.last_mut() {
                        Some((first, run)) if *first + run.len() as u64 == offset => {
                            *run = &data[(*first - start) as usize..end];
                        }
                        _ => changed.push((offset, block)),
                    }
                }
                on_segment(Segment { read_bytes: if has_data { length } else { 0 }, changed })
            })
        })
    }
}
