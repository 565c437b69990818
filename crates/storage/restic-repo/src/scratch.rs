//! Collections that move to files without a name as they grow, or stay in memory if the disk is nearly full.
//!
//! They are only appended to. A B-tree or a hash table on disk would rewrite a random page for each blob ID.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::format::id::Id;
use crate::format::pack::Kind;

const BUFFER_BYTES: usize = 1 << 20;
/// A disk is nearly full with less than both this and 5% free.
const MIN_FREE_BYTES: u64 = 1 << 30;
/// The number of entries that a table sorts in memory.
const MAX_RECENT_ENTRIES: usize = 1 << 17;
/// The number of entries that are read at once.
const PAGE_ENTRIES: usize = 128;
/// A run is merged into its predecessor unless that is this many times larger.
const RUN_RATIO: u64 = 8;

#[derive(Debug, thiserror::Error)]
#[error("cannot read a temporary file in {}: {reason}", dir.display())]
pub(crate) struct ScratchError {
    dir: PathBuf,
    reason: io::Error,
}

/// A sequence of bytes.
pub(crate) struct Log {
    dir: PathBuf,
    file: Option<File>,
    file_bytes: u64,
    buffer: Vec<u8>,
}

impl Log {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), file: None, file_bytes: 0, buffer: Vec::new() }
    }

    pub(crate) fn size(&self) -> u64 {
        self.file_bytes + self.buffer.len() as u64
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        if self.buffer.len() % BUFFER_BYTES + bytes.len() >= BUFFER_BYTES && self.write_buffer().is_ok() {
            self.file_bytes = self.size();
            self.buffer.clear();
        }
        self.buffer.extend_from_slice(bytes);
    }

    fn write_buffer(&mut self) -> io::Result<()> {
        check_space(&self.dir)?;
        let file = self.file.take().map_or_else(|| tempfile::tempfile_in(&self.dir), Ok)?;
        self.file.insert(file).write_all_at(&self.buffer, self.file_bytes)
    }

    pub(crate) fn read(&self, range: Range<u64>) -> Result<Vec<u8>, ScratchError> {
        let mut bytes = vec![0; range.end.min(self.file_bytes).saturating_sub(range.start) as usize];
        if let Some(file) = &self.file {
            let read = file.read_exact_at(&mut bytes, range.start);
            read.map_err(|reason| ScratchError { dir: self.dir.clone(), reason })?;
        }
        let buffered = |offset: u64| offset.saturating_sub(self.file_bytes) as usize;
        bytes.extend_from_slice(&self.buffer[buffered(range.start)..buffered(range.end)]);
        Ok(bytes)
    }
}

/// Fails if a disk has no space for optional data.
pub(crate) fn check_space(dir: &Path) -> io::Result<()> {
    let stat = rustix::fs::statvfs(dir)?;
    if stat.f_bavail * stat.f_frsize < MIN_FREE_BYTES.min(stat.f_blocks * stat.f_frsize / 20) {
        Err(io::ErrorKind::StorageFull.into())
    } else {
        Ok(())
    }
}

/// Sorted entries. Each has the hash of a key in its upper half, and the number of a record in its lower half.
struct Run {
    entries: Log,
    /// The first entry of each page.
    firsts: Vec<u64>,
}

impl Run {
    const PAGE_BYTES: u64 = PAGE_ENTRIES as u64 * 8;

    fn new(dir: &Path) -> Self {
        Self { entries: Log::new(dir), firsts: Vec::new() }
    }

    fn push(&mut self, entry: u64) {
        if self.entries.size().is_multiple_of(Self::PAGE_BYTES) {
            self.firsts.push(entry);
        }
        self.entries.push(&entry.to_ne_bytes());
    }

    fn read(&self, pages: Range<usize>) -> Result<Vec<u8>, ScratchError> {
        let offset = |page: usize| self.entries.size().min(page as u64 * Self::PAGE_BYTES);
        self.entries.read(offset(pages.start)..offset(pages.end))
    }

    /// Appends the entries from `low` up to and including `high`.
    fn find(&self, low: u64, high: u64, found: &mut Vec<u64>) -> Result<(), ScratchError> {
        let start = self.firsts.partition_point(|first| *first <= low).saturating_sub(1);
        let count = self.firsts[start..].iter().take_while(|first| **first <= high).count();
        let bytes = self.read(start..start + count)?;
        let entries = bytes.as_chunks().0;
        let entries = &entries[entries.partition_point(|entry| u64::from_ne_bytes(*entry) < low)..];
        found.extend(
            entries.iter().map(|entry| u64::from_ne_bytes(*entry)).take_while(|entry| *entry <= high),
        );
        Ok(())
    }
}

/// Numbered records of one size, which begin with their keys. Keys may repeat.
pub(crate) struct Table {
    record_bytes: u64,
    records: Log,
    seed: u64,
    recent: BTreeSet<u64>,
    runs: Vec<Run>,
}

impl Table {
    pub(crate) fn new(dir: &Path, record_bytes: usize) -> Self {
        let record_bytes = record_bytes as u64;
        let records = Log::new(dir);
        Self { record_bytes, records, seed: rand::random(), recent: BTreeSet::new(), runs: Vec::new() }
    }

    pub(crate) fn count(&self) -> u32 {
        u32::try_from(self.records.size() / self.record_bytes)
            .expect("a table has under four billion records")
    }

    fn hash(&self, key: &[u8]) -> u64 {
        blocks::hash::fingerprint(self.seed, key) << 32
    }

    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), ScratchError> {
        self.recent.insert(self.hash(key) | u64::from(self.count()));
        self.records.push(key);
        self.records.push(value);
        if self.recent.len() >= MAX_RECENT_ENTRIES { self.merge() } else { Ok(()) }
    }

    /// Merges the recent entries and the smallest runs, a range of hashes at a time.
    fn merge(&mut self) -> Result<(), ScratchError> {
        let mut kept = self.runs.len();
        let mut size = self.recent.len() as u64 * 8;
        while kept > 0 && self.runs[kept - 1].entries.size() < size * RUN_RATIO {
            kept -= 1;
            size += self.runs[kept].entries.size();
        }
        let mut merged = Run::new(&self.records.dir);
        for (low, high) in (0..1024).map(|part| (part << 54, part << 54 | u64::MAX >> 10)) {
            self.entries(kept, low, high)?.into_iter().for_each(|entry| merged.push(entry));
        }
        self.recent.clear();
        self.runs.truncate(kept);
        self.runs.push(merged);
        Ok(())
    }

    fn entries(&self, first_run: usize, low: u64, high: u64) -> Result<Vec<u64>, ScratchError> {
        let mut found: Vec<u64> = self.recent.range(low..=high).copied().collect();
        self.runs[first_run..].iter().try_for_each(|run| run.find(low, high, &mut found))?;
        found.sort();
        Ok(found)
    }

    /// Returns consecutive records.
    pub(crate) fn read(&self, numbers: Range<u32>) -> Result<Vec<u8>, ScratchError> {
        self.records
            .read(u64::from(numbers.start) * self.record_bytes..u64::from(numbers.end) * self.record_bytes)
    }

    /// Returns the records with a key and their numbers, oldest first.
    pub(crate) fn find(&self, key: &[u8]) -> Result<Vec<(u32, Vec<u8>)>, ScratchError> {
        let hash = self.hash(key);
        let mut found = Vec::new();
        for entry in self.entries(0, hash, hash | u64::from(u32::MAX))? {
            let number = entry as u32;
            let record = self.read(number..number + 1)?;
            if record.starts_with(key) {
                found.push((number, record));
            }
        }
        Ok(found)
    }
}

/// Returns the bytes of a record from an offset.
pub(crate) fn field<const N: usize>(record: &[u8], offset: usize) -> [u8; N] {
    *record[offset..].first_chunk().expect("a field is within its record")
}

pub(crate) const BLOB_KEY_BYTES: usize = 33;

pub(crate) fn blob_key(kind: Kind, id: &Id) -> [u8; BLOB_KEY_BYTES] {
    let mut key = [kind as u8; BLOB_KEY_BYTES];
    key[1..].copy_from_slice(&id.0);
    key
}

pub(crate) struct BlobSet(Table);

impl BlobSet {
    pub(crate) fn new(dir: &Path) -> Self {
        Self(Table::new(dir, BLOB_KEY_BYTES))
    }

    pub(crate) fn contains(&self, kind: Kind, id: &Id) -> Result<bool, ScratchError> {
        Ok(!self.0.find(&blob_key(kind, id))?.is_empty())
    }

    /// Returns whether the blob is new.
    pub(crate) fn insert(&mut self, kind: Kind, id: &Id) -> Result<bool, ScratchError> {
        Ok(!self.contains(kind, id)? && self.0.push(&blob_key(kind, id), &[]).map(|()| true)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_found_with_and_without_a_disk() {
        let dir = tempfile::tempdir().unwrap();
        for dir in [dir.path(), &dir.path().join("missing")] {
            let mut table = Table::new(dir, 101);
            let value = |number: u32| [number as u8; 97];
            // The records of the key 0 span several pages.
            let key = |number: u32| if number.is_multiple_of(7) { 0 } else { number }.to_le_bytes();
            for number in 0..30_000 {
                table.push(&key(number), &value(number)).unwrap();
                if number % 1100 == 0 {
                    table.merge().unwrap();
                }
            }
            assert_eq!(table.records.buffer.len() < BUFFER_BYTES, check_space(dir).is_ok());
            assert!(table.runs.len() > 1 && table.find(b"none").unwrap().is_empty());
            assert!(table.find(&key(0)).unwrap().iter().map(|found| found.0).eq((0..30_000).step_by(7)));
            for number in (0..30_000).filter(|number| number % 7 != 0) {
                assert_eq!(
                    table.find(&key(number)).unwrap(),
                    [(number, [&key(number)[..], &value(number)].concat())]
                );
            }
        }
    }
}
