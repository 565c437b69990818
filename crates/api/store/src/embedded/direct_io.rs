//! A file written with direct I/O. The page cache does not help a file that is synced after every write.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

/// The required alignment of offsets, lengths and buffers. No disk in use has larger blocks.
const ALIGNMENT: usize = super::journal::BLOCK_SIZE;

/// A file opened for both buffered and direct I/O. The kernel keeps the two coherent.
#[derive(Debug)]
pub(super) struct DirectIoFile {
    cached: FileBackend,
    /// `None` if the file system does not support `O_DIRECT`.
    direct: Option<File>,
    locked: File,
}

impl DirectIoFile {
    /// Locks `file` exclusively and reopens its `path` for direct writes.
    pub(super) fn new(file: File, path: &Path) -> io::Result<Self> {
        let locked = file.try_clone()?;
        // The journal needs its own lock: after a failure, the database is briefly closed and unlocked.
        locked.try_lock().map_err(|_| io::Error::other("another process has locked its journal"))?;
        let direct = OpenOptions::new().write(true).custom_flags(libc::O_DIRECT).open(path).ok();
        Ok(Self { cached: FileBackend::new(file), direct, locked })
    }
}

impl Drop for DirectIoFile {
    /// Unlocks the file. Closing it is not enough: a child that another thread has just forked also has it open.
    fn drop(&mut self) {
        let _ = self.locked.unlock();
    }
}

impl StorageBackend for DirectIoFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.cached.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.cached.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.cached.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.cached.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let Some(direct) = &self.direct else { return self.cached.write(offset, data) };
        let mut buffer = vec![0; data.len() + ALIGNMENT];
        let start = buffer.as_ptr().align_offset(ALIGNMENT);
        let aligned = &mut buffer[start..][..data.len()];
        aligned.copy_from_slice(data);
        match direct.write_all_at(aligned, offset) {
            // Some file systems reject direct I/O only on write.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.cached.write(offset, data),
            written => Ok(written?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_releases_lock_despite_inherited_descriptor() {
        let (file, path) = tempfile::NamedTempFile::new().unwrap().into_parts();
        let _inherited = file.try_clone().unwrap();
        let (journal, next) = (DirectIoFile::new(file, &path).unwrap(), File::open(&path).unwrap());
        assert!(next.try_lock().is_err());
        drop(journal);
        next.try_lock().unwrap();
    }
}
