//! The sparse file that holds the blocks of all snapshots of one volume. Its holes are its free space.
//!
//! Readers and writers hold a shared lock on it. Blocks are freed under an exclusive lock, or by the writer that added
//! them and has not put them in its map.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::fs::{Advice, AtFlags, CWD, FallocateFlags, SeekFrom, fadvise, fallocate, linkat, seek};
use rustix::io::Errno;

use super::runs::{self, BLOCK, BlockSet, HOLE};
use super::{POOL, fd_path};

/// The start of the first block, which no file uses.
const HEADER: &[u8] = b"stead snapshot blocks 1\n";

/// The device and inode numbers of a pool.
pub(super) type PoolId = (u64, u64);

/// For each pool, the link count at which it has no unused blocks, if that is known. The inner lock is also held from
/// finding a hole until it is filled; only the node's process adds blocks.
static CLEAN_LINKS: Mutex<BTreeMap<PoolId, Arc<Mutex<Option<u64>>>>> = Mutex::new(BTreeMap::new());

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Identifies the pool to which a directory links.
pub(super) fn id(dir: &Path) -> Option<PoolId> {
    fs::metadata(dir.join(POOL)).ok().map(|found| (found.dev(), found.ino()))
}

/// An open, locked pool.
pub(super) struct Pool {
    pub(super) file: File,
    pub(super) id: PoolId,
    clean_links: Arc<Mutex<Option<u64>>>,
    /// The address from which holes are searched.
    next: Cell<u64>,
    /// The blocks that this handle has written.
    pub(super) added: RefCell<BlockSet>,
}

impl Pool {
    fn new(file: File) -> io::Result<Self> {
        let id = file.metadata().map(|found| (found.dev(), found.ino()))?;
        fadvise(&file, 0, None, Advice::Random)?;
        let clean_links = Arc::clone(lock(&CLEAN_LINKS).entry(id).or_default());
        Ok(Self { file, id, clean_links, next: Cell::new(1), added: RefCell::default() })
    }

    pub(super) fn create(dir: &Path) -> io::Result<Self> {
        let pool = Self::new(
            File::options().read(true).write(true).create_new(true).mode(0o600).open(dir.join(POOL))?,
        )?;
        pool.file.lock_shared()?;
        pool.file.write_all_at(HEADER, 0)?;
        pool.set_clean(1);
        Ok(pool)
    }

    pub(super) fn open(dir: &Path, is_writable: bool) -> io::Result<Self> {
        let pool = Self::new(File::options().read(true).write(is_writable).open(dir.join(POOL))?)?;
        pool.file.lock_shared()?;
        Ok(pool)
    }

    /// Locks a pool exclusively, if it may have unused blocks and is not in use.
    pub(super) fn open_to_collect(dir: &Path) -> io::Result<Option<Self>> {
        let pool = Self::new(File::options().read(true).write(true).open(dir.join(POOL))?)?;
        let is_clean = *lock(&pool.clean_links) == Some(pool.file.metadata()?.nlink());
        Ok((!is_clean && pool.file.try_lock().is_ok()).then_some(pool))
    }

    pub(super) fn set_clean(&self, links: u64) {
        *lock(&self.clean_links) = Some(links);
    }

    /// Links the pool into another directory.
    pub(super) fn link(&self, dir: &Path) -> io::Result<()> {
        lock(&self.clean_links).iter_mut().for_each(|links| *links += 1);
        Ok(linkat(CWD, fd_path(&self.file), CWD, dir.join(POOL), AtFlags::SYMLINK_FOLLOW)?)
    }

    /// Fills `buffer` with whole blocks.
    pub(super) fn read(&self, runs: &[u64], mut buffer: &mut [u8]) -> io::Result<()> {
        for run in runs.chunks_exact(2) {
            let part = buffer.split_off_mut(..(run[0] * BLOCK) as usize).ok_or_else(super::damaged)?;
            if run[1] == HOLE {
                blocks::clear(part);
                continue;
            }
            self.file.read_exact_at(part, run[1] * BLOCK)?;
            // Zeros are never stored, so the block has been lost.
            if part.chunks(BLOCK as usize).any(blocks::is_zero) {
                return Err(super::damaged());
            }
        }
        Ok(())
    }

    /// Stores whole blocks, and appends them to a file.
    pub(super) fn write(&self, mut data: &[u8], runs: &mut Vec<u64>) -> io::Result<()> {
        while !data.is_empty() {
            let count =
                data.chunks(BLOCK as usize).take_while(|block| !blocks::is_zero(block)).count() as u64;
            let (count, address) = if count == 0 { (1, HOLE) } else { self.fill_hole(data, count)? };
            runs::push(runs, count, address);
            data = &data[(count * BLOCK) as usize..];
        }
        Ok(())
    }

    /// Writes up to `count` blocks to the next hole. Returns their count and address.
    fn fill_hole(&self, data: &[u8], count: u64) -> io::Result<(u64, u64)> {
        let _guard = lock(&self.clean_links);
        loop {
            let from = self.next.get() * BLOCK;
            let start = self.seek(SeekFrom::Hole(from), from)?.div_ceil(BLOCK);
            let count = count.min(self.seek(SeekFrom::Data(start * BLOCK), u64::MAX)? / BLOCK - start);
            self.next.set(start + count.max(1));
            if count > 0 {
                self.added.borrow_mut().set(start..start + count, true);
                self.file.write_all_at(&data[..(count * BLOCK) as usize], start * BLOCK)?;
                return Ok((count, start));
            }
        }
    }

    fn seek(&self, to: SeekFrom, at_end: u64) -> io::Result<u64> {
        match seek(&self.file, to) {
            Err(Errno::NXIO) => Ok(at_end),
            found => Ok(found?),
        }
    }

    /// Returns the blocks to the file system, and syncs the pool.
    pub(super) fn free(&self, unused: &BlockSet) -> io::Result<()> {
        for range in unused.ranges() {
            let (start, end) = (range.start * BLOCK, range.end * BLOCK);
            let _guard = lock(&self.clean_links);
            if self.seek(SeekFrom::Data(start), u64::MAX)? < end {
                fallocate(
                    &self.file,
                    FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                    start,
                    end - start,
                )?;
            }
        }
        let guard = lock(&self.clean_links);
        // This releases the space that XFS reserves after the end of a growing file.
        self.file.set_len(self.file.metadata()?.len())?;
        drop(guard);
        self.file.sync_all()
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        // A forked process may still have the descriptor.
        let _ = self.file.unlock();
    }
}
