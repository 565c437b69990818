//! Frees the blocks that no map refers to any more.

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::SystemTime;

use super::map::Map;
use super::pool::{self, Pool};
use super::runs::{BLOCK, BlockSet};
use super::{BASE_MAP, CHECKSUMS, MAP, fd_path};
use crate::Volumes;
use crate::copy::STAGING_DIR;

/// The result of listing a disk's directories, which lets an idle disk be checked with one `stat` per pool.
#[derive(Clone, Debug)]
pub(crate) struct KnownPools {
    /// The modification times of the parent directories. A new pool changes one.
    modified: [Option<SystemTime>; 3],
    /// One directory of each pool.
    dirs: Vec<PathBuf>,
}

impl Volumes {
    /// Frees the blocks of removed copies on this disk. Pools that are in use are left for the next call.
    pub(crate) fn free_unused_blocks(&self) {
        let parents = [self.dir.clone(), self.trash_dir(), self.dir.join(STAGING_DIR)];
        let modified =
            parents.each_ref().map(|parent| parent.metadata().and_then(|found| found.modified()).ok());
        let known = self.table.pools.lock().get(&self.dir).cloned();
        if known.is_some_and(|known| {
            known.modified == modified && known.dirs.iter().all(|dir| pool::is_clean(dir))
        }) {
            return;
        }
        let mut pools = BTreeMap::<_, Vec<_>>::new();
        for dir in parents.iter().flat_map(fs::read_dir).flatten().flatten().map(|entry| entry.path()) {
            if let Some(id) = pool::id(&dir) {
                pools.entry(id).or_default().push(dir);
            }
        }
        for dirs in pools.values() {
            if let Err(error) = collect(dirs, &parents) {
                tracing::warn!(%error, "cannot free the blocks that deleted snapshots shared with {}", dirs[0].display());
            }
        }
        let dirs = pools.into_values().map(|mut dirs| dirs.swap_remove(0)).collect();
        self.table.pools.lock().insert(self.dir.clone(), KnownPools { modified, dirs });
    }
}

fn collect(dirs: &[PathBuf], parents: &[PathBuf]) -> io::Result<()> {
    let dir = dirs.iter().find(|dir| dir.join(CHECKSUMS).exists()).unwrap_or(&dirs[0]);
    let Some(pool) = Pool::open_to_collect(dir)? else { return Ok(()) };
    let stat = pool.file.metadata()?;
    let mut holders = HashSet::new();
    let mut pages = HashSet::new();
    // The descriptor follows a directory that is renamed meanwhile.
    for dir in dirs.iter().flat_map(File::open).filter(|dir| pool::id(&fd_path(dir)) == Some(pool.id)) {
        holders.insert(dir.metadata()?.ino());
        for name in [MAP, BASE_MAP] {
            match Map::read(&fd_path(&dir).join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Err(_) if name == MAP => dir.sync_all()?,
                map => pages.extend(map.unwrap_or_default().pages),
            }
        }
    }
    if holders.len() as u64 != stat.nlink() {
        return Err(io::Error::other("a snapshot has been moved or linked elsewhere, and may need them"));
    }
    // A removed map must not return after a power failure.
    parents.iter().flat_map(File::open).try_for_each(|parent| parent.sync_all())?;
    pool.file.sync_all()?;
    let mut unused = BlockSet::default();
    unused.set(1..stat.len().div_ceil(BLOCK), true);
    pages.iter().try_for_each(|page| page.keep(&pool, &mut unused))?;
    pool.free(&unused)?;
    pool.set_clean(stat.nlink());
    Ok(())
}
