//! The journal, where a commit lands first.
//!
//! A commit to the database changes some ten pages in as many places, and the disk takes a turn for each. A record of
//! the journal is one stretch of bytes. When a half of the journal is full, the database takes over what it holds, in
//! one commit that also says with which number the journal goes on. Meanwhile that does so in the other half: no commit
//! waits for the database, unless both halves are full, or it is larger than one.
//!
//! A record counts if it is signed with the secret that the database knows, and has the number that follows: what is
//! left of older ones has lower numbers. It begins with a block of its own, since a power cut may damage the block that
//! is being written. It is
//!
//! | bytes | what |
//! |---|---|
//! | 32 | HMAC-SHA-256 of all that follows |
//! | 8 | its number |
//! | 8 | how many bytes follow |
//! | 8 | the revision that is reserved up to |
//!
//! and then, for each change, the key and the value as the database keeps it, each behind its length (8 bytes;
//! [`TOMBSTONE`] in the place of a value that is no more). Numbers are little endian.

use std::io;
use std::sync::Arc;

use redb::StorageBackend;
use ring::hmac::{HMAC_SHA256, Key, sign, verify};

use super::disk::{decode, encode};
use super::meta::JournalMeta;
use crate::{Revision, Versioned};

/// What became of a key.
pub(super) type Change = (Arc<str>, Option<Versioned>);

/// What a disk writes as a whole or not at all, at best.
pub(super) const BLOCK_SIZE: usize = 4096;
/// Kept free for openings: a stead that begins again on a full disk can say so, and serve what there is.
const STARTUP_RESERVE_BYTES: usize = 16 * BLOCK_SIZE;
/// Stands for the length of a value when the key has none any more.
const TOMBSTONE: u64 = u64::MAX;
/// The length of a signature.
const TAG_BYTES: usize = 32;

/// Records, one behind the other.
pub(super) struct Journal {
    file: Box<dyn StorageBackend>,
    size: usize,
    secret: u64,
    key: Key,
    /// Nobody knows what the database says of it.
    is_stopped: bool,
    /// Whether records are added in the second half.
    is_in_second: bool,
    /// Whether the database has all that is in the other half.
    other_is_free: bool,
    /// Where the next record will be, and its number.
    end: usize,
    next_sequence: u64,
}

/// One commit.
pub(super) struct Record {
    pub(super) reserved: Revision,
    pub(super) changes: Vec<Change>,
}

impl Journal {
    /// The journal in this file; an empty one gets `size` bytes. Records can be added after [`Self::read`], or after
    /// [`Self::restart`], and then are signed with `secret`.
    pub(super) fn new(file: Box<dyn StorageBackend>, size: usize, secret: u64) -> io::Result<Self> {
        let mut length = usize::try_from(file.len()?).map_err(io::Error::other)?;
        if length == 0 {
            // With bytes in every place, a sync need not write down where they are.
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

    /// The records that are signed with this secret, from this number on, oldest first. More can be added behind them.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or one of them is damaged.
    pub(super) fn read(&mut self, secret: u64, number: u64) -> io::Result<Vec<Record>> {
        (self.secret, self.key, self.next_sequence) = (secret, key(secret), number);
        // A record may have been written just before its process was killed: it counts, and must stay if the power
        // fails now, when another is behind it.
        self.file.sync_data()?;
        let mut bytes = vec![0; self.size];
        self.file.read(0, &mut bytes)?;
        // The first begins a half; they go on in the other when the database has not taken over that one.
        let mut records = Vec::new();
        for is_in_second in [false, true, false] {
            let run = self.read_sequence(&bytes, if is_in_second { self.middle() } else { 0 });
            if let Some((end, run)) = run {
                self.other_is_free = records.is_empty();
                (self.end, self.is_in_second) = (end, is_in_second);
                records.extend(run);
            }
        }
        // The last one may have been cut off: nobody was told of it. Another is only begun when the last is complete.
        let mut offsets = (0..self.size).step_by(BLOCK_SIZE);
        if offsets
            .any(|offset| self.read_record(&bytes[offset..], |number| number >= self.next_sequence).is_some())
        {
            return Err(damaged("its journal is damaged"));
        }
        self.is_stopped = false;
        Ok(records)
    }

    /// The next records and where they end, if they begin at this place.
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

    /// Where the second half begins.
    fn middle(&self) -> usize {
        (self.size / 2).next_multiple_of(BLOCK_SIZE)
    }

    /// Where the half begins in which records are added.
    fn half_start(&self) -> usize {
        if self.is_in_second { self.middle() } else { 0 }
    }

    fn half_end(&self) -> usize {
        if self.is_in_second { self.size } else { self.middle() }
    }

    /// What the database is to say of it when it has all that there is, and the next record begins a half.
    pub(super) fn metadata(&self) -> JournalMeta {
        JournalMeta { secret: self.secret, bytes: self.size as u64, first_record: self.next_sequence }
    }

    /// What [`Self::append`] puts on disk for a commit.
    pub(super) fn encode_record(&self, reserved: Revision, changes: &[Change]) -> Vec<u8> {
        encode_record(&self.key, self.next_sequence, reserved, changes)
    }

    /// Whether there is no room for the record in this half, while an empty one had some.
    pub(super) fn is_too_full(&self, record: &[u8]) -> bool {
        let needed = record.len() + STARTUP_RESERVE_BYTES;
        !self.is_stopped && self.end + needed >= self.half_end() && self.middle() + needed < self.size
    }

    /// Goes on in the other half, if that is free.
    pub(super) fn switch_half(&mut self) -> bool {
        let switched = std::mem::take(&mut self.other_is_free);
        if switched {
            self.is_in_second = !self.is_in_second;
            self.end = self.half_start();
        }
        switched
    }

    /// The database has what is in the other half.
    pub(super) fn release_other_half(&mut self) {
        self.other_is_free = true;
    }

    /// Takes no more records until [`Self::restart`], with which the next one will be at the beginning of a half.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
    }

    /// Forgets all records: the database has what they say, and what [`Self::metadata`] says.
    pub(super) fn restart(&mut self) {
        self.end = self.half_start();
        (self.is_stopped, self.other_is_free) = (false, true);
    }

    /// Puts the next record on disk. `false`: it is not there, and the database must take it.
    pub(super) fn append(&mut self, record: &[u8]) -> bool {
        self.write(record, STARTUP_RESERVE_BYTES)
    }

    /// The same for the record that an opening begins with.
    pub(super) fn append_startup_record(&mut self, reserved: Revision) -> bool {
        self.write(&self.encode_record(reserved, &[]), 0)
    }

    /// Adds a record, if that leaves more than `min_free` bytes of this half: it never touches the other.
    fn write(&mut self, record: &[u8], min_free: usize) -> bool {
        if self.is_stopped || self.end + record.len() + min_free >= self.half_end() {
            return false;
        }
        // Whether it is there after a failure nobody knows: its number is not used again.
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

    /// The record that begins here, if its number is wanted, and its length.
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

/// A record as it lies on disk.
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
    // Whole blocks: otherwise the disk would have to read the rest of the last one first.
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
