//! The records in which the target describes its replica.

use std::io;

use fs_tree::entry::Entry;
use fs_tree::{Fingerprints, SEGMENT_BYTES};
use move_agent::entry;
use move_agent::wire::{corrupt_stream, read_varint, write_varint};

use super::{Index, Indexed, hash_entry};
use crate::origin::{Origin, put_numbers, take_numbers};

/// The limit for the memory of a received index, which allows about eight million files.
const MAX_INDEX_BYTES: usize = 1 << 30;
/// A record with an entry, and the size of the tree, which determines the block size.
const ENTRY: u64 = 0;
/// A record with further fingerprints of the last entry.
const FINGERPRINTS: u64 = 1;
/// A record with the origin of the last entry.
const ORIGIN: u64 = 2;
const SAMPLE: u64 = 3;

/// The fingerprint of a segment that the scrub has read from the replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sample {
    /// The fingerprint of the path.
    pub(crate) path: u64,
    pub(crate) offset: u64,
    pub(crate) length: u64,
    pub(crate) content: u64,
}

impl Sample {
    /// The content of a segment that fails its checksums, or cannot be read.
    pub(crate) const DAMAGED: u64 = 0;
}

pub(crate) fn write_entry(out: &mut Vec<u8>, entry: &Entry, tree_bytes: u64) -> io::Result<()> {
    write_varint(out, ENTRY)?;
    entry::encode(entry, out)?;
    write_varint(out, tree_bytes)
}

pub(crate) fn write_fingerprints(out: &mut Vec<u8>, values: &[u64]) {
    put_numbers(out, [FINGERPRINTS, values.len() as u64]);
    put_fingerprints(out, values);
}

pub(crate) fn write_origin(out: &mut Vec<u8>, origin: &Origin) {
    put_numbers(out, [ORIGIN]);
    origin.encode(out);
}

pub(crate) fn write_sample(out: &mut Vec<u8>, sample: Sample) {
    put_numbers(out, [SAMPLE, sample.path, sample.offset, sample.length, sample.content]);
}

pub(super) fn put_fingerprints(out: &mut Vec<u8>, values: &[u64]) {
    values.iter().for_each(|value| out.extend_from_slice(&value.to_le_bytes()));
}

pub(super) fn take_fingerprints<'a>(
    input: &mut &'a [u8],
    count: usize,
) -> Option<impl Iterator<Item = u64> + use<'a>> {
    let bytes = input.split_off(..count.saturating_mul(size_of::<u64>()))?;
    Some(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes))
}

/// Decodes untrusted records.
pub(crate) struct IndexDecoder {
    pub(crate) index: Index,
    pub(crate) samples: Vec<Sample>,
    /// The path and the offset of the first block that the target has found damaged.
    pub(crate) damage: Option<(Vec<u8>, u64)>,
    last_path: Vec<u8>,
    memory_bytes: usize,
}

impl IndexDecoder {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            index: Index::new(seed),
            samples: Vec::new(),
            damage: None,
            last_path: Vec::new(),
            memory_bytes: 0,
        }
    }

    pub(crate) fn feed(&mut self, mut records: &[u8]) -> io::Result<()> {
        let seed = self.index.seed;
        let invalid = || corrupt_stream("invalid index record");
        self.memory_bytes += records.len();
        while !records.is_empty() {
            self.memory_bytes += size_of::<Sample>();
            match read_varint(&mut records)? {
                ENTRY => {
                    let entry = entry::decode(&mut records)?;
                    let blocks = Fingerprints::new(seed, read_varint(&mut records)?);
                    self.index
                        .insert(&entry.path, Indexed::new(&entry.kind, hash_entry(seed, &entry)?, blocks, 0));
                    self.last_path = entry.path;
                }
                FINGERPRINTS => {
                    let count = read_varint(&mut records)? as usize;
                    let values = take_fingerprints(&mut records, count).ok_or_else(invalid)?;
                    let blocks = &mut self.index.get(&self.last_path).ok_or_else(invalid)?.blocks;
                    let first = blocks.values().len();
                    blocks.extend(values);
                    let mut offsets =
                        (first..first + count).map(|number| (number * blocks.block_bytes()) as u64);
                    if let Some(offset) = offsets.find(|offset| blocks.is_damaged(*offset)) {
                        self.damage.get_or_insert_with(|| (self.last_path.clone(), offset));
                    }
                }
                ORIGIN => {
                    self.index.get(&self.last_path).ok_or_else(invalid)?.origin =
                        Origin::decode(&mut records)?;
                }
                SAMPLE => {
                    let [path, offset, length, content] = take_numbers(&mut records)?;
                    if length > SEGMENT_BYTES as u64 || !offset.is_multiple_of(SEGMENT_BYTES as u64) {
                        return Err(invalid());
                    }
                    self.samples.push(Sample { path, offset, length, content });
                }
                _ => return Err(invalid()),
            }
        }
        if self.memory_bytes > MAX_INDEX_BYTES {
            return Err(io::Error::other("the copy has too many files: its index exceeds the limit of 1Gi"));
        }
        Ok(())
    }
}
