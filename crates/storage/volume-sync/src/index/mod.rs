//! The index of a replica: its entries by path, once it has applied all changes so far. The target describes it in
//! [`records`], and the source keeps it current.
//!
//! Entries are packed into pages, of which one is unpacked at a time. Access is therefore fastest in traversal order.

pub(crate) mod records;

use std::collections::BTreeMap;
use std::io;
use std::mem::take;
use std::ops::Bound::{Excluded, Included, Unbounded};

use blocks::hash::fingerprint;
use fs_tree::Fingerprints;
use fs_tree::entry::{Entry, EntryKind};

use crate::origin::{Origin, put_numbers, take_numbers};

/// A page is split when it has twice this many entries.
const PAGE_ENTRIES: usize = 64;
/// A file with more fingerprints keeps them in their own allocation, which is not copied.
const MAX_PACKED_BLOCKS: usize = 32;

pub(crate) struct Indexed {
    /// A number for the type.
    pub(crate) kind: u64,
    /// The size of a regular file.
    pub(crate) size: u64,
    /// The hash of the entry, or zero if a change has disturbed its metadata.
    pub(crate) hash: u64,
    pub(crate) blocks: Fingerprints,
    pub(crate) origin: Origin,
    /// The pass that created or renamed it. A hard link is current only if it has the same value as its first name.
    pub(crate) created_in: u64,
    /// The last pass that listed the entry.
    pub(crate) listed_in: u64,
}

impl Indexed {
    pub(crate) fn new(kind: &EntryKind, hash: u64, blocks: Fingerprints, created_in: u64) -> Self {
        let size = if let EntryKind::File(size) = kind { *size } else { 0 };
        Self {
            kind: type_number(kind),
            size,
            hash,
            blocks,
            origin: Origin::default(),
            created_in,
            listed_in: 0,
        }
    }

    pub(crate) fn has_type(&self, kind: &EntryKind) -> bool {
        self.kind == type_number(kind)
    }
}

fn type_number(kind: &EntryKind) -> u64 {
    match kind {
        EntryKind::Directory(_) => 0,
        EntryKind::File(_) => 1,
        EntryKind::Symlink(_) => 2,
        EntryKind::HardLink(_) => 3,
        EntryKind::Special(..) => 4,
    }
}

pub(crate) fn hash_entry(seed: u64, entry: &Entry) -> io::Result<u64> {
    let mut bytes = Vec::with_capacity(entry.path.len() + 64);
    move_agent::entry::encode(entry, &mut bytes)?;
    Ok(fingerprint(seed, &bytes).max(1))
}

/// A path with zeros for its slashes, which sorts in traversal order.
type Key = Vec<u8>;

fn replace_byte(bytes: &[u8], old: u8, new: u8) -> Vec<u8> {
    bytes.iter().map(|byte| if *byte == old { new } else { *byte }).collect()
}

pub(crate) struct Index {
    /// The seed of all hashes and fingerprints.
    pub(crate) seed: u64,
    /// The packed pages, by their first key.
    pages: BTreeMap<Key, Page>,
    /// The unpacked page, which has all keys from `start` and before `end`.
    open: Vec<(Key, Indexed)>,
    start: Key,
    end: Option<Key>,
    packed_entries: usize,
}

impl Index {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            pages: BTreeMap::new(),
            open: Vec::new(),
            start: Key::new(),
            end: None,
            packed_entries: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.packed_entries + self.open.len()
    }

    pub(crate) fn get(&mut self, path: &[u8]) -> Option<&mut Indexed> {
        let position = self.seek(&replace_byte(path, b'/', 0)).ok()?;
        Some(&mut self.open[position].1)
    }

    pub(crate) fn insert(&mut self, path: &[u8], entry: Indexed) {
        let key = replace_byte(path, b'/', 0);
        match self.seek(&key) {
            Ok(position) => self.open[position].1 = entry,
            Err(position) => self.open.insert(position, (key, entry)),
        }
    }

    pub(crate) fn remove(&mut self, path: &[u8]) -> Option<Indexed> {
        let position = self.seek(&replace_byte(path, b'/', 0)).ok()?;
        Some(self.open.remove(position).1)
    }

    /// Visits all entries in traversal order, and removes those that are not kept. An error leaves the index unusable.
    pub(crate) fn retain<E>(
        &mut self,
        mut is_kept: impl FnMut(Vec<u8>, &Indexed) -> Result<bool, E>,
    ) -> Result<(), E> {
        self.close();
        // New pages replace those that have become almost empty.
        let old = std::mem::replace(self, Self::new(self.seed));
        for (key, entry) in old.pages.into_values().flat_map(|page| page.unpack(old.seed)) {
            if is_kept(replace_byte(&key, 0, b'/'), &entry)? {
                self.insert(&key, entry);
            }
        }
        Ok(())
    }

    /// Unpacks the page for a key, and searches it.
    fn seek(&mut self, key: &Key) -> Result<usize, usize> {
        if *key < self.start
            || self.end.as_ref().is_some_and(|end| key >= end)
            || self.open.len() >= 2 * PAGE_ENTRIES
        {
            self.close();
            let before = self.pages.range::<Key, _>((Unbounded, Included(key))).next_back();
            self.start = before.map(|(first, _)| first.clone()).unwrap_or_default();
            self.end =
                self.pages.range::<Key, _>((Excluded(key), Unbounded)).next().map(|(first, _)| first.clone());
            self.open = self.pages.remove(&self.start).map(|page| page.unpack(self.seed)).unwrap_or_default();
            self.packed_entries -= self.open.len();
        }
        self.open.binary_search_by(|(other, _)| other.cmp(key))
    }

    fn close(&mut self) {
        self.packed_entries += self.open.len();
        let upper = (self.open.len() >= 2 * PAGE_ENTRIES).then(|| self.open.split_off(PAGE_ENTRIES));
        for entries in upper.into_iter().chain([take(&mut self.open)]).filter(|entries| !entries.is_empty()) {
            self.pages.insert(entries[0].0.clone(), Page::pack(entries));
        }
    }
}

struct Page {
    bytes: Box<[u8]>,
    large_files: Vec<Fingerprints>,
}

impl Page {
    fn pack(entries: Vec<(Key, Indexed)>) -> Self {
        let mut bytes = Vec::with_capacity(8 << 10);
        let mut large_files = Vec::new();
        let mut previous = Key::new();
        for (key, Indexed { kind, size, hash, blocks, origin, created_in, listed_in }) in entries {
            let shared = key.iter().zip(&previous).take_while(|(a, b)| a == b).count();
            let count = blocks.values().len();
            let lengths = [shared, key.len() - shared, blocks.block_bytes() >> 10, count];
            put_numbers(&mut bytes, lengths.map(|length| length as u64));
            put_numbers(&mut bytes, [kind, size, hash, created_in, listed_in]);
            origin.encode(&mut bytes);
            bytes.extend_from_slice(&key[shared..]);
            if count > MAX_PACKED_BLOCKS {
                large_files.push(blocks);
            } else {
                records::put_fingerprints(&mut bytes, blocks.values());
            }
            previous = key;
        }
        Self { bytes: bytes.as_slice().into(), large_files }
    }

    fn unpack(self, seed: u64) -> Vec<(Key, Indexed)> {
        let mut bytes = &self.bytes[..];
        let mut large_files = self.large_files.into_iter();
        let mut key = Key::new();
        std::iter::from_fn(|| {
            let [shared, rest, block_kib, count] =
                take_numbers(&mut bytes).ok()?.map(|length| length as usize);
            let [kind, size, hash, created_in, listed_in] = take_numbers(&mut bytes).ok()?;
            let origin = Origin::decode(&mut bytes).ok()?;
            key.truncate(shared);
            key.extend_from_slice(bytes.split_off(..rest)?);
            let mut blocks = Fingerprints::with_block_bytes(seed, block_kib << 10);
            if count > MAX_PACKED_BLOCKS {
                blocks = large_files.next()?;
            } else {
                blocks.extend(records::take_fingerprints(&mut bytes, count)?);
            }
            Some((key.clone(), Indexed { kind, size, hash, blocks, origin, created_in, listed_in }))
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn index_behaves_like_a_map_in_traversal_order() {
        let mut index = Index::new(1);
        let mut model = BTreeMap::new();
        let mut rng = StdRng::seed_from_u64(1);
        let summary = |entry: &Indexed| (entry.hash, entry.blocks.values().to_vec());
        for step in 1..=1500_u64 {
            let path =
                format!("{}{}{}", rng.random_range(0..20), ["/", "."][rng.random_range(0..2)], step % 17);
            if rng.random_range(0..4) == 0 {
                assert_eq!(
                    index.remove(path.as_bytes()).as_ref().map(summary),
                    model.remove(&PathBuf::from(path))
                );
            } else {
                let mut entry = Indexed::new(&EntryKind::File(1), rng.random(), Fingerprints::new(1, 0), 0);
                entry.blocks.extend(step..step + step % 3 * 17);
                model.insert(PathBuf::from(&path), summary(&entry));
                index.insert(path.as_bytes(), entry);
            }
            if step % 500 == 0 {
                let mut expected = model.clone().into_iter();
                let Ok(()) = index.retain(|path, entry| {
                    assert_eq!(
                        expected.next(),
                        Some((String::from_utf8(path).unwrap().into(), summary(entry)))
                    );
                    Ok::<_, std::convert::Infallible>(entry.hash % 4 > 0)
                });
                model.retain(|_, (hash, _)| *hash % 4 > 0);
            }
            assert_eq!(index.len(), model.len());
        }
        assert!(index.pages.len() > 2);
    }
}
