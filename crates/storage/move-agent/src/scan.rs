//! Walks a directory tree in traversal order.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use super::entry::{Entry, EntryKind, display_path, full_path};
use super::sys;

/// The unit in which files are compared and sent, in bytes.
pub(crate) const BLOCK_SIZE: usize = 64 << 10;

/// Calls `on_entry` for each entry, directories before their contents. Skips entries that are deleted during the scan.
pub(crate) fn scan(root: &Path, on_entry: &mut dyn FnMut(Entry) -> io::Result<()>) -> io::Result<()> {
    visit(root, &[], &mut HashMap::new(), on_entry)
}

fn visit(
    root: &Path,
    path: &[u8],
    paths_by_inode: &mut HashMap<(u64, u64), Vec<u8>>,
    on_entry: &mut dyn FnMut(Entry) -> io::Result<()>,
) -> io::Result<()> {
    let read = fs::symlink_metadata(full_path(root, path))
        .and_then(|metadata| Ok((metadata.clone(), Entry::read(root, path.to_vec(), &metadata)?)));
    let (metadata, mut entry) = match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_empty() => return Ok(()),
        read => read.map_err(|error| path_error(path, "read", &error))?,
    };
    if metadata.nlink() > 1 && !metadata.is_dir() {
        match paths_by_inode.get(&(metadata.dev(), metadata.ino())) {
            Some(first) => entry.kind = EntryKind::HardLink(first.clone()),
            None => _ = paths_by_inode.insert((metadata.dev(), metadata.ino()), path.to_vec()),
        }
    }
    let names = match &entry.kind {
        EntryKind::Directory(names) => names.clone(),
        _ => Vec::new(),
    };
    on_entry(entry)?;
    for name in names {
        let child_path = if path.is_empty() { name } else { [path, &name].join(&b'/') };
        visit(root, &child_path, paths_by_inode, on_entry)?;
    }
    Ok(())
}

/// Returns the disk usage of the files in a tree, in bytes.
pub(crate) fn disk_usage(root: &Path) -> u64 {
    let Ok(metadata) = fs::symlink_metadata(root) else { return 0 };
    if !metadata.is_dir() {
        return if metadata.is_file() { metadata.len().min(metadata.blocks() * 512) } else { 0 };
    }
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    entries.map(|entry| disk_usage(&entry.path())).sum()
}

/// Adds the operation and the path to an error.
pub(crate) fn path_error(path: &[u8], verb: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot {verb} {}: {error}", display_path(path)))
}

/// The allocation state of a file block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Block {
    /// The block is not allocated.
    Hole,
    /// The block contains data, and possibly holes.
    Data { has_holes: bool },
}

/// Reads a file block by block and detects holes.
pub(crate) struct BlockReader<'f> {
    file: &'f File,
    size: u64,
    /// The offset of the next block.
    pub(crate) offset: u64,
    /// The first data extent that ends after `offset`.
    data_extent: (u64, u64),
}

impl<'f> BlockReader<'f> {
    pub(crate) fn new(file: &'f File, size: u64) -> Self {
        Self { file, size, offset: 0, data_extent: (0, 0) }
    }

    /// Reads the next block into `buffer`, resizing it to the block's length. Holes read as zeros, as does the missing
    /// part of a truncated file.
    pub(crate) fn next(&mut self, buffer: &mut Vec<u8>) -> io::Result<Option<Block>> {
        let (start, end) = (self.offset, self.size.min(self.offset + BLOCK_SIZE as u64));
        if start == end {
            return Ok(None);
        }
        self.offset = end;
        if self.data_extent.1 <= start {
            self.data_extent = self.extent(start);
        }
        buffer.clear();
        buffer.resize((end - start) as usize, 0);
        if self.data_extent.0 >= end {
            return Ok(Some(Block::Hole));
        }
        let mut filled = 0;
        while filled < buffer.len() {
            match self.file.read_at(&mut buffer[filled..], start + filled as u64)? {
                0 => break,
                count => filled += count,
            }
        }
        Ok(Some(Block::Data { has_holes: self.data_extent.0 > start || self.data_extent.1 < end }))
    }

    /// Returns the next data extent. On a file system without sparse files, this is the rest of the file.
    fn extent(&self, from: u64) -> (u64, u64) {
        let remainder = (from, u64::MAX);
        match sys::seek_extent(self.file, from, true) {
            Ok(None) => (u64::MAX, u64::MAX),
            Ok(Some(start)) => match sys::seek_extent(self.file, start, false) {
                Ok(Some(end)) if end >= self.size => (start, u64::MAX),
                Ok(Some(end)) => (start, end),
                _ => (start, u64::MAX),
            },
            Err(_) => remainder,
        }
    }
}
