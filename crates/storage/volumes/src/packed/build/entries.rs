//! The entries of a copy that is being built. They come from a repository, and are not trusted.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use fs_tree::entry::{Entry, EntryKind, display_path, parent};
use prost::Message;

use crate::packed::map::{Map, MapWriter};
use crate::packed::node::{Kind, Node};
use crate::packed::pool::Pool;
use crate::packed::runs::{self, BLOCK, HOLE};

const MAX_NAME_BYTES: usize = 255;
/// Larger attributes may not fit on the volume's file system, which a patch would find only while the pods are down.
const MAX_NEW_XATTR_BYTES: usize = 2048;

/// Consecutive blocks of a file, and the address of the first.
type Piece = (Range<u64>, u64);

struct Pending {
    /// The node without its runs. Decoded, it would take several times the memory.
    node: Box<[u8]>,
    is_dir: bool,
    /// The size of a regular file, or else 0.
    size: u64,
    /// The sorted pieces of the snapshot's file with this path.
    old: Box<[Piece]>,
    new: Vec<Piece>,
}

/// The entries by their [`order`].
#[derive(Default)]
pub(super) struct Entries(BTreeMap<Vec<u8>, Pending>);

/// Returns a key that sorts in traversal order.
pub(in crate::packed) fn order(path: &[u8]) -> Vec<u8> {
    path.iter().map(|byte| if *byte == b'/' { 0 } else { *byte }).collect()
}

fn malformed(path: &[u8]) -> io::Error {
    io::Error::other(format!("the list of files is malformed at {}", display_path(path)))
}

/// Checks that a path can exist below the root.
pub(super) fn check_path(path: &[u8]) -> io::Result<()> {
    let is_name = |name: &[u8]| {
        !matches!(name, b"" | b"." | b"..") && name.len() <= MAX_NAME_BYTES && !name.contains(&0)
    };
    let is_normal = path.is_empty() || path.split(|byte| *byte == b'/').all(is_name);
    if is_normal { Ok(()) } else { Err(malformed(path)) }
}

impl Entries {
    /// Adds an entry. `old` is the snapshot's with the same path.
    pub(super) fn add(&mut self, entry: Entry, old: &Node) -> io::Result<()> {
        if entry.meta.xattr_bytes() > MAX_NEW_XATTR_BYTES
            && old.entry().ok().is_none_or(|old| old.meta.attributes != entry.meta.attributes)
        {
            return Err(io::Error::other(format!("{} has large attributes", display_path(&entry.path))));
        }
        let is_dir = matches!(entry.kind, EntryKind::Directory(_));
        let node = Node::from_entry(entry);
        let pending = Pending {
            node: node.encode_to_vec().into(),
            is_dir,
            size: node.size().unwrap_or(0),
            old: runs::pieces(&old.runs, u64::from(u32::MAX)).collect(),
            new: Vec::new(),
        };
        match self.0.insert(order(&node.path), pending) {
            None => Ok(()),
            Some(_) => Err(malformed(&node.path)),
        }
    }

    fn get(&self, path: &[u8]) -> io::Result<&Pending> {
        self.0.get(&order(path)).ok_or_else(|| malformed(path))
    }

    pub(super) fn size(&self, path: &[u8]) -> io::Result<u64> {
        Ok(self.get(path)?.size)
    }

    /// Returns the runs that the snapshot has in the place of a range of a file, in whole blocks.
    pub(super) fn old_runs(&self, path: &[u8], bytes: &Range<u64>) -> io::Result<Vec<u64>> {
        let Pending { size, old, .. } = self.get(path)?;
        if bytes.is_empty() || bytes.end > *size {
            return Err(malformed(path));
        }
        let mut next = bytes.start / BLOCK;
        let end = bytes.end.div_ceil(BLOCK);
        let mut found = Vec::new();
        let later = &old[old.partition_point(|(blocks, _)| blocks.end <= next)..];
        for (blocks, address) in later.iter().take_while(|(blocks, _)| blocks.start < end) {
            let start = blocks.start.max(next);
            runs::push(&mut found, start - next, HOLE);
            next = blocks.end.min(end);
            runs::push(&mut found, next - start, address + (start - blocks.start));
        }
        runs::push(&mut found, end - next, HOLE);
        Ok(found)
    }

    /// Gives a file these runs from its block `first` on.
    pub(super) fn place(&mut self, path: &[u8], first: u64, runs: &[u64]) -> io::Result<()> {
        let new = &mut self.0.get_mut(&order(path)).ok_or_else(|| malformed(path))?.new;
        for (blocks, address) in runs::pieces(runs, u64::from(u32::MAX)) {
            let blocks = first + blocks.start..first + blocks.end;
            match new.last_mut() {
                Some((last, from))
                    if last.end == blocks.start && *from + (last.end - last.start) == address =>
                {
                    last.end = blocks.end;
                }
                // Most files have one piece, and a vector would reserve four.
                None => *new = vec![(blocks, address)],
                Some(_) => new.push((blocks, address)),
            }
        }
        Ok(())
    }

    /// Stores the pages of the map, after checking that a commit can create each entry.
    pub(super) fn into_map(self, pool: &Pool, base: &Map, is_image: bool) -> io::Result<Map> {
        if self.get(b"")?.is_dir == is_image {
            return Err(malformed(b""));
        }
        let mut map = MapWriter::new(base, 0);
        for (key, pending) in &self.0 {
            let mut node = Node::decode(&pending.node[..]).map_err(io::Error::other)?;
            let is_placed = match (parent(&node.path), &node.kind) {
                (None, _) => pending.is_dir || node.size().is_some(),
                (Some(dir), Some(Kind::HardLink(first))) => {
                    self.get(dir)?.is_dir && order(first) < *key && !self.get(first)?.is_dir
                }
                (Some(dir), _) => self.get(dir)?.is_dir,
            };
            node.runs = pending.runs().filter(|_| is_placed).ok_or_else(|| malformed(&node.path))?;
            map.push(pool, &node)?;
        }
        map.finish(pool)
    }
}

impl Pending {
    /// Returns `None` if a block has arrived twice.
    fn runs(&self) -> Option<Vec<u64>> {
        let mut pieces = self.new.clone();
        pieces.sort_unstable_by_key(|(blocks, _)| blocks.start);
        let mut joined = Vec::new();
        let mut next = 0;
        for (blocks, address) in pieces {
            runs::push(&mut joined, blocks.start.checked_sub(next)?, HOLE);
            runs::push(&mut joined, blocks.end - blocks.start, address);
            next = blocks.end;
        }
        runs::push(&mut joined, self.size.div_ceil(BLOCK).checked_sub(next)?, HOLE);
        Some(joined)
    }
}
