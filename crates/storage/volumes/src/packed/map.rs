//! The list of a snapshot's entries, in traversal order. It is split into pages, which are stored in the pool and
//! shared like data. The file `map` only lists the pages.

use std::collections::{HashMap, HashSet, VecDeque};
use std::path::Path;
use std::{fs, io};

use blocks::hash::{Hash, fingerprint, hash};
use prost::Message;

use super::damaged;
use super::node::Node;
use super::pool::Pool;
use super::runs::{self, BLOCK, BlockSet};

const HEADER: &[u8] = b"stead snapshot map 1\n";
/// The average number of entries in a page. Their paths decide where it ends, so an insertion changes only one.
const PAGE_ENTRIES: u32 = 256;
/// A page also ends once it has this size.
const PAGE_BYTES: usize = 64 << 10;
const CACHED_PAGES: usize = 4;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Map {
    #[prost(message, repeated, tag = "1")]
    pub(super) pages: Vec<Page>,
    /// The cursor of the scrub.
    #[prost(uint64, tag = "2")]
    pub(super) scrubbed_at: u64,
    /// The size of the files without their holes.
    #[prost(uint64, tag = "3")]
    pub(super) data_bytes: u64,
    /// Whether each of its blocks has a checksum. Those of snapshots that release 0.3 took have none.
    #[prost(bool, tag = "4")]
    pub(super) has_checksums: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub(super) struct Page {
    #[prost(bytes, tag = "1")]
    hash: Vec<u8>,
    #[prost(uint64, tag = "2")]
    length: u64,
    #[prost(uint64, repeated, tag = "3")]
    runs: Vec<u64>,
}

fn short_hash(name: &[u8]) -> u32 {
    fingerprint(0, name) as u32
}

impl Map {
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        let bytes = fs::read(path)?;
        let (sum, body): (&Hash, _) =
            bytes.strip_prefix(HEADER).and_then(<[u8]>::split_first_chunk).ok_or_else(damaged)?;
        Self::decode(body).ok().filter(|_| hash(body) == *sum).ok_or_else(damaged)
    }

    /// Writes the map durably. Its blocks must be durable already.
    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        let body = self.encode_to_vec();
        atomic_file::write(path, &[HEADER, &hash(&body), &body].concat(), 0o600)
    }

    pub(super) fn for_each(
        &self,
        pool: &Pool,
        mut visit: impl FnMut(Node) -> io::Result<()>,
    ) -> io::Result<()> {
        self.pages.iter().try_for_each(|page| page.read(pool)?.into_iter().try_for_each(&mut visit))
    }

    /// Returns the blocks of this map that another one in the same pool does not have.
    pub(super) fn blocks_missing_from(&self, other: &Self, pool: &Pool) -> io::Result<BlockSet> {
        let mut blocks = BlockSet::default();
        for (map, shared, is_member) in [(self, other, true), (other, self, false)] {
            let shared: HashSet<&Page> = shared.pages.iter().collect();
            for page in map.pages.iter().filter(|page| !shared.contains(page)) {
                page.mark(pool, &mut blocks, is_member)?;
            }
        }
        Ok(blocks)
    }
}

impl Page {
    pub(super) fn read(&self, pool: &Pool) -> io::Result<Vec<Node>> {
        let mut bytes = vec![0; self.length.next_multiple_of(BLOCK) as usize];
        // The page has its own hash.
        pool.read_checked(&self.runs, &mut bytes, false)?;
        let mut bytes = &bytes[..self.length as usize];
        let mut nodes = Vec::new();
        if self.hash != hash(bytes) {
            return Err(damaged());
        }
        while !bytes.is_empty() {
            nodes.push(Node::decode_length_delimited(&mut bytes).map_err(|_| damaged())?);
        }
        Ok(nodes)
    }

    /// Removes the blocks of the page and its files from a set.
    pub(super) fn keep(&self, pool: &Pool, unused: &mut BlockSet) -> io::Result<()> {
        self.mark(pool, unused, false)
    }

    fn mark(&self, pool: &Pool, set: &mut BlockSet, is_member: bool) -> io::Result<()> {
        for used in self.read(pool)?.iter().map(|node| &node.runs).chain([&self.runs]) {
            runs::stored(used).for_each(|blocks| set.set(blocks, is_member));
        }
        Ok(())
    }
}

/// Finds entries by path or key, with 16 bytes of memory for each. It is fastest in traversal order.
#[derive(Default)]
pub(super) struct Index {
    pub(super) map: Map,
    /// Sorted pairs of a name's hash and a position among all entries.
    names: Vec<(u32, u32)>,
    /// The position after the last entry of each page.
    ends: Vec<u32>,
    cache: VecDeque<(usize, Vec<Node>)>,
    /// The entry in the first cached page that follows the last result.
    next: usize,
}

impl Index {
    /// Reads and verifies all pages.
    pub(super) fn new(pool: &Pool, map: Map) -> io::Result<Self> {
        let mut index = Self { map, ..Self::default() };
        let mut position = 0;
        for page in &index.map.pages {
            for node in page.read(pool)? {
                index.names.push((short_hash(&node.path), position));
                index.names.extend(node.size().map(|_| (short_hash(&node.key), position)));
                position += 1;
            }
            index.ends.push(position);
        }
        index.names.sort_unstable();
        Ok(index)
    }

    pub(super) fn find(&mut self, pool: &Pool, name: &[u8]) -> io::Result<Option<Node>> {
        // The search below misses the CPU's cache.
        let next = self.cache.front().and_then(|(_, nodes)| nodes.get(self.next));
        if let Some(node) = next.filter(|node| node.path == name) {
            self.next += 1;
            return Ok(Some(node.clone()));
        }
        let wanted = short_hash(name);
        let candidates = &self.names[self.names.partition_point(|(hash, _)| *hash < wanted)..];
        for (_, position) in candidates.iter().take_while(|(hash, _)| *hash == wanted) {
            let page = self.ends.partition_point(|end| end <= position);
            let cached = self.cache.iter().position(|(number, _)| *number == page);
            let nodes = match cached.and_then(|slot| self.cache.remove(slot)) {
                Some((_, nodes)) => nodes,
                None => self.map.pages[page].read(pool)?,
            };
            self.cache.truncate(CACHED_PAGES - 1);
            self.cache.push_front((page, nodes));
            let nodes = &self.cache[0].1;
            let index = nodes.len() - (self.ends[page] - position) as usize;
            let node = &nodes[index];
            self.next = index + 1;
            if name == if name.starts_with(b"/") { &node.key } else { &node.path } {
                return Ok(Some(node.clone()));
            }
        }
        Ok(None)
    }
}

/// Writes a map that shares the unchanged pages of another.
pub(super) struct MapWriter {
    map: Map,
    known: HashMap<Vec<u8>, Page>,
    page: Vec<u8>,
}

impl MapWriter {
    pub(super) fn new(base: &Map, scrubbed_at: u64) -> Self {
        let known = base.pages.iter().map(|page| (page.hash.clone(), page.clone())).collect();
        Self { map: Map { scrubbed_at, has_checksums: true, ..Map::default() }, known, page: Vec::new() }
    }

    pub(super) fn push(&mut self, pool: &Pool, node: &Node) -> io::Result<()> {
        self.map.data_bytes += runs::stored(&node.runs).map(|run| (run.end - run.start) * BLOCK).sum::<u64>();
        self.page.append(&mut node.encode_length_delimited_to_vec());
        let is_last = self.page.len() >= PAGE_BYTES || short_hash(&node.path).is_multiple_of(PAGE_ENTRIES);
        if is_last { self.end_page(pool) } else { Ok(()) }
    }

    fn end_page(&mut self, pool: &Pool) -> io::Result<()> {
        let mut bytes = std::mem::take(&mut self.page);
        let mut page = Page { hash: hash(&bytes).into(), length: bytes.len() as u64, runs: Vec::new() };
        if let Some(known) = self.known.remove(&page.hash) {
            page = known;
        } else {
            bytes.resize(page.length.next_multiple_of(BLOCK) as usize, 0);
            pool.write(&bytes, &mut page.runs)?;
        }
        self.map.pages.push(page);
        Ok(())
    }

    pub(super) fn finish(mut self, pool: &Pool) -> io::Result<Map> {
        self.end_page(pool).map(|()| self.map)
    }
}
