//! Stores the content of one file as chunks.

use std::ops::Range;
use std::sync::Mutex;

use blocks::chunker::Chunker;
use fs_tree::{BlockMap, SEGMENT_BYTES, Stage, for_each};

use super::BlobStore;
use crate::error::Error;
use crate::format::id::Id;
use crate::format::pack::Kind;
use crate::locked;
use crate::transfer::Progress;

/// The initial capacity of a chunk's buffer. Most chunks are smaller.
const TYPICAL_CHUNK_BYTES: u64 = 2 << 20;

/// A stored part of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Chunk {
    pub(crate) id: Id,
    pub(crate) length: u64,
}

/// Turns file content into stored blobs.
pub(crate) struct Pipeline<'a> {
    pub(crate) blobs: &'a dyn BlobStore,
    pub(crate) chunker: &'a Chunker,
    pub(crate) progress: &'a Progress,
    /// Called between units of work. It may sleep, or fail to cancel the capture.
    pub(crate) checkpoint: &'a (dyn Fn() -> Result<(), Error> + Sync),
}

impl Pipeline<'_> {
    /// Stores a range of a file. `read` fills consecutive segments, given their offsets.
    pub(crate) fn store(
        &self,
        mut range: Range<u64>,
        threads: usize,
        mut read: impl FnMut(&mut [u8], u64) -> Result<(), Error> + Send,
    ) -> Result<Vec<Chunk>, Error> {
        let mut buffer = Vec::new();
        let next_chunk = || -> Result<Option<Vec<u8>>, Error> {
            buffer.reserve((range.end - range.start).min(TYPICAL_CHUNK_BYTES) as usize);
            let mut searched = 0;
            loop {
                if let Some(length) = self.chunker.next_chunk_len(&buffer, searched, range.is_empty()) {
                    let rest = buffer.split_off(length);
                    return Ok(Some(std::mem::replace(&mut buffer, rest)));
                }
                if range.is_empty() {
                    return Ok(None);
                }
                searched = buffer.len();
                let length = (range.end - range.start).min(SEGMENT_BYTES as u64);
                blocks::extend_zeroed(&mut buffer, length as usize);
                read(&mut buffer[searched..], range.start)?;
                range.start += length;
            }
        };
        let stored = Mutex::new(Vec::new());
        for_each(threads, crate::until_error(next_chunk).enumerate(), |(number, bytes)| {
            let chunk = self.put(&bytes?)?;
            locked(&stored).push((number, chunk));
            Ok::<_, Error>(())
        })?;
        let mut stored = locked(&stored);
        stored.sort_unstable_by_key(|(number, _)| *number);
        Ok(stored.iter().map(|(_, chunk)| *chunk).collect())
    }

    /// Applies the staged blocks and the new size of a file to its chunks. The file has changed again by now, so the
    /// rest of an affected chunk is read back from the repository.
    pub(super) fn patch(
        &self,
        chunks: &mut Vec<Chunk>,
        map: &BlockMap,
        stage: &Stage,
        threads: usize,
    ) -> Result<(), Error> {
        let (mut outdated, mut kept, mut end) = (Vec::new(), 0, 0);
        for chunk in chunks.iter_mut() {
            let (offset, length) = (end, chunk.length.min(map.size() - end));
            if length == 0 {
                break;
            }
            (kept, end) = (kept + 1, end + length);
            let staged = map.staged_bytes(&(offset..end));
            if staged > 0 || length < chunk.length {
                self.progress.add_total(length);
                chunk.length = length;
                outdated.push((chunk, offset, staged == length));
            }
        }
        for_each(threads, outdated.into_iter(), |(chunk, offset, is_replaced)| {
            let length = chunk.length as usize;
            let mut bytes = if is_replaced { vec![0; length] } else { self.blobs.get(&chunk.id)?.into() };
            bytes.truncate(length);
            map.apply(stage, &mut bytes, offset)?;
            self.put(&bytes).map(|patched| *chunk = patched)
        })?;
        chunks.truncate(kept);
        if end < map.size() {
            self.progress.add_total(map.size() - end);
            chunks.extend(
                self.store(end..map.size(), threads, |buffer, at| Ok(map.apply(stage, buffer, at)?))?,
            );
        }
        Ok(())
    }

    fn put(&self, bytes: &[u8]) -> Result<Chunk, Error> {
        (self.checkpoint)()?;
        let chunk = Chunk { id: self.blobs.put(Kind::Data, bytes)?, length: bytes.len() as u64 };
        self.progress.add_done(chunk.length);
        Ok(chunk)
    }
}
