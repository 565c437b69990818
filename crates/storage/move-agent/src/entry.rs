//! The wire format of a tree's entries.

use std::cmp::Ordering;
use std::ffi::CString;
use std::io::{self, Read, Write};

use blocks::hash::{Hash, hash};
use fs_tree::entry::{Entry, EntryKind, MAX_PATH_BYTES, Meta, escaping_path};

use super::wire::{corrupt_stream, read_bytes, read_varint, write_bytes, write_varint};

/// The maximum length of a path or attribute value read from a stream.
const MAX_FIELD_LEN: usize = MAX_PATH_BYTES;

/// Compares paths in traversal order: a directory is followed by its contents, sorted by name.
pub(crate) fn compare_paths(a: &[u8], b: &[u8]) -> Ordering {
    let key = |byte: &u8| if *byte == b'/' { 0 } else { u16::from(*byte) + 1 };
    a.iter().map(key).cmp(b.iter().map(key))
}

/// Encodes an entry.
pub fn encode(entry: &Entry, out: &mut impl Write) -> io::Result<()> {
    write_bytes(out, &entry.path)?;
    let meta = &entry.meta;
    for number in [meta.mode.into(), meta.user.into(), meta.group.into()] {
        write_varint(out, number)?;
    }
    write_varint(out, meta.modified.0.cast_unsigned())?;
    write_varint(out, meta.modified.1.cast_unsigned())?;
    write_varint(out, meta.attributes.len() as u64)?;
    for (name, value) in &meta.attributes {
        write_bytes(out, name.as_bytes())?;
        write_bytes(out, value)?;
    }
    match &entry.kind {
        EntryKind::Directory(names) => {
            write_varint(out, 0)?;
            write_varint(out, names.len() as u64)?;
            names.iter().try_for_each(|name| write_bytes(out, name))
        }
        EntryKind::File(size) => write_varint(out, 1).and_then(|()| write_varint(out, *size)),
        EntryKind::Symlink(target) => write_varint(out, 2).and_then(|()| write_bytes(out, target)),
        EntryKind::HardLink(path) => write_varint(out, 3).and_then(|()| write_bytes(out, path)),
        EntryKind::Special(kind, device) => {
            write_varint(out, 4)?;
            write_varint(out, (*kind).into())?;
            write_varint(out, *device)
        }
    }
}

/// Decodes the output of [`encode`]. Rejects paths that escape the tree.
pub fn decode(input: &mut impl Read) -> io::Result<Entry> {
    let path = read_path(input)?;
    let mut numbers = [0; 5];
    for number in &mut numbers {
        *number = read_varint(input)?;
    }
    let to_u32 = |number: u64| u32::try_from(number).map_err(|_| corrupt_stream("a number is too large"));
    let mut attributes = Vec::new();
    for _ in 0..read_varint(input)? {
        let name = CString::new(read_bytes(input, MAX_FIELD_LEN)?)?;
        attributes.push((name, read_bytes(input, MAX_FIELD_LEN)?));
    }
    let meta = Meta {
        mode: to_u32(numbers[0])?,
        user: to_u32(numbers[1])?,
        group: to_u32(numbers[2])?,
        modified: (numbers[3].cast_signed(), numbers[4].cast_signed()),
        accessed: None,
        attributes,
    };
    let entry_kind = match read_varint(input)? {
        0 => {
            let mut names = Vec::new();
            for _ in 0..read_varint(input)? {
                names.push(read_bytes(input, MAX_FIELD_LEN)?);
            }
            EntryKind::Directory(names)
        }
        1 => EntryKind::File(read_varint(input)?),
        2 => EntryKind::Symlink(read_bytes(input, MAX_FIELD_LEN)?),
        3 => EntryKind::HardLink(read_path(input)?),
        4 => EntryKind::Special(to_u32(read_varint(input)?)?, read_varint(input)?),
        _ => return Err(corrupt_stream("unknown file type")),
    };
    Ok(Entry { path, meta, kind: entry_kind })
}

/// Returns a tree's running digest with an entry added. Excludes nanoseconds, which some file systems store less
/// precisely.
pub fn chain_digest(mut entry: Entry, digest: Hash) -> io::Result<Hash> {
    let mut bytes = digest.to_vec();
    entry.meta.modified.1 = 0;
    encode(&entry, &mut bytes)?;
    Ok(hash(&bytes))
}

pub(crate) fn read_path(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let path = read_bytes(input, MAX_FIELD_LEN)?;
    let is_normal_component = |part: &[u8]| !matches!(part, b"" | b"." | b"..") && !part.contains(&0);
    if path.is_empty() || path.split(|byte| *byte == b'/').all(is_normal_component) {
        Ok(path)
    } else {
        Err(escaping_path())
    }
}
