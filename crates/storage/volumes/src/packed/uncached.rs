//! Reads files from the disk instead of the page cache, which would hide damage, without waiting for each small read.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::{Deref, DerefMut, Range};

use fs_tree::OpenFile;
use rustix::fs::{Advice, Mode, OFlags, fadvise, fcntl_getfl, fcntl_setfl, open};

use super::runs::BLOCK;

/// The number of reads that the disk gets at once.
pub(crate) const BATCH: usize = 64;

/// Starts to read a range of bytes into the page cache.
pub(crate) fn prefetch(file: &File, bytes: Range<u64>) {
    if let Some(length) = NonZeroU64::new(bytes.end - bytes.start) {
        // Without the hint, the read only takes longer.
        let _ = fadvise(file, bytes.start, Some(length), Advice::WillNeed);
    }
}

/// Memory that begins at a multiple of the block size, as direct I/O requires.
pub(super) struct Buffer {
    memory: Vec<u8>,
    start: usize,
}

impl Buffer {
    /// Allocates at least `length` bytes.
    pub(super) fn new(length: usize) -> Self {
        let memory = vec![0; length + BLOCK as usize];
        let address = memory.as_ptr().addr();
        Self { memory, start: address.next_multiple_of(BLOCK as usize) - address }
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[self.start..]
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..]
    }
}

/// Opens a file again, for reads of whole blocks into a [`Buffer`].
pub(super) fn open_direct(file: &File) -> io::Result<File> {
    Ok(open(super::fd_path(file), OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// Fills the start of a [`Buffer`] with direct I/O, because the pages that a process has mapped cannot be dropped.
pub(super) fn read_direct(file: &OpenFile, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    let (blocks, rest) = buffer.split_at_mut(buffer.len() / BLOCK as usize * BLOCK as usize);
    let flags = fcntl_getfl(&file.file)?;
    // A file system that rejects the flag has no disk.
    let _ = fcntl_setfl(&file.file, flags | OFlags::DIRECT);
    let result = file.read_data(blocks, offset);
    fcntl_setfl(&file.file, flags)?;
    result?;
    Ok(file.read_data(rest, offset + blocks.len() as u64)?)
}
