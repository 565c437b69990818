//! Reads the content and the extended attributes of files that may be changing.

use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use rustix::fs::{Advice, FileType, SeekFrom, Stat, fadvise, fgetxattr, flistxattr, fstat, seek};
use rustix::io::Errno;

use crate::{Error, Version, Xattrs, wait_for_direct_writes, xattr};

/// The unit in which files are read. It fits in a CPU's cache, and is a multiple of every block size.
pub const SEGMENT_BYTES: usize = 256 << 10;

/// An open file. It appears to keep its listed size: a truncated part reads as zeros.
#[derive(Debug)]
pub struct OpenFile {
    /// The descriptor.
    pub file: File,
    /// The path, for error messages.
    pub path: PathBuf,
    /// The listed size.
    pub size: u64,
}

impl OpenFile {
    /// Prepares a file for reading, by waiting for its direct writes where that is possible.
    pub fn new(file: File, path: PathBuf, size: u64) -> Self {
        let is_idle = |stat: Stat| {
            Version::from_stat(&stat).is_idle() && FileType::from_raw_mode(stat.st_mode).is_file()
        };
        if !fstat(&file).is_ok_and(is_idle) {
            // Otherwise the copy may lack an unacknowledged write, as after a power failure. Such a file never settles.
            let _ = wait_for_direct_writes(&file);
        }
        Self { file, path, size }
    }

    /// Fills `buffer` from `offset`.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<(), Error> {
        if !self.read_unless_hole(buffer, offset)? {
            blocks::clear(buffer);
        }
        Ok(())
    }

    /// Fills `buffer`, or returns `false` if the whole range is a hole.
    pub(crate) fn read_unless_hole(&self, buffer: &mut [u8], offset: u64) -> Result<bool, Error> {
        if self.next_data(offset) >= self.size.min(offset + buffer.len() as u64) {
            return Ok(false);
        }
        self.read_data(buffer, offset).map(|()| true)
    }

    /// Returns the first offset from `offset` on that is not in a hole, or else the size.
    pub fn next_data(&self, offset: u64) -> u64 {
        // On ext4 this also takes the inode's lock, unlike a read, and so waits for a write that has set the ctime.
        match seek(&self.file, SeekFrom::Data(offset)) {
            Ok(data) => data.min(self.size),
            Err(Errno::NXIO) => self.size,
            // Block devices do not support the query.
            Err(_) => offset,
        }
    }

    /// Returns the first range of data at or after `offset`, or the empty range at the end of the file.
    pub fn next_extent(&self, offset: u64) -> Range<u64> {
        let start = self.next_data(offset);
        let end = match seek(&self.file, SeekFrom::Hole(start)) {
            // The data may have been removed in the meantime.
            Ok(hole) => hole.max(start + 1),
            Err(Errno::NXIO) => start + 1,
            Err(_) => self.size,
        };
        start..end.min(self.size)
    }

    /// Like [`OpenFile::read_at`], for a range that is known to have data.
    pub fn read_data(&self, mut buffer: &mut [u8], mut offset: u64) -> Result<(), Error> {
        while !buffer.is_empty() {
            let read = match self.file.read_at(buffer, offset) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                read => read.map_err(Error::read(&self.path))?,
            };
            if read == 0 {
                blocks::clear(buffer);
                break;
            }
            buffer = &mut buffer[read..];
            offset += read as u64;
        }
        Ok(())
    }

    /// Returns the extended attributes. Changing one changes the file's version.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn xattrs(&self) -> Result<Xattrs, Error> {
        xattrs(&self.file).map_err(Error::read(&self.path))
    }
}

/// Drops a file's clean pages from the cache, where they would hide damage on the disk.
pub fn drop_cache(file: &File) {
    // Only file systems without a cache reject the advice.
    let _ = fadvise(file, 0, None, Advice::DontNeed);
}

pub(crate) fn xattrs(file: &File) -> Result<Xattrs, Errno> {
    xattr::read(|names| flistxattr(file, names), |name, value| fgetxattr(file, name, value))
}
