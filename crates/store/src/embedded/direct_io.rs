//! A file that is written past the page cache: what is synced after every write has no use for it.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use redb::StorageBackend;
use redb::backends::FileBackend;

/// What places, lengths and memory must be multiples of. No disk in use has larger blocks.
const ALIGNMENT: usize = super::journal::BLOCK_SIZE;

/// The file, once as usual and once past the cache. The kernel keeps both at one.
#[derive(Debug)]
pub(super) struct DirectIoFile {
    cached: FileBackend,
    /// `None` where the file system cannot do that.
    direct: Option<File>,
    locked: File,
}

impl DirectIoFile {
    /// Writes past the cache to `file`, which is the one at `path`, and nobody else's meanwhile.
    pub(super) fn new(file: File, path: &Path) -> io::Result<Self> {
        let locked = file.try_clone()?;
        // The database is given up for a moment after a failure, and its lock with it.
        locked.try_lock().map_err(|_| io::Error::other("another process has its journal"))?;
        let direct = OpenOptions::new().write(true).custom_flags(libc::O_DIRECT).open(path).ok();
        Ok(Self { cached: FileBackend::new(file).map_err(io::Error::other)?, direct, locked })
    }
}

impl Drop for DirectIoFile {
    /// Gives up the file's lock. To close it is not enough: a process that another thread is starting has it open, too.
    fn drop(&mut self) {
        let _ = self.locked.unlock();
    }
}

impl StorageBackend for DirectIoFile {
    fn len(&self) -> io::Result<u64> {
        self.cached.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.cached.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.cached.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.cached.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let Some(direct) = &self.direct else { return self.cached.write(offset, data) };
        let mut buffer = vec![0; data.len() + ALIGNMENT];
        let start = buffer.as_ptr().align_offset(ALIGNMENT);
        let aligned = &mut buffer[start..][..data.len()];
        aligned.copy_from_slice(data);
        match direct.write_all_at(aligned, offset) {
            // Some file systems say only now that they cannot.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.cached.write(offset, data),
            written => written,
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
