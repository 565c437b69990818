//! The records of a change stream: renames, removals and truncations, then entries in traversal order with blocks.

use std::io::{self, Read, Write};

use blocks::hash::{Hash, block_hash};
use blocks::is_zero;
use blocks::lz4::{compress, decompress};
use fs_tree::entry::{Entry, EntryKind};

use super::entry::{self, read_path};
use super::scan::BLOCK_SIZE;
use super::wire::{corrupt_stream, read_bytes, read_varint, write_bytes, write_varint};

/// Record type tags in a change stream or index.
pub(crate) mod mark {
    /// The last record. At the end of a change stream, the tree's digest follows.
    pub(crate) const END: u64 = 0;
    /// An entry, followed by its blocks if it is a file.
    pub(crate) const ENTRY: u64 = 1;
    /// A heartbeat without payload, which shows the peer that the job is still running.
    pub(crate) const HEARTBEAT: u64 = 2;
    /// A block of file data.
    pub(crate) const DATA: u64 = 3;
    /// A compressed block of file data.
    pub(crate) const COMPRESSED: u64 = 4;
    /// An allocated block of zeros.
    pub(crate) const ZEROS: u64 = 5;
    /// A hole in a sparse file.
    pub(crate) const HOLE: u64 = 6;
    /// The removal of an entry.
    pub(crate) const REMOVE: u64 = 7;
    /// The truncation of a file.
    pub(crate) const TRUNCATE: u64 = 8;
    /// The renaming of a file.
    pub(crate) const RENAME: u64 = 9;
    /// A note about a file.
    pub(crate) const NOTE: u64 = 10;
}

const MAX_NOTE_BYTES: usize = 256;

/// The options of a change stream.
#[derive(Clone, Copy, Debug)]
pub struct Format {
    /// Returns the checksum of a block.
    pub checksum: fn(&[u8]) -> Hash,
    /// Whether the sender compresses blocks.
    pub compresses: bool,
}

/// A decoded record.
#[derive(Debug, PartialEq, Eq)]
pub enum Change {
    /// The sender is still running.
    Heartbeat,
    /// Removes a path and everything below it.
    Remove(Vec<u8>),
    /// Renames the first path to the second, unless that has been done.
    Rename(Vec<u8>, Vec<u8>),
    /// Shortens a file to this size.
    Truncate(Vec<u8>, u64),
    /// Creates or updates an entry. A file's blocks and [`Change::EndOfFile`] follow.
    Entry {
        /// The entry.
        entry: Entry,
        /// Whether a file starts empty, with a new inode.
        is_new: bool,
    },
    /// Overwrites a block of the current file.
    Block {
        /// The position in the file.
        offset: u64,
        /// The verified content.
        data: Vec<u8>,
        /// Whether pages of zeros become holes.
        has_holes: bool,
    },
    /// Completes the current file.
    EndOfFile,
    /// A path, and bytes that the receiver keeps for the sender. Release 0.2.0 rejects it.
    Note(Vec<u8>, Vec<u8>),
    /// Ends the stream, with the digest of the tree's metadata.
    End(Hash),
}

/// Writes a [`Change::Remove`].
pub fn write_remove(out: &mut impl Write, path: &[u8]) -> io::Result<()> {
    write_varint(out, mark::REMOVE)?;
    write_bytes(out, path)
}

/// Writes a [`Change::Rename`].
pub fn write_rename(out: &mut impl Write, from: &[u8], to: &[u8]) -> io::Result<()> {
    write_varint(out, mark::RENAME)?;
    write_bytes(out, from)?;
    write_bytes(out, to)
}

/// Writes a [`Change::Note`].
pub fn write_note(out: &mut impl Write, path: &[u8], note: &[u8]) -> io::Result<()> {
    write_varint(out, mark::NOTE)?;
    write_bytes(out, path)?;
    write_bytes(out, note)
}

/// Writes a [`Change::Truncate`].
pub fn write_truncate(out: &mut impl Write, path: &[u8], size: u64) -> io::Result<()> {
    write_varint(out, mark::TRUNCATE)?;
    write_bytes(out, path)?;
    write_varint(out, size)
}

/// Writes a [`Change::Entry`].
pub fn write_entry(out: &mut impl Write, entry: &Entry, is_new: bool) -> io::Result<()> {
    write_varint(out, mark::ENTRY)?;
    entry::encode(entry, out)?;
    if matches!(entry.kind, EntryKind::File(_)) { write_varint(out, is_new.into()) } else { Ok(()) }
}

/// Writes a [`Change::EndOfFile`].
pub fn write_end_of_file(out: &mut impl Write) -> io::Result<()> {
    write_varint(out, mark::END)
}

pub(crate) fn write_zeros(out: &mut impl Write, offset: u64, length: usize, is_hole: bool) -> io::Result<()> {
    write_varint(out, if is_hole { mark::HOLE } else { mark::ZEROS })?;
    write_varint(out, offset)?;
    write_varint(out, length as u64)
}

impl Format {
    /// The format of `stead move`.
    pub(crate) const MOVE: Self = Self { checksum: block_hash, compresses: true };

    /// Writes data of any length as [`Change::Block`] records.
    pub fn write_blocks(
        &self,
        out: &mut impl Write,
        offset: u64,
        data: &[u8],
        has_holes: bool,
    ) -> io::Result<()> {
        for (block, offset) in data.chunks(BLOCK_SIZE).zip((offset..).step_by(BLOCK_SIZE)) {
            if is_zero(block) {
                write_zeros(out, offset, block.len(), has_holes)?;
            } else {
                self.write_data(out, offset, block, &(self.checksum)(block), has_holes)?;
            }
        }
        Ok(())
    }

    pub(crate) fn write_data(
        &self,
        out: &mut impl Write,
        offset: u64,
        block: &[u8],
        checksum: &Hash,
        has_holes: bool,
    ) -> io::Result<()> {
        let mut compressed = Vec::new();
        let is_compressed = self.compresses && compress(block, &mut compressed);
        write_varint(out, if is_compressed { mark::COMPRESSED } else { mark::DATA })?;
        write_varint(out, offset)?;
        write_varint(out, has_holes.into())?;
        out.write_all(checksum)?;
        if is_compressed {
            write_varint(out, block.len() as u64)?;
        }
        write_bytes(out, if is_compressed { &compressed } else { block })
    }
}

/// Decodes the records of one stream.
#[derive(Debug)]
pub struct Decoder {
    format: Format,
    /// The size of the file whose blocks are expected.
    file_size: Option<u64>,
    has_entries: bool,
}

impl Decoder {
    /// Creates a decoder for the start of a stream.
    pub fn new(format: Format) -> Self {
        Self { format, file_size: None, has_entries: false }
    }

    /// Returns whether a file has been started and not completed.
    pub fn is_in_file(&self) -> bool {
        self.file_size.is_some()
    }

    /// Reads the next record.
    ///
    /// # Errors
    ///
    /// Fails if it is malformed, a block is outside its file, or a checksum is wrong.
    pub fn decode(&mut self, input: &mut impl Read) -> io::Result<Change> {
        Ok(match (read_varint(input)?, self.file_size) {
            (mark::HEARTBEAT, _) => Change::Heartbeat,
            (mark::NOTE, _) => Change::Note(read_path(input)?, read_bytes(input, MAX_NOTE_BYTES)?),
            (mark::REMOVE..=mark::RENAME, _) if self.has_entries => {
                return Err(corrupt_stream("a change is out of order"));
            }
            (mark::REMOVE, None) => Change::Remove(read_path(input)?),
            (mark::RENAME, None) => Change::Rename(read_path(input)?, read_path(input)?),
            (mark::TRUNCATE, None) => Change::Truncate(read_path(input)?, read_varint(input)?),
            (mark::ENTRY, None) => {
                let entry = entry::decode(input)?;
                self.has_entries = true;
                if let EntryKind::File(size) = entry.kind {
                    self.file_size = Some(size);
                }
                Change::Entry { entry, is_new: self.is_in_file() && read_varint(input)? != 0 }
            }
            (mark::END, None) => Change::End(read_hash(input)?),
            (mark::END, Some(_)) => {
                self.file_size = None;
                Change::EndOfFile
            }
            (kind @ mark::DATA..=mark::HOLE, Some(size)) => {
                let offset = read_varint(input)?;
                let (data, has_holes) = self.read_block(kind, input)?;
                if offset.checked_add(data.len() as u64).is_none_or(|end| end > size) {
                    return Err(corrupt_stream("a block is outside its file"));
                }
                Change::Block { offset, data, has_holes }
            }
            _ => return Err(corrupt_stream("unknown change type")),
        })
    }

    fn read_block(&self, kind: u64, input: &mut impl Read) -> io::Result<(Vec<u8>, bool)> {
        let block_size = |size: u64| size.min(BLOCK_SIZE as u64) as usize;
        if matches!(kind, mark::ZEROS | mark::HOLE) {
            return Ok((vec![0; block_size(read_varint(input)?)], kind == mark::HOLE));
        }
        let has_holes = read_varint(input)? != 0;
        let checksum = read_hash(input)?;
        let data = if kind == mark::COMPRESSED {
            let size = block_size(read_varint(input)?);
            decompress(&read_bytes(input, BLOCK_SIZE)?, size).map_err(corrupt_stream)?
        } else {
            read_bytes(input, BLOCK_SIZE)?
        };
        if (self.format.checksum)(&data) != checksum {
            return Err(corrupt_stream("the checksum of a block is wrong"));
        }
        Ok((data, has_holes))
    }
}

fn read_hash(input: &mut impl Read) -> io::Result<Hash> {
    let mut hash = Hash::default();
    input.read_exact(&mut hash)?;
    Ok(hash)
}
