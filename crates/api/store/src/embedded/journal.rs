//! The write-ahead journal, to which commits are written first.
//!
//! A database commit changes about ten scattered pages, each a separate disk write, while a journal record is
//! contiguous. When one half of the journal is full, it is checkpointed to the database in one commit, which also
//! stores the next record number. Meanwhile the journal continues in the other half. A commit waits for the database
//! only if both halves are full or it is larger than a half.
//!
//! A record is valid if it is signed with the database's secret and has the next number; stale records have lower
//! numbers. Each record starts on a new block, because a power failure may corrupt the block being written. The layout
//! is
//!
//! | bytes | field |
//! |---|---|
//! | 32 | HMAC-SHA-256 of the rest |
//! | 8 | record number |
//! | 8 | length of the rest |
//! | 8 | highest reserved revision |
//!
//! followed by each change's key and value, encoded as in the database and prefixed with an 8-byte length
//! ([`TOMBSTONE`] replaces a deleted value). Numbers are little endian.

use std::io;
use std::sync::Arc;

use redb::StorageBackend;
use ring::hmac::{HMAC_SHA256, Key, sign, verify};

use super::disk::{decode, encode};
use super::meta::JournalMeta;
use crate::{Revision, Versioned};

/// A key and its new value, or `None` if it was deleted.
pub(super) type Change = (Arc<str>, Option<Versioned>);

/// The largest unit that a disk may write atomically.
pub(super) const BLOCK_SIZE: usize = 4096;
/// Space reserved for startup records, so that stead can restart on a full disk and serve the existing data.
const STARTUP_RESERVE_BYTES: usize = 16 * BLOCK_SIZE;
/// The length marker of a deleted value.
const TOMBSTONE: u64 = u64::MAX;
/// The length of a signature.
const TAG_BYTES: usize = 32;

/// A sequential log of commit records.
pub(super) struct Journal {
    file: Box<dyn StorageBackend>,
    size: usize,
    secret: u64,
    key: Key,
    /// Set while the journal position recorded in the database is unknown. No records can be appended.
    is_stopped: bool,
    /// Whether records are added in the second half.
    is_in_second: bool,
    /// Whether the other half has been checkpointed.
    other_is_free: bool,
    /// The offset of the next record, followed by its number.
    end: usize,
    next_sequence: u64,
}

/// One commit.
pub(super) struct Record {
    pub(super) reserved: Revision,
    pub(super) changes: Vec<Change>,
}

impl Journal {
    /// Opens the journal in `file`, and extends an empty file to `size` bytes. Records can be appended after
    /// [`Self::read`], or after [`Self::restart`], in which case they are signed with `secret`.
    pub(super) fn new(file: Box<dyn StorageBackend>, size: usize, secret: u64) -> io::Result<Self> {
        let mut length = usize::try_from(file.len()?).map_err(io::Error::other)?;
        if length == 0 {
            // Fill the file with zeros, so that later syncs need not write allocation metadata.
            file.set_len(size as u64)?;
            file.write(0, &vec![0; size])?;
            file.sync_data()?;
            length = size;
        }
        Ok(Self {
            file,
            size: length,
            secret,
            key: key(secret),
            is_stopped: true,
            is_in_second: false,
            other_is_free: true,
            end: 0,
            next_sequence: 0,
        })
    }

    /// Returns the records signed with `secret` from `number` on, oldest first. New records are appended after them.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read or a record is corrupt.
    pub(super) fn read(&mut self, secret: u64, number: u64) -> io::Result<Vec<Record>> {
        (self.secret, self.key, self.next_sequence) = (secret, key(secret), number);
        // A killed process may have written a record without syncing it. That record is valid, and must be durable
        // before another is appended.
        self.file.sync_data()?;
        let mut bytes = vec![0; self.size];
        self.file.read(0, &mut bytes)?;
        // The first record starts a half. Records continue in the other half if the first was not checkpointed.
        let mut records = Vec::new();
        for is_in_second in [false, true, false] {
            let run = self.read_sequence(&bytes, if is_in_second { self.middle() } else { 0 });
            if let Some((end, run)) = run {
                self.other_is_free = records.is_empty();
                (self.end, self.is_in_second) = (end, is_in_second);
                records.extend(run);
            }
        }
        // The last record may be torn, and was then never acknowledged. A valid later record means corruption, because
        // records are written one at a time.
        let mut offsets = (0..self.size).step_by(BLOCK_SIZE);
        if offsets
            .any(|offset| self.read_record(&bytes[offset..], |number| number >= self.next_sequence).is_some())
        {
            return Err(damaged("its journal is damaged"));
        }
        self.is_stopped = false;
        Ok(records)
    }

    /// Reads consecutive records at `offset`. Returns them with their end offset, if there are any.
    fn read_sequence(&mut self, bytes: &[u8], mut offset: usize) -> Option<(usize, Vec<Record>)> {
        let mut records = Vec::new();
        while let Some((record, length)) =
            self.read_record(&bytes[offset..], |number| number == self.next_sequence)
        {
            records.push(record);
            self.next_sequence += 1;
            offset += length;
        }
        (!records.is_empty()).then_some((offset, records))
    }

    /// Returns the offset of the second half.
    fn middle(&self) -> usize {
        (self.size / 2).next_multiple_of(BLOCK_SIZE)
    }

    /// Returns the offset of the active half.
    fn half_start(&self) -> usize {
        if self.is_in_second { self.middle() } else { 0 }
    }

    fn half_end(&self) -> usize {
        if self.is_in_second { self.size } else { self.middle() }
    }

    /// Returns the journal metadata for a checkpoint that covers all records, with the next record starting a half.
    pub(super) fn metadata(&self) -> JournalMeta {
        JournalMeta { secret: self.secret, bytes: self.size as u64, first_record: self.next_sequence }
    }

    /// Encodes a commit for [`Self::append`].
    pub(super) fn encode_record(&self, reserved: Revision, changes: &[Change]) -> Vec<u8> {
        encode_record(&self.key, self.next_sequence, reserved, changes)
    }

    /// Returns whether the record does not fit in this half but would fit in an empty one.
    pub(super) fn is_too_full(&self, record: &[u8]) -> bool {
        let needed = record.len() + STARTUP_RESERVE_BYTES;
        !self.is_stopped && self.end + needed >= self.half_end() && self.middle() + needed < self.size
    }

    /// Switches to the other half if it is free, and returns whether it did.
    pub(super) fn switch_half(&mut self) -> bool {
        let switched = std::mem::take(&mut self.other_is_free);
        if switched {
            self.is_in_second = !self.is_in_second;
            self.end = self.half_start();
        }
        switched
    }

    /// Marks the other half as checkpointed.
    pub(super) fn release_other_half(&mut self) {
        self.other_is_free = true;
    }

    /// Rejects records until [`Self::restart`], after which the next one starts a half.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
    }

    /// Discards all records. The database must contain their changes and the result of [`Self::metadata`].
    pub(super) fn restart(&mut self) {
        self.end = self.half_start();
        (self.is_stopped, self.other_is_free) = (false, true);
    }

    /// Appends and syncs a record. Returns `false` if that failed and the commit must go to the database.
    pub(super) fn append(&mut self, record: &[u8]) -> bool {
        self.write(record, STARTUP_RESERVE_BYTES)
    }

    /// Appends the record that is written on open, which may use the reserved space.
    pub(super) fn append_startup_record(&mut self, reserved: Revision) -> bool {
        self.write(&self.encode_record(reserved, &[]), 0)
    }

    /// Appends a record if that leaves more than `min_free` bytes in this half. Never writes to the other half.
    fn write(&mut self, record: &[u8], min_free: usize) -> bool {
        if self.is_stopped || self.end + record.len() + min_free >= self.half_end() {
            return false;
        }
        // After a failure the record may still be on disk, so its number is never reused.
        self.next_sequence += 1;
        let written = self.file.write(self.end as u64, record).and_then(|()| self.file.sync_data());
        if let Err(reason) = written {
            tracing::warn!(%reason, "the journal of the store cannot be written");
            self.stop();
            return false;
        }
        self.end += record.len();
        true
    }

    /// Parses the record at the start of `bytes` if its number is `wanted`. Also returns its padded length.
    fn read_record(&self, bytes: &[u8], wanted: impl Fn(u64) -> bool) -> Option<(Record, usize)> {
        let (tag, signed) = bytes.split_at_checked(TAG_BYTES)?;
        let mut rest = signed;
        take_number(&mut rest).filter(|number| wanted(*number))?;
        let mut body = take(&mut rest)?;
        let length = TAG_BYTES + 16 + body.len();
        verify(&self.key, &signed[..length - TAG_BYTES], tag).ok()?;
        let reserved = take_number(&mut body)?;
        let mut changes = Vec::new();
        while !body.is_empty() {
            changes.push(take_change(&mut body)?);
        }
        Some((Record { reserved, changes }, length.next_multiple_of(BLOCK_SIZE)))
    }
}

pub(super) fn key(secret: u64) -> Key {
    Key::new(HMAC_SHA256, &secret.to_le_bytes())
}

fn damaged(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Encodes a record in the on-disk format.
pub(super) fn encode_record(key: &Key, number: u64, reserved: Revision, changes: &[Change]) -> Vec<u8> {
    let mut body = reserved.to_le_bytes().to_vec();
    for (key, value) in changes {
        put(&mut body, key.as_bytes());
        match value {
            Some(value) => put(&mut body, &encode(value)),
            None => body.extend(TOMBSTONE.to_le_bytes()),
        }
    }
    let mut record = vec![0; TAG_BYTES];
    record.extend(number.to_le_bytes());
    put(&mut record, &body);
    let tag = sign(key, &record[TAG_BYTES..]);
    record[..TAG_BYTES].copy_from_slice(tag.as_ref());
    // Pad to whole blocks to avoid a read-modify-write of the last one.
    record.resize(record.len().next_multiple_of(BLOCK_SIZE), 0);
    record
}

fn put(bytes: &mut Vec<u8>, field: &[u8]) {
    bytes.extend((field.len() as u64).to_le_bytes());
    bytes.extend(field);
}

fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u64::from_le_bytes(*number))
}

fn take<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_number(bytes)?).ok()?;
    let (field, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(field)
}

fn take_change(bytes: &mut &[u8]) -> Option<Change> {
    let key = std::str::from_utf8(take(bytes)?).ok()?;
    if let Some(rest) = bytes.strip_prefix(&TOMBSTONE.to_le_bytes()) {
        *bytes = rest;
        return Some((key.into(), None));
    }
    Some((key.into(), Some(decode(key, take(bytes)?)?)))
}
