//! Cuts content into chunks.

use std::ops::Range;

use blocks::chunker::Chunker;
use fs_tree::SEGMENT_BYTES;

use super::BlobStore;
use crate::error::Error;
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

impl Pipeline<'_> {
    /// Yields the chunks of a range with their offsets. They end at multiples of `fixed_bytes`, or else where restic's
    /// do. `read` fills consecutive segments, given their offsets.
    pub(crate) fn cut(
        &self,
        mut range: Range<u64>,
        fixed_bytes: Option<u64>,
        read: impl Fn(&mut [u8], u64) -> Result<(), Error>,
    ) -> impl Iterator<Item = Result<(u64, Vec<u8>), Error>> {
        let mut buffer = Vec::new();
        crate::until_error(move || {
            buffer
                .reserve((range.end - range.start).min(fixed_bytes.unwrap_or(TYPICAL_CHUNK_BYTES)) as usize);
            let offset = range.start - buffer.len() as u64;
            let mut searched = 0;
            loop {
                let length = match fixed_bytes {
                    Some(_) => (!buffer.is_empty()).then_some(buffer.len()),
                    None => self.chunker.next_chunk_len(&buffer, searched, range.is_empty()),
                };
                if let Some(length) = length {
                    let rest = buffer.split_off(length);
                    return Ok(Some((offset, std::mem::replace(&mut buffer, rest))));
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
