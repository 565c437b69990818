//! Copies file contents: with reflinks where the file system supports them, otherwise by reading and writing, skipping
//! holes.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use fs_tree::OpenFile;
use rustix::fs::{FallocateFlags, fallocate, fstatvfs, ioctl_ficlone};
use rustix::io::Errno;

/// The number of bytes read and written at a time.
const CHUNK_SIZE: usize = 1 << 20;
/// The number of bytes written between checks of the free space.
const SPACE_CHECK_BYTES: u64 = 64 << 20;

/// Copies one file after another.
pub(crate) struct FileCopier<'a> {
    /// Whether to try reflinks. Cleared once the file system rejects them.
    use_reflinks: bool,
    /// Bytes that stay free on the file system of the copies.
    headroom: u64,
    /// Returns whether the copy is still needed.
    is_wanted: &'a dyn Fn() -> bool,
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

    /// Gives `to`, which has the same length, the contents of `from`. Unchanged data is not rewritten. `fresh` means
    /// that `to` has only zeros. Fails if the copy is no longer needed.
    pub(crate) fn copy(&mut self, from: &OpenFile, to: &File, fresh: bool) -> io::Result<()> {
        if self.use_reflinks {
            // A clone does not truncate a longer target.
            to.set_len(0)?;
            match ioctl_ficlone(to, &from.file) {
                Ok(()) => return Ok(()),
                Err(Errno::OPNOTSUPP | Errno::XDEV | Errno::NOTTY | Errno::NOSYS) => {
                    self.use_reflinks = false;
                }
                // This file cannot be cloned, for example a nodatacow file on btrfs.
                Err(Errno::INVAL | Errno::TXTBSY) => {}
                Err(errno) => return Err(errno.into()),
            }
            to.set_len(from.size)?;
            return self.copy_data(from, to, true, FallocateFlags::PUNCH_HOLE);
        }
        self.copy_data(from, to, fresh, FallocateFlags::PUNCH_HOLE)
    }

    /// Copies without reflinks. Where `from` has holes, `to` is cleared with the mode `holes`.
    pub(crate) fn copy_data(
        &mut self,
        from: &OpenFile,
        to: &File,
        fresh: bool,
        holes: FallocateFlags,
    ) -> io::Result<()> {
        let mut offset = 0;
        while offset < from.size {
            let extent = from.next_extent(offset);
            if extent.start > offset && !fresh {
                fallocate(to, holes | FallocateFlags::KEEP_SIZE, offset, extent.start - offset)?;
            }
            offset = extent.end;
            self.copy_range(from, to, extent, fresh)?;
        }
        Ok(())
    }

    fn copy_range(&mut self, from: &OpenFile, to: &File, range: Range<u64>, fresh: bool) -> io::Result<()> {
        for offset in range.clone().step_by(CHUNK_SIZE) {
            if !(self.is_wanted)() {
                return Err(Errno::CANCELED.into());
            }
            let length = (range.end - offset).min(CHUNK_SIZE as u64);
            let [chunk, existing] = self.buffers.each_mut().map(|buffer| &mut buffer[..length as usize]);
            from.read_data(chunk, offset)?;
            if fresh || to.read_exact_at(existing, offset).is_err() || chunk != existing {
                to.write_all_at(chunk, offset)?;
                self.record_written(to, length)?;
            }
        }
        Ok(())
    }

    /// Counts written bytes and enforces the headroom. Even a briefly full file system would break other writers.
    fn record_written(&mut self, to: &File, bytes: u64) -> Result<(), Errno> {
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
