//! The changes to one file, in order. A query reads only the entries after its mark.
//!
//! The entries of each sequence number end with its nonce. The log is never synced: it is valid only until a reboot.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use crate::extents::{BlockSet, MAX_SET_WORDS};

/// A sequence number, and the index and bits of a word of a [`BlockSet`].
type Entry = (u32, u32, u64);
/// It divides a page, so a kill leaves no partial entry.
const ENTRY_BYTES: usize = 16;
/// The index in an entry whose bits are a nonce.
const NONCE: u32 = BlockSet::FLAGS - 1;
const READ_BYTES: u64 = 16 << 10;

#[derive(Debug)]
pub(crate) struct Log {
    path: PathBuf,
    /// The number of the last entry.
    pub(crate) sequence: u32,
    /// The nonce of that number, or zero for an empty log.
    pub(crate) nonce: u64,
    length: u64,
    compacted_length: u64,
}

impl Log {
    pub(crate) fn create(path: PathBuf) -> io::Result<Self> {
        File::create(&path)?;
        Self::open(path)
    }

    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let mut log =
            Self { length: fs::metadata(&path)?.len(), path, sequence: 0, nonce: 0, compacted_length: 0 };
        let mut last = None;
        log.read_backwards(|entry| {
            last = Some(entry);
            false
        })?;
        match last {
            None => {}
            Some((sequence, NONCE, nonce)) => {
                log.sequence = sequence;
                log.nonce = nonce;
            }
            // A kill has interrupted the last append.
            Some((sequence, ..)) => log.write(sequence, &BlockSet::default())?,
        }
        Ok(log)
    }

    pub(crate) fn append(&mut self, changed: &BlockSet) -> io::Result<()> {
        if changed.0.is_empty() {
            return Ok(());
        }
        self.write(self.sequence.checked_add(1).ok_or(io::ErrorKind::FileTooLarge)?, changed)
    }

    fn write(&mut self, sequence: u32, changed: &BlockSet) -> io::Result<()> {
        self.sequence = sequence;
        self.nonce = fs_tree::nonce();
        let words = changed.0.iter().chain([(&NONCE, &self.nonce)]);
        let entries: Vec<_> = words.map(|(word, bits)| encode((sequence, *word, *bits))).collect();
        self.file()?.write_all_at(entries.as_flattened(), self.length)?;
        self.length += entries.as_flattened().len() as u64;
        Ok(())
    }

    /// Returns the changes after a sequence number, or `None` if the log does not have it with this nonce.
    pub(crate) fn since(&self, since: u32, nonce: u64) -> io::Result<Option<BlockSet>> {
        let mut changed = BlockSet::default();
        if since >= self.sequence {
            return Ok((since == self.sequence && nonce == self.nonce).then_some(changed));
        }
        let mut previous = (0, NONCE, 0);
        self.read_backwards(|entry @ (sequence, word, bits)| {
            if sequence <= since {
                previous = entry;
            } else if word != NONCE {
                changed.set(word, bits);
            }
            sequence > since
        })?;
        Ok((previous == (since, NONCE, nonce)).then_some(changed))
    }

    /// Keeps only the last change of each block, once the log has doubled. That changes no answer, except that marks
    /// with a million entries after them expire.
    pub(crate) fn compact(&mut self) -> io::Result<()> {
        if self.length < 2 * self.compacted_length + READ_BYTES {
            return Ok(());
        }
        let mut later = BlockSet::default();
        let mut kept = Vec::new();
        self.read_backwards(|(sequence, word, bits)| {
            let has_room = kept.len() < MAX_SET_WORDS;
            match if word == NONCE { bits } else { later.set(word, bits) } {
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
        let file = self.file()?;
        let mut offset = self.length;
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
        let mut nonces = vec![log.nonce];
        for step in 0..3000 {
            log.append(&BlockSet([(step % 7, 3 << (step % 61))].into())).unwrap();
            nonces.push(log.nonce);
        }
        let answers = |log: &Log| {
            [0, 2700, 2990, 2999, 3000]
                .map(|since| log.since(since, nonces[since as usize]).unwrap().unwrap())
        };
        let before = answers(&log);
        assert_eq!(before[3], BlockSet([(3, 3 << 10)].into()));
        log.compact().unwrap();
        assert!(log.length <= (7 * 64 + 3000) * 16);
        assert_eq!(answers(&Log::open(log.path).unwrap()), before);
    }

    #[test]
    fn position_is_unknown_after_its_history_was_reverted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let change = |word| BlockSet([(word, 1)].into());
        let mut log = Log::create(path.clone()).unwrap();
        log.append(&change(1)).unwrap();
        let common = log.nonce;
        let saved = fs::read(&path).unwrap();
        log.append(&change(2)).unwrap();
        let lost = log.nonce;
        fs::write(&path, saved).unwrap();
        let mut log = Log::open(path).unwrap();
        for _ in 0..2 {
            log.append(&change(3)).unwrap();
            assert_eq!(log.since(2, lost).unwrap(), None);
            assert_eq!(log.since(1, common).unwrap(), Some(change(3)));
        }
    }
}
