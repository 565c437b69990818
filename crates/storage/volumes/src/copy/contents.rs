//! Copies file contents: with reflinks where the file system supports them, otherwise by reading and writing, skipping
//! holes.

use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{FallocateFlags, SeekFrom, fallocate, fstat, fstatvfs, ftruncate, ioctl_ficlone, seek};
use rustix::io::{Errno, pread, pwrite};

/// The number of bytes read and written at a time.
const CHUNK_SIZE: usize = 1 << 20;
/// The number of bytes written between checks of the free space.
const SPACE_CHECK_BYTES: u64 = 64 << 20;

/// The handling of source holes where the copy may have data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holes {
    /// Punch holes in the copy.
    Punched,
    /// Zero the range and keep it allocated, because the space is guaranteed.
    Zeros,
}

/// Copies one file after another.
pub(crate) struct FileCopier<'a> {
    /// Whether to try reflinks. Cleared once the file system rejects them.
    pub(crate) use_reflinks: bool,
    /// Bytes that stay free on the file system of the copies.
    pub(crate) headroom: u64,
    /// Returns whether the copy is still needed.
    pub(crate) is_wanted: &'a dyn Fn() -> bool,
    written: u64,
    unchecked_bytes: u64,
    buffers: [Vec<u8>; 2],
}

impl<'a> FileCopier<'a> {
    pub(crate) fn new(use_reflinks: bool, headroom: u64, is_wanted: &'a dyn Fn() -> bool) -> Self {
        Self {
            use_reflinks,
            headroom,
            is_wanted,
            written: 0,
            unchecked_bytes: 0,
            buffers: [vec![0; CHUNK_SIZE], vec![0; CHUNK_SIZE]],
        }
    }

    /// Returns the number of bytes written since the last call.
    pub(crate) fn take_written(&mut self) -> u64 {
        std::mem::take(&mut self.written)
    }

    /// Gives `to` the length and contents of `from`. Unchanged data is not rewritten. `fresh` means that `to` is empty.
    /// Returns `Errno::CANCELED` if the copy is no longer needed.
    pub(crate) fn copy(
        &mut self,
        from: BorrowedFd<'_>,
        to: BorrowedFd<'_>,
        fresh: bool,
    ) -> Result<(), Errno> {
        if self.use_reflinks {
            // A clone does not truncate a longer target.
            ftruncate(to, 0)?;
            match ioctl_ficlone(to, from) {
                Ok(()) => return Ok(()),
                Err(Errno::OPNOTSUPP | Errno::XDEV | Errno::NOTTY | Errno::NOSYS) => {
                    self.use_reflinks = false;
                }
                // This file cannot be cloned, for example a nodatacow file on btrfs.
                Err(Errno::INVAL | Errno::TXTBSY) => {}
                Err(errno) => return Err(errno),
            }
        }
        let length = length(from)?;
        if length != self::length(to)? {
            ftruncate(to, length)?;
        }
        self.copy_data(from, to, length, fresh, Holes::Punched)
    }

    /// Copies the first `length` bytes of `from`.
    pub(crate) fn copy_data(
        &mut self,
        from: BorrowedFd<'_>,
        to: BorrowedFd<'_>,
        length: u64,
        fresh: bool,
        holes: Holes,
    ) -> Result<(), Errno> {
        let mut offset = 0;
        while offset < length {
            let data = match seek(from, SeekFrom::Data(offset)) {
                Ok(data) => data.min(length),
                Err(Errno::NXIO) => length,
                Err(errno) => return Err(errno),
            };
            if data > offset && !fresh {
                let flags = match holes {
                    Holes::Punched => FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                    Holes::Zeros => FallocateFlags::ZERO_RANGE | FallocateFlags::KEEP_SIZE,
                };
                fallocate(to, flags, offset, data - offset)?;
            }
            if data == length {
                break;
            }
            offset = match seek(from, SeekFrom::Hole(data)) {
                Ok(hole) => hole.min(length),
                // The source was truncated concurrently.
                Err(Errno::NXIO) => break,
                Err(errno) => return Err(errno),
            };
            self.copy_range(from, to, data, offset, fresh)?;
        }
        Ok(())
    }

    fn copy_range(
        &mut self,
        from: BorrowedFd<'_>,
        to: BorrowedFd<'_>,
        mut offset: u64,
        end: u64,
        fresh: bool,
    ) -> Result<(), Errno> {
        while offset < end {
            if !(self.is_wanted)() {
                return Err(Errno::CANCELED);
            }
            let chunk_len = usize::try_from(end - offset).unwrap_or(CHUNK_SIZE).min(CHUNK_SIZE);
            let [chunk, existing] = &mut self.buffers;
            let read = pread(from, &mut chunk[..chunk_len], offset)?;
            if read == 0 {
                return Ok(());
            }
            let is_same = !fresh && has_same_bytes(to, &chunk[..read], &mut existing[..read], offset)?;
            if !is_same {
                write_all(to, &self.buffers[0][..read], offset)?;
                self.record_written(to, read as u64)?;
            }
            offset += read as u64;
        }
        Ok(())
    }

    /// Counts written bytes and enforces the headroom. Even a briefly full file system would break other writers.
    fn record_written(&mut self, to: BorrowedFd<'_>, bytes: u64) -> Result<(), Errno> {
        self.written += bytes;
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes >= SPACE_CHECK_BYTES {
            self.unchecked_bytes = 0;
            let stats = fstatvfs(to)?;
            if stats.f_bavail * stats.f_frsize < self.headroom {
                return Err(Errno::NOSPC);
            }
        }
        Ok(())
    }
}

fn length(file: impl AsFd) -> Result<u64, Errno> {
    Ok(u64::try_from(fstat(file)?.st_size).unwrap_or(0))
}

/// Returns whether the copy already has these bytes at this offset.
fn has_same_bytes(
    to: BorrowedFd<'_>,
    expected: &[u8],
    buffer: &mut [u8],
    offset: u64,
) -> Result<bool, Errno> {
    let mut read = 0;
    while read < expected.len() {
        match pread(to, &mut buffer[read..], offset + read as u64)? {
            0 => return Ok(false),
            count => read += count,
        }
    }
    Ok(buffer == expected)
}

fn write_all(to: BorrowedFd<'_>, mut bytes: &[u8], mut offset: u64) -> Result<(), Errno> {
    while !bytes.is_empty() {
        let written = pwrite(to, bytes, offset)?;
        offset += written as u64;
        bytes = &bytes[written..];
    }
    Ok(())
}
