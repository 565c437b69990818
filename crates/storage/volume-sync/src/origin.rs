//! The state of the source's file that a replica's file holds. The target stores it, so that a new session need not
//! compare the two.

use std::io;

use blocks::hash::fingerprint;
use fs_tree::{DirEntry, FileKey, Mark};
use move_agent::wire::{read_varint, write_varint};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Origin {
    /// The result of [`file_id`], or zero. It serves only to follow renames.
    pub(crate) file: u64,
    /// The [`stamp`] of a settled version, or zero.
    pub(crate) stamp: u64,
    pub(crate) mark: Option<Mark>,
    /// The length of the part to which the stamp or the mark applies.
    pub(crate) copied: u64,
}

impl Origin {
    pub(crate) const MAX_ENCODED_BYTES: usize = 51;

    /// Returns the length of the part whose changes can be found without fingerprints.
    pub(crate) fn proven_bytes(&self) -> u64 {
        if self.stamp != 0 || self.mark.is_some() { self.copied } else { 0 }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_numbers(out, [self.file, self.stamp, self.copied, self.mark.is_some().into()]);
        if let Some(mark) = self.mark {
            put_numbers(out, [mark.history, mark.sequence]);
        }
    }

    pub(crate) fn decode(input: &mut &[u8]) -> io::Result<Self> {
        let [file, stamp, copied, has_mark] = take_numbers(input)?;
        let mark = (has_mark != 0).then(|| take_numbers(input)).transpose()?;
        Ok(Self { file, stamp, copied, mark: mark.map(|[history, sequence]| Mark { history, sequence }) })
    }
}

pub(crate) fn file_id(key: FileKey) -> u64 {
    key.inode ^ key.device.rotate_left(40)
}

/// Returns a hash of a file's identity and version. `tree` identifies the copy of the volume that has the file.
pub(crate) fn stamp(tree: u64, DirEntry { key, version, .. }: &DirEntry<'_>) -> u64 {
    hash_numbers([
        tree.into(),
        key.device.into(),
        key.inode.into(),
        version.size.into(),
        version.mtime,
        version.ctime,
    ])
}

/// Returns a hash that is never zero.
pub(crate) fn hash_numbers<const N: usize>(numbers: [i128; N]) -> u64 {
    fingerprint(0, numbers.map(i128::to_le_bytes).as_flattened()).max(1)
}

pub(crate) fn put_numbers<const N: usize>(out: &mut Vec<u8>, numbers: [u64; N]) {
    for number in numbers {
        write_varint(out, number).expect("a vector accepts all writes");
    }
}

pub(crate) fn take_numbers<const N: usize>(input: &mut &[u8]) -> io::Result<[u64; N]> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = read_varint(input)?;
    }
    Ok(numbers)
}
