//! The index of a replica: its entries and block fingerprints. The target encodes it, and the source keeps it current.

use std::collections::HashMap;
use std::io;

use fs_tree::entry::{Entry, EntryKind, Meta};
use fs_tree::{FileKey, Fingerprints, Version};
use move_agent::entry;
use move_agent::wire::{corrupt_stream, read_varint, write_varint};

/// The limit for the memory of a received index, which allows about four million files.
const MAX_INDEX_BYTES: usize = 1 << 30;
/// A record with an entry, and the size of the tree, which determines the block size.
const ENTRY: u64 = 0;
/// A record with further fingerprints of the last entry.
const FINGERPRINTS: u64 = 1;

/// The replica's entries by path, once it has applied all changes so far. Boxed, because a hash table has many empty
/// slots.
pub(crate) type Index = HashMap<Vec<u8>, Box<Indexed>>;

pub(crate) struct Indexed {
    pub(crate) kind: EntryKind,
    /// The metadata, unless a change has disturbed it.
    pub(crate) meta: Option<Meta>,
    pub(crate) blocks: Fingerprints,
    /// The source's file that was last read for this path.
    pub(crate) key: Option<FileKey>,
    /// The version of the source's file for which `blocks` is proven to be current.
    pub(crate) settled: Option<(FileKey, Version)>,
    /// The pass that created or renamed it. A hard link is current only if it has the same value as its first name.
    pub(crate) created_in: u64,
    /// The last pass that listed the entry.
    pub(crate) listed_in: u64,
}

impl Indexed {
    pub(crate) fn new(
        kind: EntryKind,
        meta: Option<Meta>,
        blocks: Fingerprints,
        created_in: u64,
    ) -> Box<Self> {
        Box::new(Self { kind, meta, blocks, key: None, settled: None, created_in, listed_in: 0 })
    }

    pub(crate) fn matches(&self, entry: &Entry) -> bool {
        self.kind == entry.kind && self.meta.as_ref() == Some(&entry.meta)
    }
}

pub(crate) fn write_entry(out: &mut Vec<u8>, entry: &Entry, tree_bytes: u64) -> io::Result<()> {
    write_varint(out, ENTRY)?;
    entry::encode(entry, out)?;
    write_varint(out, tree_bytes)
}

pub(crate) fn write_fingerprints(out: &mut Vec<u8>, values: &[u64]) -> io::Result<()> {
    write_varint(out, FINGERPRINTS)?;
    write_varint(out, values.len() as u64)?;
    values.iter().for_each(|value| out.extend_from_slice(&value.to_le_bytes()));
    Ok(())
}

/// Builds an index from untrusted records.
#[derive(Default)]
pub(crate) struct IndexDecoder {
    pub(crate) index: Index,
    last_path: Vec<u8>,
    memory_bytes: usize,
}

impl IndexDecoder {
    pub(crate) fn feed(&mut self, mut records: &[u8], seed: u64) -> io::Result<()> {
        let invalid = || corrupt_stream("invalid index record");
        self.memory_bytes += records.len();
        while !records.is_empty() {
            match read_varint(&mut records)? {
                ENTRY => {
                    let Entry { path, meta, kind } = entry::decode(&mut records)?;
                    if matches!(&kind, EntryKind::Directory(names) if !names.is_empty()) {
                        return Err(invalid());
                    }
                    self.memory_bytes += size_of::<Indexed>() + meta.xattr_bytes();
                    let blocks = Fingerprints::new(seed, read_varint(&mut records)?);
                    self.last_path.clone_from(&path);
                    self.index.insert(path, Indexed::new(kind, Some(meta), blocks, 0));
                }
                FINGERPRINTS => {
                    let length = (read_varint(&mut records)? as usize).saturating_mul(size_of::<u64>());
                    let values = records.split_off(..length).ok_or_else(invalid)?.as_chunks().0;
                    let last = self.index.get_mut(&self.last_path).ok_or_else(invalid)?;
                    last.blocks.extend(values.iter().copied().map(u64::from_le_bytes));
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
