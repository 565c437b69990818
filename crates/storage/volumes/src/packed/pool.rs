//! The sparse file that holds the blocks of all snapshots of one volume. Its holes are its free space, unless they
//! have a checksum: such a block has been lost, and other data in its place would pass for it.
//!
//! Readers and writers hold a shared lock on it. Blocks are freed under an exclusive lock, or by the writer that added
//! them and has not put them in its map.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{Advice, AtFlags, CWD, FallocateFlags, SeekFrom, fadvise, fallocate, linkat, seek};
use rustix::io::Errno;

use super::checksums::BlockChecksums;
use super::runs::{self, BLOCK, BlockSet, HOLE};
use super::{CHECKSUMS, POOL, fd_path, uncached};
use crate::copy::round::CHUNK_BYTES;
use crate::integrity::{UNKNOWN, checksum};

/// The start of the first block, which no file uses.
const HEADER: &[u8] = b"stead snapshot blocks 1\n";

/// Direct reads wait for each run, so more runs are faster through the cache.
const MAX_DIRECT_RUNS: usize = 8;

/// The device and inode numbers of a pool.
pub(crate) type PoolId = (u64, u64);

/// For each pool, the link count at which it has no unused blocks, if that is known. The inner lock is also held from
/// finding a hole until it is filled; only the node's process adds blocks.
static CLEAN_LINKS: Mutex<BTreeMap<PoolId, Arc<Mutex<Option<u64>>>>> = Mutex::new(BTreeMap::new());

/// Identifies the pool to which a directory links.
pub(crate) fn id(dir: &Path) -> Option<PoolId> {
    fs::metadata(dir.join(POOL)).ok().map(|found| (found.dev(), found.ino()))
}

/// Returns whether a directory has a pool that is known to have no unused blocks.
pub(super) fn is_clean(dir: &Path) -> bool {
    let Ok(found) = fs::metadata(dir.join(POOL)) else { return false };
    let clean_links = CLEAN_LINKS.lock().get(&(found.dev(), found.ino())).cloned();
    clean_links.is_some_and(|links| *links.lock() == Some(found.nlink()))
}

/// A block that fails its checksum, or cannot be read.
pub(super) struct BadBlock {
    /// The position among the blocks that were requested.
    pub(super) index: u64,
    pub(super) address: u64,
}

/// Opens a file for repairs too, unless it is read-only.
fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).open(path).or_else(|_| File::open(path))
}

fn create(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create_new(true).mode(0o600).open(path)
}

/// Creates an empty file of checksums.
pub(crate) fn create_checksums(dir: &Path) -> io::Result<()> {
    create(&dir.join(CHECKSUMS)).map(drop)
}

/// An open, locked pool.
pub(super) struct Pool {
    pub(super) file: File,
    pub(super) checksums: BlockChecksums,
    pub(super) id: PoolId,
    clean_links: Arc<Mutex<Option<u64>>>,
    /// The address from which holes are searched.
    next: AtomicU64,
    added: Mutex<BlockSet>,
}

impl Pool {
    fn new(file: File, dir: &Path) -> io::Result<Self> {
        let id = file.metadata().map(|found| (found.dev(), found.ino()))?;
        fadvise(&file, 0, None, Advice::Random)?;
        let checksums = match open(&dir.join(CHECKSUMS)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => BlockChecksums(None),
            opened => BlockChecksums(Some(opened?)),
        };
        let clean_links = Arc::clone(CLEAN_LINKS.lock().entry(id).or_default());
        Ok(Self { file, checksums, id, clean_links, next: AtomicU64::new(1), added: Mutex::default() })
    }

    pub(super) fn create(dir: &Path) -> io::Result<Self> {
        create_checksums(dir)?;
        let pool = Self::new(create(&dir.join(POOL))?, dir)?;
        pool.file.lock_shared()?;
        pool.file.write_all_at(HEADER, 0)?;
        pool.set_clean(1);
        Ok(pool)
    }

    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let pool = Self::new(open(&dir.join(POOL))?, dir)?;
        pool.file.lock_shared()?;
        Ok(pool)
    }

    /// Like [`Pool::open`], but fails if new blocks could not get checksums.
    pub(super) fn open_to_write(dir: &Path) -> io::Result<Self> {
        dir.join(CHECKSUMS).metadata().and_then(|_| Self::open(dir))
    }

    /// Locks a pool exclusively, if it may have unused blocks and is not in use.
    pub(super) fn open_to_collect(dir: &Path) -> io::Result<Option<Self>> {
        let pool = Self::new(open(&dir.join(POOL))?, dir)?;
        let is_clean = *pool.clean_links.lock() == Some(pool.file.metadata()?.nlink());
        Ok((!is_clean && pool.file.try_lock().is_ok()).then_some(pool))
    }

    /// Returns the blocks that this handle has written.
    pub(super) fn added(&self) -> MutexGuard<'_, BlockSet> {
        self.added.lock()
    }

    fn files(&self) -> impl Iterator<Item = &File> {
        [&self.file].into_iter().chain(&self.checksums.0)
    }

    /// Starts to write the new blocks, and has the others read from the disk.
    pub(super) fn drop_cache(&self) {
        self.files().for_each(fs_tree::drop_cache);
    }

    /// Drops blocks that have been read from the cache, where they would displace the data of applications.
    pub(super) fn evict(&self, runs: &[u64]) {
        for blocks in runs::stored(runs) {
            let length = NonZeroU64::new((blocks.end - blocks.start) * BLOCK);
            let _ = fadvise(&self.file, blocks.start * BLOCK, length, Advice::DontNeed);
        }
    }

    /// Starts to read ranges of blocks, with one request for those that follow each other. Returns their runs.
    pub(super) fn prefetch(&self, ranges: impl IntoIterator<Item = Range<u64>>) -> Vec<u64> {
        let mut joined = Vec::new();
        ranges
            .into_iter()
            .for_each(|blocks| runs::push(&mut joined, blocks.end - blocks.start, blocks.start));
        for blocks in runs::stored(&joined) {
            uncached::prefetch(&self.file, blocks.start * BLOCK..blocks.end * BLOCK);
        }
        joined
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.files().try_for_each(File::sync_all)
    }

    pub(super) fn set_clean(&self, links: u64) {
        *self.clean_links.lock() = Some(links);
    }

    /// Links the pool into another directory.
    pub(super) fn link(&self, dir: &Path) -> io::Result<()> {
        self.clean_links.lock().iter_mut().for_each(|links| *links += 1);
        for (file, name) in self.files().zip([POOL, CHECKSUMS]) {
            linkat(CWD, fd_path(file), CWD, dir.join(name), AtFlags::SYMLINK_FOLLOW)?;
        }
        Ok(())
    }

    /// Fills the start of `buffer` with whole blocks, and returns those that are damaged. Without checksums, only
    /// lost and unreadable blocks are found.
    pub(super) fn read_checked(
        &self,
        runs: &[u64],
        buffer: &mut [u8],
        has_checksums: bool,
    ) -> io::Result<Vec<BadBlock>> {
        self.read_through(&self.file, runs, buffer, has_checksums)
    }

    /// Like [`Pool::read_checked`], for blocks that are not cached. Filling the cache would cost more than the read.
    pub(super) fn read_uncached(
        &self,
        runs: &[u64],
        buffer: &mut uncached::Buffer,
        has_checksums: bool,
    ) -> io::Result<Vec<BadBlock>> {
        if runs::stored(runs).count() <= MAX_DIRECT_RUNS
            && let Ok(direct) = uncached::open_direct(&self.file)
        {
            return self.read_through(&direct, runs, buffer, has_checksums);
        }
        self.prefetch(runs::stored(runs));
        self.read_checked(runs, buffer, has_checksums)
    }

    fn read_through(
        &self,
        file: &File,
        runs: &[u64],
        mut buffer: &mut [u8],
        has_checksums: bool,
    ) -> io::Result<Vec<BadBlock>> {
        let mut damaged = Vec::new();
        let mut first = 0;
        for &[count, address] in runs.as_chunks().0 {
            let part = buffer.split_off_mut(..(count * BLOCK) as usize).ok_or_else(super::damaged)?;
            first += count;
            if address == HOLE {
                blocks::clear(part);
                continue;
            }
            let is_read = file.read_exact_at(part, address * BLOCK).is_ok();
            let known = has_checksums.then(|| self.checksums.get(address..address + count));
            for (number, block) in (0..count).zip(part.chunks_mut(BLOCK as usize)) {
                if !is_read && self.file.read_exact_at(block, (address + number) * BLOCK).is_err() {
                    blocks::clear(block);
                }
                let is_intact = match &known {
                    Some(known) => known[number as usize] == checksum(block),
                    // Zeros are never stored.
                    None => !blocks::is_zero(block),
                };
                if !is_intact {
                    damaged.push(BadBlock { index: first - count + number, address: address + number });
                }
            }
        }
        Ok(damaged)
    }

    /// Replaces a damaged block, in `stored` and on the disk, if `live` proves to be its content.
    pub(super) fn repair(&self, address: u64, stored: &mut [u8], live: &[u8]) -> bool {
        // Two independent copies that agree show that the damage is in the checksum.
        let agree = stored == live && !blocks::is_zero(live);
        if !agree && self.checksums.get(address..address + 1) != [checksum(live)] {
            return false;
        }
        stored.copy_from_slice(live);
        let written = self.file.write_all_at(live, address * BLOCK);
        if let Err(error) =
            written.and_then(|()| self.checksums.set(address, live)).and_then(|()| self.sync())
        {
            tracing::warn!(%error, "cannot store the repaired block of a snapshot");
        }
        true
    }

    /// Reads the blocks that this handle has written and synced back from the disk.
    pub(super) fn verify_added(&self) -> io::Result<()> {
        self.drop_cache();
        let mut buffer = vec![0; CHUNK_BYTES as usize];
        let added = self.added();
        let parts =
            Vec::from_iter(added.ranges().flat_map(|range| fs_tree::split(range, CHUNK_BYTES / BLOCK)));
        for batch in parts.chunks(uncached::BATCH) {
            self.prefetch(batch.iter().cloned());
            for part in batch {
                if !self.read_checked(&[part.end - part.start, part.start], &mut buffer, true)?.is_empty() {
                    return Err(io::Error::other("a block differs from what was written: check the disk"));
                }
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
        let _guard = self.clean_links.lock();
        loop {
            let from = self.next.load(Ordering::Relaxed) * BLOCK;
            let start = self.seek(SeekFrom::Hole(from), from)?.div_ceil(BLOCK);
            let count = count.min(self.seek(SeekFrom::Data(start * BLOCK), u64::MAX)? / BLOCK - start);
            let known = self.checksums.get(start..start + count);
            let count = known.iter().take_while(|known| **known == UNKNOWN).count() as u64;
            self.next.store(start + count.max(1), Ordering::Relaxed);
            if count > 0 {
                let data = &data[..(count * BLOCK) as usize];
                self.added().set(start..start + count, true);
                self.file.write_all_at(data, start * BLOCK)?;
                self.checksums.set(start, data)?;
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
            let start = range.start * BLOCK;
            let end = range.end * BLOCK;
            let _guard = self.clean_links.lock();
            self.checksums.clear(range.clone())?;
            self.added().set(range, false);
            if self.seek(SeekFrom::Data(start), u64::MAX)? < end {
                fallocate(
                    &self.file,
                    FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                    start,
                    end - start,
                )?;
            }
        }
        let guard = self.clean_links.lock();
        // This releases the space that XFS reserves after the end of a growing file.
        self.file.set_len(self.file.metadata()?.len())?;
        drop(guard);
        self.sync()
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        // A forked process may still have the descriptor.
        let _ = self.file.unlock();
    }
}
