//! Cuts content into chunks.

use std::ops::Range;

use blocks::chunker::{Chunker, MIN_CHUNK_BYTES};
use fs_tree::SEGMENT_BYTES;

use super::BlobStore;
use crate::error::Error;
use crate::format::blob::{MAX_FIXED_BYTES, MIN_FIXED_BYTES};
use crate::format::id::Id;
use crate::format::pack::Kind;
use crate::transfer::Progress;

/// The initial capacity of a chunk's buffer. Most chunks are smaller.
const TYPICAL_CHUNK_BYTES: u64 = 2 << 20;

/// Turns file content into stored blobs.
pub(crate) struct Pipeline<'a> {
    pub(crate) blobs: &'a dyn BlobStore,
    pub(crate) chunker: &'a Chunker,
    pub(crate) progress: &'a Progress,
    /// Called between units of work. It may sleep, or fail to cancel the capture.
    pub(crate) checkpoint: &'a (dyn Fn() -> Result<(), Error> + Sync),
}

/// A chunk of a file.
pub(crate) enum Piece {
    /// The offset and the content.
    Data(u64, Vec<u8>),
    /// A part of a hole, with the size of a fixed chunk.
    Hole(Range<u64>),
}

impl Piece {
    pub(crate) fn range(&self) -> Range<u64> {
        match self {
            Self::Data(start, bytes) => *start..*start + bytes.len() as u64,
            Self::Hole(range) => range.clone(),
        }
    }

    pub(crate) fn store(&self, blobs: &dyn BlobStore) -> Result<Id, Error> {
        match self {
            Self::Data(_, bytes) => blobs.put(Kind::Data, bytes),
            Self::Hole(range) => blobs.put_zeros(range.end - range.start),
        }
    }
}

/// Returns the first chunk of a hole, if it has a whole one.
///
/// Fixed chunks of holes are as large as their offset allows, because a directory's blob lists every chunk.
pub(super) fn first_chunk_of_hole(hole: Range<u64>, fixed_bytes: Option<u64>) -> Option<Range<u64>> {
    let fits = |length: &u64| hole.start + length <= hole.end;
    let length = match fixed_bytes {
        Some(smallest) => {
            let lengths = (smallest.ilog2()..=MAX_FIXED_BYTES.ilog2()).rev().map(|power| 1 << power);
            lengths.filter(fits).find(|length| hole.start.is_multiple_of(*length))
        }
        // Every polynomial cuts zeros at the earliest position.
        None => Some(MIN_CHUNK_BYTES as u64).filter(fits),
    };
    length.map(|length| hole.start..hole.start + length)
}

impl Pipeline<'_> {
    /// Yields the chunks of a range. They end at multiples of `fixed_bytes`, or else where restic's do. `next_data`
    /// returns the end of the hole at an offset, and `read` fills segments in ascending order, given their offsets.
    pub(crate) fn cut(
        &self,
        mut range: Range<u64>,
        fixed_bytes: Option<u64>,
        next_data: impl Fn(u64) -> u64,
        read: impl Fn(&mut [u8], u64) -> Result<(), Error>,
    ) -> impl Iterator<Item = Result<Piece, Error>> {
        let mut buffer = Vec::new();
        crate::until_error(move || {
            let offset = range.start - buffer.len() as u64;
            if range.end - offset >= MIN_FIXED_BYTES
                && let Some(hole) = first_chunk_of_hole(offset..next_data(offset).min(range.end), fixed_bytes)
            {
                buffer.clear();
                range.start = hole.end;
                return Ok(Some(Piece::Hole(hole)));
            }
            buffer
                .reserve((range.end - range.start).min(fixed_bytes.unwrap_or(TYPICAL_CHUNK_BYTES)) as usize);
            let mut searched = 0;
            loop {
                let length = match fixed_bytes {
                    Some(_) => (!buffer.is_empty()).then_some(buffer.len()),
                    None => self.chunker.next_chunk_len(&buffer, searched, range.is_empty()),
                };
                if let Some(length) = length {
                    let rest = buffer.split_off(length);
                    return Ok(Some(Piece::Data(offset, std::mem::replace(&mut buffer, rest))));
                }
                if range.is_empty() {
                    return Ok(None);
                }
                searched = buffer.len();
                let end = range
                    .end
                    .min((range.start + 1).next_multiple_of(fixed_bytes.unwrap_or(SEGMENT_BYTES as u64)));
                blocks::extend_zeroed(&mut buffer, (end - range.start) as usize);
                read(&mut buffer[searched..], range.start)?;
                range.start = end;
            }
        })
    }
}
