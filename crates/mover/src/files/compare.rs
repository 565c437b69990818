//! What a tree has that another one lacks: the other tells the hashes of its blocks, and gets those that differ.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use blocks::hash::{Hash, block_hash};
use blocks::is_zero;
use blocks::lz4::pack;

use super::entry::{Entry, What, order, place};
use super::scan::{BLOCK, Block, Blocks, at, measure, scan};
use super::wire::{Frames, broken, put, put_bytes, take};

/// Stands for the hash of a block that is a hole.
const HOLE: Hash = [0; 16];

/// What follows in a stream of changes, or in a list of hashes.
pub(crate) mod mark {
    /// The last one: what the tree is known by.
    pub(crate) const END: u64 = 0;
    /// An entry; of a file, its blocks.
    pub(crate) const ENTRY: u64 = 1;
    /// Nothing: the other side hears that work goes on.
    pub(crate) const WORKING: u64 = 2;
    /// Of a file: data.
    pub(crate) const DATA: u64 = 3;
    /// The same, packed.
    pub(crate) const PACKED: u64 = 4;
    /// Zeros that take room.
    pub(crate) const ZEROS: u64 = 5;
    /// Zeros that take none.
    pub(crate) const HOLE: u64 = 6;
}

/// Tells what is below `root`, with a hash of every block.
pub(crate) fn index(root: &Path, out: &mut Frames<impl Write>) -> io::Result<()> {
    out.all = out.during(|| measure(root))?;
    let mut buffer = Vec::new();
    scan(root, &mut |entry| {
        put(out, mark::ENTRY)?;
        entry.write(out)?;
        let What::File(size) = entry.what else { return Ok(()) };
        let file = File::open(place(root, &entry.path)).map_err(|e| at(&entry.path, "read", &e))?;
        let mut blocks = Blocks::new(&file, size);
        while let Some(block) = blocks.next(&mut buffer).map_err(|e| at(&entry.path, "read", &e))? {
            if block == Block::Hole {
                out.write_all(&HOLE)?;
            } else {
                out.write_all(&block_hash(&buffer))?;
                out.count(buffer.len() as u64)?;
            }
        }
        Ok(())
    })?;
    put(out, mark::END)
}

/// Reads what [`index`] has told, in step with a scan of another tree.
struct Index<R> {
    input: R,
    next: Option<Entry>,
    /// Hashes that belong to the last entry and have not been read.
    left: u64,
    ended: bool,
}

impl<R: Read> Index<R> {
    fn new(input: R) -> Self {
        Self { input, next: None, left: 0, ended: false }
    }

    /// The other tree's entry of that name.
    fn find(&mut self, path: &[u8]) -> io::Result<Option<Entry>> {
        loop {
            while self.next.is_none() && self.hash()?.is_some() {}
            if self.next.is_none() && !self.ended {
                match take(&mut self.input)? {
                    mark::END => self.ended = true,
                    mark::ENTRY => self.next = Some(Entry::take(&mut self.input)?),
                    _ => return Err(broken("an entry was expected")),
                }
            }
            let Some(next) = &self.next else { return Ok(None) };
            let place = order(&next.path, path);
            if place.is_gt() {
                return Ok(None);
            }
            let next = self.next.take();
            if let Some(What::File(size)) = next.as_ref().map(|next| &next.what) {
                self.left = size.div_ceil(BLOCK as u64);
            }
            if place.is_eq() {
                return Ok(next);
            }
        }
    }

    /// The next hash of the entry that was found.
    fn hash(&mut self) -> io::Result<Option<Hash>> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        let mut hash = Hash::default();
        self.input.read_exact(&mut hash)?;
        Ok(Some(hash))
    }
}

/// Tells what another tree, whose index is `input`, needs to be as the one below `root`.
pub(crate) fn diff(root: &Path, input: impl Read, out: &mut Frames<impl Write>) -> io::Result<()> {
    out.all = out.during(|| measure(root))?;
    let (mut index, mut digest, mut buffer) = (Index::new(input), Hash::default(), Vec::new());
    scan(root, &mut |mut entry| {
        let there = index.find(&entry.path)?;
        if let What::File(size) = &mut entry.what {
            let file = match File::open(place(root, &entry.path)) {
                // It has gone since the scan saw it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                file => file.map_err(|error| at(&entry.path, "read", &error))?,
            };
            *size = file.metadata()?.len();
            digest = entry.add_to(digest)?;
            return changed_blocks(&file, &entry, there.as_ref(), &mut index, out, &mut buffer);
        }
        digest = entry.add_to(digest)?;
        // Folders are always told: their times change with what is done in them.
        if matches!(entry.what, What::Folder(_)) || there.as_ref() != Some(&entry) {
            put(out, mark::ENTRY)?;
            entry.write(out)?;
        }
        Ok(())
    })?;
    put(out, mark::END)?;
    out.write_all(&digest)
}

/// Tells of a file what differs; nothing when it is the same.
fn changed_blocks(
    file: &File,
    entry: &Entry,
    there: Option<&Entry>,
    index: &mut Index<impl Read>,
    out: &mut Frames<impl Write>,
    buffer: &mut Vec<u8>,
) -> io::Result<()> {
    let What::File(size) = entry.what else { return Ok(()) };
    let is_new = !there.is_some_and(|there| matches!(there.what, What::File(_)));
    let begin = |out: &mut Frames<_>| {
        put(out, mark::ENTRY)?;
        entry.write(out)?;
        put(out, is_new.into())
    };
    let mut begun = is_new || there != Some(entry);
    if begun {
        begin(out)?;
    }
    let mut blocks = Blocks::new(file, size);
    loop {
        let offset = blocks.offset;
        let Some(block) = blocks.next(buffer).map_err(|error| at(&entry.path, "read", &error))? else {
            break;
        };
        let held = if is_new { None } else { index.hash()? };
        let (kind, hash) = match block {
            // A file is made longer with holes.
            Block::Hole if held.is_none_or(|held| held == HOLE) => continue,
            Block::Hole => (mark::HOLE, HOLE),
            Block::Data { .. } => (mark::DATA, block_hash(buffer)),
        };
        if out.count(if kind == mark::HOLE { 0 } else { buffer.len() as u64 })? {
            put(out, mark::WORKING)?;
        }
        if held == Some(hash) {
            continue;
        }
        if !begun {
            begin(out)?;
            begun = true;
        }
        send(block, offset, kind, &hash, out, buffer)?;
    }
    if begun { put(out, mark::END) } else { Ok(()) }
}

fn send(
    block: Block,
    offset: u64,
    kind: u64,
    hash: &Hash,
    out: &mut Frames<impl Write>,
    buffer: &[u8],
) -> io::Result<()> {
    let is_empty = kind == mark::DATA && is_zero(buffer);
    let kind = if is_empty { mark::ZEROS } else { kind };
    if kind != mark::DATA {
        put(out, kind)?;
        put(out, offset)?;
        return put(out, buffer.len() as u64);
    }
    let mut packed = Vec::new();
    let is_packed = pack(buffer, &mut packed);
    put(out, if is_packed { mark::PACKED } else { mark::DATA })?;
    put(out, offset)?;
    put(out, (block == Block::Data { has_holes: true }).into())?;
    out.write_all(hash)?;
    if is_packed {
        put(out, buffer.len() as u64)?;
    }
    put_bytes(out, if is_packed { &packed } else { buffer })
}
