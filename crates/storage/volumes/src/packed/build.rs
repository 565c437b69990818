//! Stages a backup as a packed copy in the pool of a snapshot, so that it can be patched into a volume like a snapshot.
//!
//! The copy shares the blocks that equal the snapshot's at the same place. It is complete, so neither the commit nor
//! the undo needs the repository.

mod content;
pub(super) mod entries;

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use fs_tree::entry::Entry;
use fs_tree::{Target, TreeBuilder};
use parking_lot::Mutex;

use super::map::{Index, Map};
use super::pool::Pool;
use super::{MAP, damaged, is_packed};
use crate::copy::Staging;
use crate::{Backing, VolumeError, VolumeSpec, Volumes};
use content::PartialBlock;
use entries::Entries;

/// A copy is better if more than this fraction of the data is new. A patch writes that to the pool and to the volume,
/// and also saves what it replaces.
const NEW_SHARE: u64 = 3;

/// A packed copy whose content arrives in any order.
struct Builder {
    pool: Pool,
    base: Mutex<Index>,
    /// The volume, which may have what the snapshot lacks.
    live: Option<Target>,
    entries: Mutex<Entries>,
    /// The blocks of which only some bytes have arrived, by their path and number.
    partial_blocks: Mutex<HashMap<(Vec<u8>, u64), PartialBlock>>,
    budget: u64,
    stored_bytes: AtomicU64,
    headroom: u64,
}

impl Volumes {
    /// Creates the staged volume `spec` for `volume` from a tree with `bytes` of data, unless it exists. It shares
    /// blocks with a packed snapshot of `volume`, or else of `related`. Returns `false` if a plain copy must be made.
    ///
    /// # Errors
    ///
    /// Fails if `fill` does, the tree is malformed, the disk is full, or on an I/O error. Nothing is staged then.
    pub fn stage_packed<E: From<VolumeError>>(
        &self,
        spec: &VolumeSpec,
        volume: &str,
        related: Option<&str>,
        bytes: u64,
        fill: impl FnOnce(&dyn TreeBuilder) -> Result<(), E>,
    ) -> Result<bool, E> {
        let disk = self.target_disk(spec)?;
        let dir = disk.volume_dir(&spec.name)?;
        if disk.record_in(&dir, &spec.name)?.is_some() {
            return Ok(true);
        }
        let time = spec.time.and_then(|time| i64::try_from(time.as_nanosecond()).ok()).unwrap_or(i64::MAX);
        let base = [volume].into_iter().chain(related).find_map(|name| disk.closest_snapshot(name, time));
        let can_patch = disk.has_storage_of(volume, spec) && !disk.has_partial(&spec.name);
        let Some(base) = base.filter(|_| can_patch) else { return Ok(false) };
        let headroom = disk.headroom()?;
        let available = disk.space()?.available.saturating_sub(headroom);
        let copy_space = if spec.backing == Backing::Image { spec.capacity_bytes } else { bytes };
        let budget = if copy_space <= available { bytes / NEW_SHARE } else { available };
        let live = disk.data_path(volume).ok().and_then(|data| Target::open(&data).ok());
        let error = disk.unpack_error(&spec.name);
        let builder = Builder::open(&base, live, budget, headroom).map_err(&error)?;
        let staging = Staging::new(&disk, &spec.name)?;
        builder.pool.link(&staging.dir).map_err(&error)?;
        fill(&builder)?;
        builder.finish(spec.is_device(), &staging.dir.join(MAP)).map_err(&error)?;
        disk.finish(spec, &staging.dir, &staging.fd, &dir)?;
        Ok(true)
    }

    /// Returns the directory of the packed snapshot on this disk that is closest to a time in Unix nanoseconds.
    pub(super) fn closest_snapshot(&self, volume: &str, time: i64) -> Option<PathBuf> {
        let packed = self.snapshots_of(volume).filter(|(_, dir)| is_packed(dir));
        packed.min_by_key(|(taken_at, _)| taken_at.abs_diff(time)).map(|(_, dir)| dir)
    }
}

impl Builder {
    fn open(base: &Path, live: Option<Target>, budget: u64, headroom: u64) -> io::Result<Self> {
        let pool = Pool::open_to_write(base)?;
        let map = Map::read(&base.join(MAP))?;
        if !map.has_checksums {
            return Err(damaged());
        }
        Ok(Self {
            base: Mutex::new(Index::new(&pool, map)?),
            pool,
            live,
            entries: Mutex::default(),
            partial_blocks: Mutex::default(),
            budget,
            stored_bytes: AtomicU64::new(0),
            headroom,
        })
    }

    /// Writes the map durably.
    fn finish(self, is_image: bool, path: &Path) -> io::Result<()> {
        // Their other bytes are zeros.
        self.store_partial_blocks()?;
        let map = self.entries.into_inner().into_map(&self.pool, &self.base.lock().map, is_image)?;
        self.pool.sync()?;
        map.write(path)
    }

    /// Returns a range of the volume's file, if it is readable.
    fn read_live(&self, path: &[u8], range: &Range<u64>) -> Option<Vec<u8>> {
        let file = self.live.as_ref()?.open_to_read(path).ok()?;
        let mut data = vec![0; (range.end - range.start) as usize];
        file.read_exact_at(&mut data, range.start).ok().map(|()| data)
    }
}

impl TreeBuilder for Builder {
    fn budget(&self) -> u64 {
        self.budget
    }

    fn add(&self, entries: Vec<Entry>) -> io::Result<()> {
        // The index is fast only for entries in traversal order, so other threads wait for the whole batch.
        let mut base = self.base.lock();
        for entry in entries {
            entries::check_path(&entry.path)?;
            let old = base.find(&self.pool, &entry.path)?.unwrap_or_default();
            self.entries.lock().add(entry, &old)?;
        }
        Ok(())
    }

    fn reuse(
        &self,
        parts: &[(&[u8], Range<u64>)],
        is_wanted: &dyn Fn(usize, &[u8]) -> bool,
    ) -> io::Result<Vec<bool>> {
        let stored = self.read_old(parts)?;
        let mut reused = Vec::new();
        for (index, (path, range)) in parts.iter().enumerate() {
            let old = stored.part(index);
            let shared = old.as_ref().map(|old| old.bytes(range)).filter(|data| is_wanted(index, data));
            let live = || self.read_live(path, range).filter(|data| is_wanted(index, data));
            let live = if shared.is_some() { None } else { live() };
            let data = shared.or(live.as_deref());
            reused.push(data.is_some());
            data.map_or(Ok(()), |data| self.store(path, range.start, data, old.as_ref()))?;
        }
        if self.stored_bytes.load(Ordering::Relaxed) > self.budget {
            return Err(io::Error::other("much of its data is not in the snapshot"));
        }
        Ok(reused)
    }

    fn write(&self, path: &[u8], offset: u64, data: &[u8]) -> io::Result<()> {
        let stored = self.read_old(&[(path, offset..offset.saturating_add(data.len() as u64))])?;
        self.store(path, offset, data, stored.part(0).as_ref())
    }
}
