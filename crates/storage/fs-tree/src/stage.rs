//! Temporary storage for changed blocks: memory at first, then a file without a name, which a crash cannot leak.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use rustix::fs::{fstatvfs, ioctl_ficlone};
use rustix::io::Errno;

use crate::{Error, OpenFile};

/// This much is kept in memory, so that a quiet volume can be copied from a full disk.
const MAX_MEMORY_BYTES: u64 = 16 << 20;
/// The number of bytes written between checks of the free space.
const SPACE_CHECK_BYTES: u64 = 1 << 20;
/// A smaller file is read about as fast as it is cloned.
const MIN_REFLINK_BYTES: u64 = 32 << 20;
/// Each reflink holds a descriptor.
const MAX_REFLINKS: usize = 256;

/// Holds compressed blocks until it is dropped.
#[derive(Debug)]
pub struct Stage {
    dir: PathBuf,
    headroom: u64,
    memory_bytes: AtomicU64,
    file_bytes: AtomicU64,
    file: OnceLock<File>,
    /// Each [`Reflink`] holds a reference, which counts them.
    reflinks: Arc<()>,
}

/// A point-in-time copy that shares the blocks of a file. It has none of its metadata.
#[derive(Debug)]
pub struct Reflink {
    /// The copy.
    pub file: OpenFile,
    _counted: Arc<()>,
}

/// The location of a staged block.
#[derive(Debug)]
enum Slot {
    Memory(Box<[u8]>),
    File { offset: u64, length: usize },
}

/// The handle of bytes in a [`Stage`].
#[derive(Debug)]
pub struct Staged {
    slot: Slot,
    size: usize,
}

impl Stage {
    /// Creates an empty stage that leaves `headroom` bytes free in `dir`.
    pub fn new(dir: &Path, headroom: u64) -> Self {
        Self {
            dir: dir.to_owned(),
            headroom,
            memory_bytes: 0.into(),
            file_bytes: 0.into(),
            file: OnceLock::new(),
            reflinks: Arc::default(),
        }
    }

    /// Clones a large file, if the file system supports that. An untracked file can then be read after the freeze.
    pub fn reflink(&self, source: &OpenFile) -> Option<Reflink> {
        if source.size < MIN_REFLINK_BYTES || Arc::strong_count(&self.reflinks) > MAX_REFLINKS {
            return None;
        }
        let file = tempfile::tempfile_in(&self.dir).ok()?;
        // While the copy exists, the writer needs new space for each block that it overwrites.
        self.check_space(&file, source.size).ok()?;
        ioctl_ficlone(&file, &source.file).ok()?;
        let file = OpenFile { file, path: source.path.clone(), size: source.size };
        Some(Reflink { file, _counted: Arc::clone(&self.reflinks) })
    }

    /// Stores bytes.
    ///
    /// # Errors
    ///
    /// Fails if the disk is full.
    pub fn put(&self, bytes: &[u8]) -> Result<Staged, Error> {
        self.replace(None, bytes)
    }

    /// Like [`Stage::put`], but reuses the space of `previous` if possible.
    ///
    /// # Errors
    ///
    /// Fails if the disk is full.
    pub fn replace(&self, previous: Option<Staged>, bytes: &[u8]) -> Result<Staged, Error> {
        Ok(Staged { slot: self.write(bytes, previous.map(|old| old.slot).as_ref())?, size: bytes.len() })
    }

    /// Returns whether less space is left than is in use.
    pub fn is_half_full(&self) -> bool {
        let used = self.memory_bytes.load(Relaxed) + self.file_bytes.load(Relaxed);
        used > MAX_MEMORY_BYTES / 2 && self.file().and_then(|file| self.check_space(file, used)).is_err()
    }

    /// Returns the bytes that were passed to [`Stage::put`].
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn get(&self, staged: &Staged) -> Result<Vec<u8>, Error> {
        self.read(&staged.slot, staged.size)
    }

    /// Stores a block, in the space of its `previous` version if it fits.
    fn write(&self, block: &[u8], previous: Option<&Slot>) -> Result<Slot, Error> {
        let mut bytes = Vec::new();
        blocks::lz4::compress(block, &mut bytes);
        let length = bytes.len() as u64;
        if let Some(Slot::Memory(old)) = previous {
            self.memory_bytes.fetch_sub(old.len() as u64, Relaxed);
        }
        if self.memory_bytes.load(Relaxed) < MAX_MEMORY_BYTES {
            self.memory_bytes.fetch_add(length, Relaxed);
            return Ok(Slot::Memory(bytes.as_slice().into()));
        }
        let offset = match previous {
            Some(Slot::File { offset, length }) if *length >= bytes.len() => *offset,
            _ => self.file_bytes.fetch_add(length, Relaxed),
        };
        let write = || {
            if offset.next_multiple_of(SPACE_CHECK_BYTES) < offset + length {
                self.check_space(self.file()?, SPACE_CHECK_BYTES)?;
            }
            self.file()?.write_all_at(&bytes, offset)
        };
        write().map_err(|reason| self.error(reason))?;
        Ok(Slot::File { offset, length: bytes.len() })
    }

    /// Returns a block of `size` bytes.
    fn read(&self, slot: &Slot, size: usize) -> Result<Vec<u8>, Error> {
        let block = match slot {
            Slot::Memory(bytes) => blocks::lz4::decompress(bytes, size),
            Slot::File { offset, length } => {
                let mut bytes = vec![0; *length];
                let read = self.file().and_then(|file| file.read_exact_at(&mut bytes, *offset));
                read.map_err(|reason| self.error(reason))?;
                blocks::lz4::decompress(&bytes, size)
            }
        };
        block.map_err(|reason| self.error(io::Error::other(reason)))
    }

    fn file(&self) -> io::Result<&File> {
        match self.file.get() {
            Some(file) => Ok(file),
            None => tempfile::tempfile_in(&self.dir).map(|file| self.file.get_or_init(|| file)),
        }
    }

    fn check_space(&self, file: &File, bytes: u64) -> io::Result<()> {
        let stat = fstatvfs(file)?;
        if stat.f_bavail * stat.f_frsize < self.headroom.saturating_add(bytes) {
            return Err(Errno::NOSPC.into());
        }
        Ok(())
    }

    fn error(&self, reason: io::Error) -> Error {
        Error::Stage { dir: self.dir.clone(), reason }
    }
}
