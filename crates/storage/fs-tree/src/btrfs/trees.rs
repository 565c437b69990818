//! Reads btrfs's metadata. The layouts are those of `linux/btrfs.h` and `linux/btrfs_tree.h`.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::sys::{BtrfsRequest, btrfs};

/// The inode number of every subvolume's top directory.
pub(super) const SUBVOLUME_INODE: u64 = 256;
/// Stands for the subvolume of the descriptor.
const OWN_TREE: u64 = 0;
const ROOT_TREE: u64 = 1;
const EXTENT_DATA: u64 = 108;
const ROOT_ITEM: u64 = 132;
const ROOT_REF: u64 = 156;
const REGULAR_EXTENT: u8 = 1;
const SEARCH_KEY_BYTES: usize = 104;
const SEARCH_HEADER_BYTES: usize = 32;

/// A range of a file that refers to written data on the disk.
pub(super) struct Extent {
    pub(super) range: Range<u64>,
    /// The transaction that wrote the data. An address is not reused within one.
    pub(super) generation: u64,
    pub(super) address: u64,
    /// The position in the file at which the uncompressed data would start. It stays the same when a range is split.
    pub(super) origin: u64,
}

pub(super) fn word(bytes: &[u8], offset: usize) -> u64 {
    bytes.get(offset..).and_then(<[u8]>::first_chunk).map_or(0, |word| u64::from_le_bytes(*word))
}

/// Visits the key's offset and the content of an object's items of one type.
fn search(
    file: &File,
    (tree, object, kind): (u64, u64, u64),
    mut visit: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut next = 0;
    loop {
        let key = [tree, object, object, next, u64::MAX, 0, u64::MAX, kind | kind << 32, u32::MAX.into()];
        let found = btrfs(file, BtrfsRequest::SearchTree, &key, b"")?;
        let count = word(&found, 64) as u32;
        let mut items = &found[SEARCH_KEY_BYTES..];
        if count == 0 {
            return Ok(());
        }
        for _ in 0..count {
            let offset = word(items, 16);
            let length = word(items, 24) >> 32;
            let (item, rest) = items[SEARCH_HEADER_BYTES..].split_at(length as usize);
            visit(offset, item)?;
            items = rest;
            next = offset + 1;
        }
    }
}

/// Visits a file's extents in order, except holes and inline or preallocated ones.
pub(super) fn for_each_extent(
    file: &File,
    inode: u64,
    mut visit: impl FnMut(Extent) -> io::Result<()>,
) -> io::Result<()> {
    search(file, (OWN_TREE, inode, EXTENT_DATA), |start, item| {
        let [generation, address, offset, length] = [0, 21, 37, 45].map(|at| word(item, at));
        if item.get(20) != Some(&REGULAR_EXTENT) || address == 0 {
            return Ok(());
        }
        visit(Extent {
            range: start..start + length,
            generation,
            address,
            origin: start.wrapping_sub(offset),
        })
    })
}

fn subvolume_id(file: &File) -> io::Result<u64> {
    Ok(word(&btrfs(file, BtrfsRequest::LookUpInode, &[OWN_TREE, SUBVOLUME_INODE], b"")?, 0))
}

/// Returns the generation of the last snapshot of a file's subvolume.
pub(super) fn last_snapshot(file: &File) -> io::Result<u64> {
    let mut generation = 0;
    search(file, (ROOT_TREE, subvolume_id(file)?, ROOT_ITEM), |_, item| {
        generation = word(item, 200);
        Ok(())
    })?;
    Ok(generation)
}

/// Returns whether there is another subvolume below a path, which is relative to `subvolume`.
pub(super) fn has_nested_subvolume(subvolume: &File, path: &Path) -> io::Result<bool> {
    let mut parents = BTreeSet::new();
    let mut is_found = false;
    search(subvolume, (ROOT_TREE, subvolume_id(subvolume)?, ROOT_REF), |_, item| {
        if parents.insert(word(item, 0)) {
            let found = btrfs(subvolume, BtrfsRequest::LookUpInode, &[OWN_TREE, word(item, 0)], b"")?;
            let parent = found[16..].split(|byte| *byte == 0).next().unwrap_or_default();
            is_found |= Path::new(OsStr::from_bytes(parent)).starts_with(path);
        }
        Ok(())
    })?;
    Ok(is_found)
}

/// Returns the UUID of a file's file system.
pub(super) fn uuid(file: &File) -> io::Result<String> {
    let info = btrfs(file, BtrfsRequest::FileSystemInfo, &[], b"")?;
    let hex = format!("{:016x}{:016x}", word(&info, 16).swap_bytes(), word(&info, 24).swap_bytes());
    Ok([0..8, 8..12, 12..16, 16..20, 20..32].map(|group| &hex[group]).join("-"))
}
