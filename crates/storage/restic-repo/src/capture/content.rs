//! Keeps the chunks of one file up to date. A changed chunk is always read whole from the file, once, because its other
//! bytes could otherwise only come from the repository.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

use fs_tree::{CacheGuard, OpenFile, Stage, Staged, at_idle_priority, for_each, threads};
use parking_lot::Mutex;

use super::chunks::Piece;
use super::pass::{MAX_THREADS, Pass};
use super::{LARGE_FILE_BYTES, Pipeline};
use crate::error::Error;
use crate::format::blob;
use crate::format::id::Id;
use crate::format::pack::Kind;
use crate::storage::NO_ID;
use crate::transfer::Share;

/// The fingerprint of a chunk that this backup has not read whole.
const UNKNOWN: u64 = 0;
/// The fingerprint of a chunk that was a hole.
const HOLE: u64 = 1;
/// A chunk with this many staged parts is staged again as one.
const MAX_PARTS: usize = 8;

/// Sorted, disjoint ranges of a file.
pub(super) type Ranges = [Range<u64>];

/// By the offset of a chunk, its whole content and then the later writes to it, each with its offset in the chunk.
/// A hole has no content.
type StagedChunks = Mutex<BTreeMap<u64, Vec<(usize, Staged)>>>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Chunk {
    /// [`NO_ID`] while the chunk is staged.
    pub(super) id: Id,
    start: u64,
    end: u64,
    /// Compares much faster than the ID.
    fingerprint: u64,
}

impl Chunk {
    pub(super) fn length(&self) -> u64 {
        self.end - self.start
    }

    fn has_only_zeros(&self) -> bool {
        self.fingerprint == HOLE || blob::zero_size(&self.id).is_some()
    }

    /// Returns the parts of `ranges` within the chunk.
    fn overlaps(self, ranges: &Ranges) -> impl Iterator<Item = Range<u64>> {
        let ranges = ranges[ranges.partition_point(|range| range.end <= self.start)..].iter();
        ranges
            .take_while(move |range| range.start < self.end)
            .map(move |range| range.start.max(self.start)..range.end.min(self.end))
    }

    /// Returns whether the chunk overlaps one of `ranges`, where `None` is the whole file.
    fn is_in(&self, ranges: Option<&Ranges>) -> bool {
        ranges.is_none_or(|ranges| self.overlaps(ranges).next().is_some())
    }
}

fn fingerprint(bytes: &[u8]) -> u64 {
    static SEED: LazyLock<u64> = LazyLock::new(rand::random);
    blocks::hash::fingerprint(*SEED, bytes).max(HOLE + 1)
}

/// The beginning of a file, or all of it.
#[derive(Default)]
pub(super) struct Content {
    pub(super) chunks: Vec<Chunk>,
    staged: StagedChunks,
}

/// An open file in a pass.
pub(super) struct Reader<'a> {
    pub(super) pass: &'a Pass<'a>,
    pub(super) file: &'a OpenFile,
    pub(super) threads: usize,
    pub(super) progress: Share<'a>,
    /// Set if the reads leave the page cache as it was.
    pub(super) cache: Option<Mutex<CacheGuard<'a>>>,
}

impl Content {
    pub(super) fn new(ids: Vec<Id>, lengths: impl Iterator<Item = u64>) -> Self {
        let mut end = 0;
        let chunks = ids.into_iter().zip(lengths).map(|(id, length)| {
            end += length;
            Chunk { id, start: end - length, end, fingerprint: UNKNOWN }
        });
        Self { chunks: chunks.collect(), staged: Mutex::default() }
    }

    pub(super) fn size(&self) -> u64 {
        self.chunks.last().map_or(0, |chunk| chunk.end)
    }

    pub(super) fn ids(&self) -> Vec<Id> {
        self.chunks.iter().map(|chunk| chunk.id).collect()
    }

    pub(super) fn is_stored(&self) -> bool {
        self.staged.lock().is_empty()
    }

    /// Drops the chunks beyond a new size, and a short last one that can grow.
    pub(super) fn resize(&mut self, size: u64, min_length: u64) {
        self.chunks.truncate(self.chunks.partition_point(|chunk| chunk.end <= size));
        self.chunks.pop_if(|last| last.end < size && last.length() < min_length);
        self.staged.lock().split_off(&self.size());
    }

    /// Returns the size of the chunks that [`Content::update`] visits.
    pub(super) fn visited_bytes(&self, written: Option<&Ranges>, due: &Ranges) -> u64 {
        self.chunks
            .iter()
            .filter(|chunk| chunk.is_in(written) || chunk.is_in(Some(due)))
            .map(Chunk::length)
            .sum()
    }

    /// Returns the part of [`Content::visited_bytes`] that another live pass would take out of a freeze.
    pub(super) fn avoidable_bytes(&self, written: Option<&Ranges>, is_tracked: bool) -> u64 {
        let is_avoidable = |chunk: &&Chunk| match written {
            Some(_) => chunk.is_in(written) && chunk.id != NO_ID,
            // A hole is skipped unless it has been written, which only tracking can tell.
            None => !chunk.has_only_zeros() && (is_tracked || chunk.fingerprint == UNKNOWN),
        };
        self.chunks.iter().filter(is_avoidable).map(Chunk::length).sum()
    }

    /// Reads the chunks that were `written` or are `due` for a scrub. Returns those that differed without a write.
    pub(super) fn update(
        &mut self,
        reader: &Reader<'_>,
        written: Option<&Ranges>,
        due: &Ranges,
    ) -> Result<Vec<Range<u64>>, Error> {
        let split = Mutex::new(Vec::new());
        let unexplained = Mutex::new(Vec::new());
        let pass = reader.pass;
        let visited = self.chunks.iter_mut().filter(|chunk| chunk.is_in(written) || chunk.is_in(Some(due)));
        let is_still_hole =
            |chunk: &Chunk| chunk.has_only_zeros() && reader.file.next_data(chunk.start) >= chunk.end;
        let visited = visited.filter(|chunk| !is_still_hole(chunk));
        let covered = visited.map(|chunk| (reader.cover(chunk.start..chunk.end), chunk));
        for_each(reader.threads, covered, |(_guard, chunk)| {
            (pass.pipeline.checkpoint)()?;
            reader.progress.add_done(chunk.length());
            if reader.patch(chunk, written, &self.staged)? {
                return Ok(());
            }
            let old = *chunk;
            let read = || reader.read(old.start..old.end);
            // Only the first pass has chunks that are due, and no pod is frozen for it.
            let bytes = if old.is_in(written) { read() } else { at_idle_priority(read) }?;
            let splits = reader.file.size >= LARGE_FILE_BYTES && old.length() > pass.fixed_bytes;
            chunk.fingerprint = fingerprint(&bytes);
            let is_same = match old.fingerprint {
                _ if old.has_only_zeros() => blocks::is_zero(&bytes),
                // Storing the chunk computes the same hash, and finds a duplicate.
                UNKNOWN if written.is_some() && old.is_in(written) && !splits => false,
                UNKNOWN => old.id == blob::id(&bytes),
                known => known == chunk.fingerprint,
            };
            if is_same {
                return Ok(());
            }
            unexplained.lock().extend((!old.is_in(written)).then_some(old.start..old.end));
            let mut start = old.start;
            while start < old.end {
                let end = if splits {
                    old.end.min((start + 1).next_multiple_of(pass.fixed_bytes))
                } else {
                    old.end
                };
                let piece = &bytes[(start - old.start) as usize..(end - old.start) as usize];
                *chunk = reader.keep(start, piece, &self.staged)?;
                split.lock().extend((end < old.end).then_some(*chunk));
                start = end;
            }
            Ok::<_, Error>(())
        })?;
        self.chunks.append(&mut split.lock());
        self.chunks.sort_unstable_by_key(|chunk| chunk.start);
        Ok(std::mem::take(&mut *unexplained.lock()))
    }

    /// Appends the file's content up to `end`.
    pub(super) fn extend(
        &mut self,
        reader: &Reader<'_>,
        end: u64,
        fixed_bytes: Option<u64>,
    ) -> Result<(), Error> {
        let pipeline = &reader.pass.pipeline;
        let count = self.chunks.len();
        let next_data = |offset| reader.file.next_data(offset);
        let pieces = pipeline.cut(self.size()..end, fixed_bytes, next_data, |buffer, at| {
            let _guard = reader.cover(at..at + buffer.len() as u64);
            Ok(reader.file.read_at(buffer, at)?)
        });
        let chunks = Mutex::new(&mut self.chunks);
        for_each(reader.threads.min(threads(MAX_THREADS)), pieces, |piece| {
            (pipeline.checkpoint)()?;
            let chunk = match piece? {
                Piece::Data(start, bytes) => {
                    reader.progress.add_done(bytes.len() as u64);
                    reader.keep(start, &bytes, &self.staged)?
                }
                Piece::Hole(range) => reader.keep_hole(range, &self.staged)?,
            };
            chunks.lock().push(chunk);
            Ok::<_, Error>(())
        })?;
        self.chunks[count..].sort_unstable_by_key(|chunk| chunk.start);
        self.chunks.shrink_to_fit();
        Ok(())
    }

    pub(super) fn store_staged(&mut self, pipeline: &Pipeline<'_>, stage: &Stage) -> Result<(), Error> {
        let staged = std::mem::take(&mut *self.staged.lock());
        let chunks = self.chunks.iter_mut().filter(|chunk| chunk.id == NO_ID);
        let (holes, chunks): (Vec<_>, Vec<_>) = chunks.partition(|chunk| staged[&chunk.start].is_empty());
        for hole in holes {
            hole.id = pipeline.blobs.put_zeros(hole.length())?;
        }
        pipeline.progress.add_total(chunks.iter().map(|chunk| chunk.length()).sum());
        for_each(threads(MAX_THREADS), chunks.into_iter(), |chunk| {
            (pipeline.checkpoint)()?;
            let mut bytes = vec![0; chunk.length() as usize];
            for (offset, part) in &staged[&chunk.start] {
                let part = stage.get(part)?;
                bytes[*offset..][..part.len()].copy_from_slice(&part);
            }
            chunk.id = pipeline.blobs.put(Kind::Data, &bytes)?;
            pipeline.progress.add_done(chunk.length());
            Ok(())
        })
    }
}

impl<'a> Reader<'a> {
    /// Prepares for a read, which must end before the result is dropped. Call it in ascending order.
    fn cover(&self, range: Range<u64>) -> Option<CacheGuard<'a>> {
        let mut cache = self.cache.as_ref()?.lock();
        cache.cover(range);
        Some(cache.clone())
    }

    fn read(&self, range: Range<u64>) -> Result<Vec<u8>, Error> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        self.file.read_at(&mut bytes, range.start)?;
        Ok(bytes)
    }

    /// Stages only the written parts of a chunk that is staged. Returns `false` if the chunk must be read whole.
    fn patch(
        &self,
        chunk: &mut Chunk,
        written: Option<&Ranges>,
        staged: &StagedChunks,
    ) -> Result<bool, Error> {
        let has_few_parts = staged.lock().get(&chunk.start).is_some_and(|parts| parts.len() < MAX_PARTS);
        if !has_few_parts {
            return Ok(false);
        }
        let Some(written) = written else { return Ok(false) };
        let Some(stage) = self.pass.usable_stage() else { return Ok(false) };
        for range in chunk.overlaps(written) {
            self.pass.count_changed(range.end - range.start);
            let part = ((range.start - chunk.start) as usize, stage.put(&self.read(range)?)?);
            staged.lock().entry(chunk.start).or_default().push(part);
        }
        chunk.fingerprint = UNKNOWN;
        Ok(true)
    }

    /// Stages or stores a new chunk that is a hole.
    fn keep_hole(&self, Range { start, end }: Range<u64>, staged: &StagedChunks) -> Result<Chunk, Error> {
        let id = if self.pass.usable_stage().is_some() {
            staged.lock().insert(start, Vec::new());
            NO_ID
        } else {
            self.pass.pipeline.blobs.put_zeros(end - start)?
        };
        Ok(Chunk { id, start, end, fingerprint: HOLE })
    }

    /// Stages or stores a chunk.
    fn keep(&self, start: u64, bytes: &[u8], staged: &StagedChunks) -> Result<Chunk, Error> {
        self.pass.count_changed(bytes.len() as u64);
        let previous = staged.lock().remove(&start).and_then(|parts| Some(parts.into_iter().next()?.1));
        let id = if let Some(stage) = self.pass.usable_stage() {
            let whole = stage.replace(previous, bytes)?;
            staged.lock().insert(start, vec![(0, whole)]);
            NO_ID
        } else {
            self.pass.pipeline.blobs.put(Kind::Data, bytes)?
        };
        Ok(Chunk { id, start, end: start + bytes.len() as u64, fingerprint: fingerprint(bytes) })
    }
}
