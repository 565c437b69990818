//! Compares two directory trees: the destination sends its block hashes, and the source responds with the blocks that
//! differ.

use std::io::{self, Read, Write};
use std::path::Path;

use blocks::hash::Hash;
use fs_tree::OpenFile;
use fs_tree::entry::{Entry, EntryKind};

use super::change::{Format, mark, write_entry, write_zeros};
use super::entry::{self, compare_paths};
use super::scan::{BLOCK_SIZE, HOLE, read_blocks, scan};
use super::wire::{FrameWriter, corrupt_stream, read_varint, write_varint};

/// Writes an index of the tree under `root`, with a hash of every block.
pub(crate) fn index(root: &Path, out: &mut FrameWriter<impl Write>) -> io::Result<()> {
    scan(root, out, |entry, file, out| {
        write_varint(out, mark::ENTRY)?;
        entry::encode(entry, out)?;
        let Some(file) = file else { return Ok(()) };
        read_blocks(&file, |_, block, hash, _| {
            out.add_progress(if hash == HOLE { 0 } else { block.len() as u64 })?;
            out.write_all(&hash)
        })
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
                    mark::ENTRY => self.next = Some(entry::decode(&mut self.input)?),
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
    let mut index = IndexReader::new(input);
    let digest = scan(root, out, |entry, file, out| {
        let remote_entry = index.find(&entry.path)?;
        if let Some(file) = file {
            return send_changed_blocks(&file, entry, remote_entry.as_ref(), &mut index, out);
        }
        // Changes to other entries alter a directory's times, and may replace the first name of a hard link.
        let depends_on_others = matches!(entry.kind, EntryKind::Directory(_) | EntryKind::HardLink(_));
        if depends_on_others || remote_entry.as_ref() != Some(entry) {
            write_entry(out, entry, false)?;
        }
        Ok(())
    })?;
    write_varint(out, mark::END)?;
    out.write_all(&digest)
}

/// Sends the changed blocks of a file, or nothing if the file is unchanged.
fn send_changed_blocks(
    file: &OpenFile,
    entry: &Entry,
    remote_entry: Option<&Entry>,
    index: &mut IndexReader<impl Read>,
    out: &mut FrameWriter<impl Write>,
) -> io::Result<()> {
    let is_new = !remote_entry.is_some_and(|remote_entry| matches!(remote_entry.kind, EntryKind::File(_)));
    let mut header_sent = is_new || remote_entry != Some(entry);
    if header_sent {
        write_entry(out, entry, is_new)?;
    }
    read_blocks(file, |offset, block, hash, has_holes| {
        if out.add_progress(if hash == HOLE { 0 } else { block.len() as u64 })? {
            write_varint(out, mark::HEARTBEAT)?;
        }
        // Extending a file already creates holes.
        let remote_hash = if is_new { None } else { index.hash()? };
        if remote_hash.unwrap_or(HOLE) == hash {
            return Ok(());
        }
        if !std::mem::replace(&mut header_sent, true) {
            write_entry(out, entry, is_new)?;
        }
        if hash == HOLE || blocks::is_zero(block) {
            return write_zeros(out, offset, block.len(), has_holes);
        }
        Format::MOVE.write_data(out, offset, block, &hash, has_holes)
    })?;
    if header_sent { write_varint(out, mark::END) } else { Ok(()) }
}
