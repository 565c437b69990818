//! Compares two directory trees: the destination sends its block hashes, and the source responds with the blocks that
//! differ.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use blocks::hash::{Hash, block_hash};

use super::change::{Format, mark, write_entry, write_zeros};
use super::entry::{Entry, EntryKind, compare_paths, full_path};
use super::scan::{BLOCK_SIZE, Block, BlockReader, disk_usage, path_error, scan};
use super::wire::{FrameWriter, corrupt_stream, read_varint, write_varint};

/// The placeholder hash of a block that is a hole.
const HOLE: Hash = [0; 16];

/// Writes an index of the tree under `root`, with a hash of every block.
pub(crate) fn index(root: &Path, out: &mut FrameWriter<impl Write>) -> io::Result<()> {
    out.total_bytes = out.with_keepalive(|| disk_usage(root))?;
    let mut buffer = Vec::new();
    scan(root, &mut |entry| {
        write_varint(out, mark::ENTRY)?;
        entry.write(out)?;
        let EntryKind::File(size) = entry.kind else { return Ok(()) };
        let file =
            File::open(full_path(root, &entry.path)).map_err(|e| path_error(&entry.path, "read", &e))?;
        let mut blocks = BlockReader::new(&file, size);
        while let Some(block) = blocks.next(&mut buffer).map_err(|e| path_error(&entry.path, "read", &e))? {
            if block == Block::Hole {
                out.write_all(&HOLE)?;
            } else {
                out.write_all(&block_hash(&buffer))?;
                out.add_progress(buffer.len() as u64)?;
            }
        }
        Ok(())
    })?;
    write_varint(out, mark::END)
}

/// Reads the output of [`index`] in step with a scan of another tree.
struct IndexReader<R> {
    input: R,
    next: Option<Entry>,
    /// The number of unread hashes of the last entry.
    remaining_hashes: u64,
    ended: bool,
}

impl<R: Read> IndexReader<R> {
    fn new(input: R) -> Self {
        Self { input, next: None, remaining_hashes: 0, ended: false }
    }

    /// Advances to `path` and returns the remote tree's entry, if any.
    fn find(&mut self, path: &[u8]) -> io::Result<Option<Entry>> {
        loop {
            while self.next.is_none() && self.hash()?.is_some() {}
            if self.next.is_none() && !self.ended {
                match read_varint(&mut self.input)? {
                    mark::END => self.ended = true,
                    mark::ENTRY => self.next = Some(Entry::decode(&mut self.input)?),
                    _ => return Err(corrupt_stream("an entry was expected")),
                }
            }
            let Some(next) = &self.next else { return Ok(None) };
            let ordering = compare_paths(&next.path, path);
            if ordering.is_gt() {
                return Ok(None);
            }
            let next = self.next.take();
            if let Some(EntryKind::File(size)) = next.as_ref().map(|next| &next.kind) {
                self.remaining_hashes = size.div_ceil(BLOCK_SIZE as u64);
            }
            if ordering.is_eq() {
                return Ok(next);
            }
        }
    }

    /// Reads the next block hash of the current entry.
    fn hash(&mut self) -> io::Result<Option<Hash>> {
        if self.remaining_hashes == 0 {
            return Ok(None);
        }
        self.remaining_hashes -= 1;
        let mut hash = Hash::default();
        self.input.read_exact(&mut hash)?;
        Ok(Some(hash))
    }
}

/// Writes the changes that make the tree indexed in `input` match the tree under `root`.
pub(crate) fn diff(root: &Path, input: impl Read, out: &mut FrameWriter<impl Write>) -> io::Result<()> {
    out.total_bytes = out.with_keepalive(|| disk_usage(root))?;
    let (mut index, mut digest, mut buffer) = (IndexReader::new(input), Hash::default(), Vec::new());
    scan(root, &mut |mut entry| {
        let remote_entry = index.find(&entry.path)?;
        if let EntryKind::File(size) = &mut entry.kind {
            let file = match File::open(full_path(root, &entry.path)) {
                // The file was deleted after the scan listed it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                file => file.map_err(|error| path_error(&entry.path, "read", &error))?,
            };
            *size = file.metadata()?.len();
            digest = entry.chain_digest(digest)?;
            return send_changed_blocks(&file, &entry, remote_entry.as_ref(), &mut index, out, &mut buffer);
        }
        digest = entry.chain_digest(digest)?;
        // Always send directories: changes to their contents alter their times.
        if matches!(entry.kind, EntryKind::Directory(_)) || remote_entry.as_ref() != Some(&entry) {
            write_varint(out, mark::ENTRY)?;
            entry.write(out)?;
        }
        Ok(())
    })?;
    write_varint(out, mark::END)?;
    out.write_all(&digest)
}

/// Sends the changed blocks of a file, or nothing if the file is unchanged.
fn send_changed_blocks(
    file: &File,
    entry: &Entry,
    remote_entry: Option<&Entry>,
    index: &mut IndexReader<impl Read>,
    out: &mut FrameWriter<impl Write>,
    buffer: &mut Vec<u8>,
) -> io::Result<()> {
    let EntryKind::File(size) = entry.kind else { return Ok(()) };
    let is_new = !remote_entry.is_some_and(|remote_entry| matches!(remote_entry.kind, EntryKind::File(_)));
    let mut header_sent = is_new || remote_entry != Some(entry);
    if header_sent {
        write_entry(out, entry, is_new)?;
    }
    let mut blocks = BlockReader::new(file, size);
    loop {
        let offset = blocks.offset;
        let Some(block) = blocks.next(buffer).map_err(|error| path_error(&entry.path, "read", &error))?
        else {
            break;
        };
        let remote_hash = if is_new { None } else { index.hash()? };
        let (kind, hash) = match block {
            // Extending a file already creates holes.
            Block::Hole if remote_hash.is_none_or(|remote_hash| remote_hash == HOLE) => continue,
            Block::Hole => (mark::HOLE, HOLE),
            Block::Data { .. } => (mark::DATA, block_hash(buffer)),
        };
        if out.add_progress(if kind == mark::HOLE { 0 } else { buffer.len() as u64 })? {
            write_varint(out, mark::HEARTBEAT)?;
        }
        if remote_hash == Some(hash) {
            continue;
        }
        if !header_sent {
            write_entry(out, entry, is_new)?;
            header_sent = true;
        }
        match block {
            Block::Hole => write_zeros(out, offset, buffer.len(), true)?,
            Block::Data { .. } if blocks::is_zero(buffer) => write_zeros(out, offset, buffer.len(), false)?,
            Block::Data { has_holes } => Format::MOVE.write_data(out, offset, buffer, &hash, has_holes)?,
        }
    }
    if header_sent { write_varint(out, mark::END) } else { Ok(()) }
}
