//! Copies file contents: with reflinks where the file system supports them, otherwise by reading and writing, skipping
//! holes.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use fs_tree::{Changes, OpenFile};
use rustix::fs::{FallocateFlags, fallocate, ioctl_ficlone};
use rustix::io::Errno;

use super::round::{CHUNK_BYTES, Limits, prefetched};

/// The bytes that are cloned at a time. A clone blocks the file's writers, for a time that grows with its extents.
const CLONE_BYTES: u64 = 8 << 20;

/// Returns whether the file system of a directory can clone files.
pub(super) fn has_reflinks(dir: &Path) -> bool {
    matches!([dir; 2].map(tempfile::tempfile_in), [Ok(to), Ok(from)] if ioctl_ficlone(&to, &from).is_ok())
}

/// Copies one file after another.
pub(crate) struct FileCopier<'a> {
    /// Whether to try reflinks. Cleared once the file system rejects them.
    use_reflinks: bool,
    /// The mode that clears the target where the source has holes.
    holes: FallocateFlags,
    limits: Limits<'a>,
    changed_bytes: u64,
    buffers: [Vec<u8>; 2],
}

impl<'a> FileCopier<'a> {
    /// A target that `stays_allocated` gets no holes, because its space is guaranteed.
    pub(crate) fn new(use_reflinks: bool, stays_allocated: bool, limits: Limits<'a>) -> Self {
        let holes = if stays_allocated { FallocateFlags::ZERO_RANGE } else { FallocateFlags::PUNCH_HOLE };
        let buffers = [(); 2].map(|()| vec![0; CHUNK_BYTES as usize]);
        Self { use_reflinks, holes, limits, changed_bytes: 0, buffers }
    }

    /// Returns the size of the changes since the last call.
    pub(crate) fn take_changed_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.changed_bytes)
    }

    /// Applies the changes of `from` to `to`, which is at least as long. `fresh` means that `to` has only zeros.
    pub(crate) fn copy(
        &mut self,
        from: &OpenFile,
        to: &File,
        changes: &Changes,
        mut fresh: bool,
    ) -> io::Result<()> {
        if let Some(ranges) = &changes.ranges {
            return self.copy_ranges(from, to, ranges, false, false);
        }
        if changes.mark.is_some() {
            self.changed_bytes += from.size;
        }
        if self.use_reflinks && from.size > 0 {
            // A clone does not truncate a longer target.
            to.set_len(0)?;
            let cloned = self.clone_file(from, to, changes.mark.is_some());
            // Even for the same length, XFS would unshare the last block.
            if to.metadata()?.len() != from.size {
                to.set_len(from.size)?;
            }
            match cloned.as_ref().err().and_then(Errno::from_io_error) {
                Some(Errno::OPNOTSUPP | Errno::XDEV | Errno::NOTTY | Errno::NOSYS) => {
                    self.use_reflinks = false;
                }
                // This file cannot be cloned, for example a nodatacow file on btrfs.
                Some(Errno::INVAL | Errno::TXTBSY) => {}
                _ => return cloned,
            }
            fresh = to.metadata()?.blocks() == 0;
        }
        self.copy_ranges(from, to, std::slice::from_ref(&(0..from.size)), fresh, !fresh)
    }

    fn clone_file(&self, from: &OpenFile, to: &File, is_tracked: bool) -> io::Result<()> {
        if !is_tracked {
            return Ok(ioctl_ficlone(to, &from.file)?);
        }
        for offset in (0..from.size).step_by(CLONE_BYTES as usize) {
            // A length of zero extends to the end of the file, which need not be aligned.
            let length = if from.size - offset > CLONE_BYTES { CLONE_BYTES } else { 0 };
            crate::xfs::clone_range(&from.file, to, offset, length)?;
            self.limits.check(to, 0)?;
        }
        Ok(())
    }

    fn copy_ranges(
        &mut self,
        from: &OpenFile,
        to: &File,
        ranges: &[Range<u64>],
        fresh: bool,
        compares: bool,
    ) -> io::Result<()> {
        let mut extent = 0..0;
        for mut range in prefetched(from, ranges) {
            while !range.is_empty() {
                if extent.end <= range.start {
                    extent = from.next_extent(range.start);
                }
                let start = extent.start.clamp(range.start, range.end);
                let end = extent.end.min(range.end);
                if start > range.start && !fresh {
                    fallocate(to, self.holes | FallocateFlags::KEEP_SIZE, range.start, start - range.start)?;
                }
                self.copy_range(from, to, start..end, compares)?;
                range.start = end;
            }
        }
        Ok(())
    }

    fn copy_range(
        &mut self,
        from: &OpenFile,
        to: &File,
        range: Range<u64>,
        compares: bool,
    ) -> io::Result<()> {
        for offset in range.clone().step_by(CHUNK_BYTES as usize) {
            let length = (range.end - offset).min(CHUNK_BYTES);
            let [chunk, existing] = self.buffers.each_mut().map(|buffer| &mut buffer[..length as usize]);
            from.read_data(chunk, offset)?;
            let is_same = compares && to.read_exact_at(existing, offset).is_ok() && chunk == existing;
            if !is_same {
                to.write_all_at(chunk, offset)?;
                self.changed_bytes += length;
            }
            self.limits.check(to, if is_same { 0 } else { length })?;
        }
        Ok(())
    }
}
