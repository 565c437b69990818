//! The changes to one file, in order. A query reads only the entries after its mark.
//!
//! The log is never synced: it is valid only as long as the kernel runs.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use crate::extents::{BlockSet, MAX_SET_WORDS};

/// A sequence number, and the index and bits of a word of a [`BlockSet`].
type Entry = (u32, u32, u64);
/// It divides a page, so a kill leaves no partial entry.
const ENTRY_BYTES: usize = 16;
const READ_BYTES: u64 = 16 << 10;

#[derive(Debug)]
pub(crate) struct Log {
    path: PathBuf,
    /// The number of the last entry.
    pub(crate) sequence: u32,
    length: u64,
    compacted_length: u64,
}

impl Log {
    pub(crate) fn create(path: PathBuf) -> io::Result<Self> {
        File::create(&path)?;
        Self::open(path)
    }

    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let log = Self { length: fs::metadata(&path)?.len(), path, sequence: 0, compacted_length: 0 };
        let mut sequence = 0;
        log.read_backwards(|entry| {
            sequence = entry.0;
            false
        })?;
        Ok(Self { sequence, ..log })
    }

    pub(crate) fn append(&mut self, changed: &BlockSet) -> io::Result<()> {
        if changed.0.is_empty() {
            return Ok(());
        }
        self.sequence = self.sequence.checked_add(1).ok_or(io::ErrorKind::FileTooLarge)?;
        let entries: Vec<_> =
            changed.0.iter().map(|(word, bits)| encode((self.sequence, *word, *bits))).collect();
        self.file()?.write_all_at(entries.as_flattened(), self.length)?;
        self.length += entries.as_flattened().len() as u64;
        Ok(())
    }

    /// Returns the changes after a sequence number.
    pub(crate) fn since(&self, since: u32) -> io::Result<BlockSet> {
        let mut changed = BlockSet::default();
        if since < self.sequence {
            self.read_backwards(|(sequence, word, bits)| {
                if sequence > since {
                    changed.set(word, bits);
                }
                sequence > since
            })?;
        }
        Ok(changed)
    }

    /// Keeps only the last change of each block, once the log has doubled. That changes no answer, except that marks
    /// with a million entries after them expire.
    pub(crate) fn compact(&mut self) -> io::Result<()> {
        if self.length < 2 * self.compacted_length + READ_BYTES {
            return Ok(());
        }
        let (mut later, mut kept) = (BlockSet::default(), Vec::new());
        self.read_backwards(|(sequence, word, bits)| {
            let has_room = kept.len() < MAX_SET_WORDS;
            match later.set(word, bits) {
                _ if !has_room => kept.push(encode((sequence, BlockSet::FLAGS, BlockSet::ALL))),
                0 => {}
                bits => kept.push(encode((sequence, word, bits))),
            }
            has_room
        })?;
        kept.reverse();
        atomic_file::write_unsynced(&self.path, kept.as_flattened(), 0o600)?;
        self.length = kept.as_flattened().len() as u64;
        self.compacted_length = self.length;
        Ok(())
    }

    fn file(&self) -> io::Result<File> {
        let file = File::options().read(true).write(true).open(&self.path)?;
        let is_intact =
            file.metadata()?.len() == self.length && self.length.is_multiple_of(ENTRY_BYTES as u64);
        is_intact.then_some(file).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Visits the entries from the last one, until `visit` returns false.
    fn read_backwards(&self, mut visit: impl FnMut(Entry) -> bool) -> io::Result<()> {
        let (file, mut offset) = (self.file()?, self.length);
        while offset > 0 {
            let mut buffer = vec![0; offset.min(READ_BYTES) as usize];
            offset -= buffer.len() as u64;
            file.read_exact_at(&mut buffer, offset)?;
            let mut entries = buffer.as_chunks().0.iter().rev().map(|bytes| u128::from_le_bytes(*bytes));
            if !entries.all(|entry| visit(((entry >> 96) as u32, (entry >> 64) as u32, entry as u64))) {
                break;
            }
        }
        Ok(())
    }
}

fn encode((sequence, word, bits): Entry) -> [u8; ENTRY_BYTES] {
    (u128::from(sequence) << 96 | u128::from(word) << 64 | u128::from(bits)).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_and_reopening_change_no_answer() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::create(dir.path().join("log")).unwrap();
        for step in 0..3000 {
            log.append(&BlockSet([(step % 7, 3 << (step % 61))].into())).unwrap();
        }
        let answers = |log: &Log| [0, 2700, 2990, 2999, 3000].map(|since| log.since(since).unwrap());
        let before = answers(&log);
        assert_eq!(before[3], BlockSet([(3, 3 << 10)].into()));
        log.compact().unwrap();
        assert!(log.length <= 7 * 64 * 16);
        assert_eq!(answers(&Log::open(log.path).unwrap()), before);
    }
}
