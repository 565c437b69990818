//! Copies that share their unchanged blocks without reflinks: snapshots, and the data that a rollback replaced.
//!
//! A *packed* copy has neither `data` nor `image`. It has `blocks`, a hard link
//! to the [`pool`] of its volume, one to their [`checksums`], and a complete [`map`] of its own, so it depends on no
//! other directory. A packed volume is unpacked when its data is needed; a snapshot stays packed.
//!
//! **Invariant: a block is written only into a hole, and before any map refers to it. It is freed only after the maps
//! beside all of the pool's links have been read.**

mod build;
mod capture;
mod checksums;
mod collect;
mod kept;
mod map;
mod method;
mod node;
mod pool;
mod read;
mod rollback;
mod runs;
#[cfg(test)]
mod tests;
pub(crate) mod uncached;
mod unchanged;
mod unpack;

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::{statfs, syncfs};

use crate::copy::round::{Limits, Round};
use crate::copy::{Staging, copy_error};
use crate::files::sync;
use crate::image::IMAGE;
use crate::integrity::Repair;
use crate::persistent::{DATA, has_plain_content};
use crate::{Backing, NoWriters, VolumeError, VolumeSpec, Volumes, Writers};
use capture::Capture;
pub(crate) use collect::KnownPools;
use map::{Index, Map};
use pool::{Pool, PoolId};
pub(crate) use pool::{create_checksums, id as pool_id};
pub(crate) use read::Packed;
pub(crate) use unchanged::is_unchanged;

const POOL: &str = "blocks";
pub(crate) const CHECKSUMS: &str = "checksums";
pub(crate) const MAP: &str = "map";
/// In the staged volume of a rollback, a recent map of the data to replace.
const BASE_MAP: &str = "base-map";
/// In the staged volume of a rollback, the name of its snapshot, for messages.
const ORIGIN: &str = "origin";
/// The file systems that have hard links, and punch and report holes exactly: ext4, XFS, btrfs and tmpfs.
const FILE_SYSTEMS: [i128; 4] = [0xEF53, 0x5846_5342, 0x9123_683E, 0x0102_1994];

fn damaged() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "a snapshot is damaged, or from a newer release: use another one",
    )
}

fn fd_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn has_plain_data(dir: &Path) -> bool {
    dir.join(DATA).exists() || dir.join(IMAGE).exists()
}

/// Returns whether a directory has a packed copy. A map beside plain data is a leftover.
pub(crate) fn is_packed(dir: &Path) -> bool {
    dir.join(MAP).exists() && !has_plain_data(dir)
}

/// Returns the name of a volume's plain data.
fn data_name(spec: &VolumeSpec) -> &'static str {
    if spec.backing == Backing::Image { IMAGE } else { DATA }
}

/// Locks a volume's directory against packing and unpacking.
pub(crate) fn lock(dir: &Path) -> Result<File, VolumeError> {
    File::open(dir).and_then(|dir| dir.lock().map(|()| dir)).map_err(VolumeError::io("lock", dir))
}

/// Removes the packed copy from a directory that has plain data.
fn remove_packed(dir: &Path) -> Result<(), VolumeError> {
    for path in [ORIGIN, BASE_MAP, MAP, CHECKSUMS, POOL]
        .map(|name| dir.join(name))
        .iter()
        .filter(|path| path.exists())
    {
        sync(dir)?;
        fs::remove_file(path).map_err(VolumeError::io("remove", path))?;
    }
    Ok(())
}

impl Volumes {
    pub(crate) fn can_pack(&self) -> bool {
        statfs(&self.dir).is_ok_and(|stat| FILE_SYSTEMS.contains(&stat.f_type.into()))
    }

    /// Returns the handler for damage to the copy in `dir`. Damage to a staged volume is that of its snapshot.
    pub(crate) fn repair(&self, dir: &Path) -> Repair {
        let origin = fs::read_to_string(dir.join(ORIGIN)).map(|name| dir.with_file_name(name));
        Repair::new(origin.as_deref().ok().filter(|origin| is_packed(origin)).unwrap_or(dir), self.findings())
    }

    pub(crate) fn open_packed(&self, dir: &Path) -> io::Result<Packed> {
        Packed::open(dir, self.repair(dir))
    }

    /// Returns the directory of a volume's latest packed snapshot on this disk, optionally within one pool.
    pub(crate) fn latest_snapshot(&self, volume: &str, pool: Option<PoolId>) -> Option<PathBuf> {
        let is_usable = |dir: &Path| is_packed(dir) && (pool.is_none() || pool == pool::id(dir));
        self.snapshots_of(volume).filter(|(_, dir)| is_usable(dir)).max().map(|(_, dir)| dir)
    }

    /// Starts a snapshot in `dir`. If its `base` is unreadable, it shares nothing.
    pub(crate) fn start_capture<'a>(
        &self,
        base: Option<&Path>,
        dir: &Path,
        limits: Limits<'a>,
    ) -> io::Result<Capture<'a>> {
        let open = |base: &Path| {
            let pool = Pool::open_to_write(base)?;
            let index = Map::read(&base.join(MAP)).and_then(|map| Index::new(&pool, map));
            if index.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData) {
                self.repair(base).fail_entries()?;
            }
            io::Result::Ok((pool, index?))
        };
        if let Some(base) = base {
            match open(base) {
                Ok((pool, mut index)) => {
                    index.map.scrubbed_at = unchanged::scrubbed_at(base, &index.map);
                    pool.link(dir)?;
                    return Ok(Capture::new(pool, index, self.repair(base), limits));
                }
                Err(error) => tracing::warn!(%error, "cannot share the blocks of {}", base.display()),
            }
        }
        Ok(Capture::new(Pool::create(dir)?, Index::default(), self.repair(dir), limits))
    }

    /// Creates the packed snapshot `spec` from restored `data`. It shares blocks with the snapshot closest in time.
    pub(crate) fn pack_restored(&self, spec: &VolumeSpec, data: &Path) -> Result<(), VolumeError> {
        // Concurrent restores would each start a pool.
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let _guard = ONE_AT_A_TIME.lock();
        let source = spec.snapshot.clone().unwrap_or_default();
        let base = self.closest_snapshot(&source.volume, source.taken_at);
        let staging = Staging::new(self, &spec.name)?;
        let limits = Limits::new(self.headroom()?, &NoWriters);
        let pack = || {
            let mut capture = self.start_capture(base.as_deref(), &staging.dir, limits)?.comparing_all();
            capture.round(&Round::new(&fs_tree::Root::open(data)?, false))?;
            capture.finish(&staging.dir.join(MAP))
        };
        pack().map_err(self.unpack_error(&spec.name))?;
        self.finish(spec, &staging.dir, &staging.fd, &self.volume_dir(&spec.name)?)
    }

    /// Gives a volume its plain data, if it is packed. It may use the headroom, because pods may be waiting for it.
    pub(crate) fn ensure_unpacked(&self, name: &str) -> Result<(), VolumeError> {
        self.locate(name)?.unpack(name, 0)
    }

    /// Unpacks a volume on this disk, if that leaves `reserve` bytes free.
    pub(crate) fn unpack(&self, name: &str, reserve: u64) -> Result<(), VolumeError> {
        self.unpack_for(name, reserve, &NoWriters)
    }

    fn unpack_for(&self, name: &str, reserve: u64, requester: &dyn Writers) -> Result<(), VolumeError> {
        let dir = self.volume_dir(name)?;
        if !dir.join(POOL).exists() {
            return Ok(());
        }
        let _lock = lock(&dir)?;
        self.unpack_locked(name, reserve, requester)
    }

    /// The packed copy is given up only after its plain data has been read back.
    pub(crate) fn unpack_locked(
        &self,
        name: &str,
        reserve: u64,
        requester: &dyn Writers,
    ) -> Result<(), VolumeError> {
        let dir = self.volume_dir(name)?;
        let Some(spec) = self.read_record(name)?.filter(|spec| spec.snapshot.is_none()) else {
            return Ok(());
        };
        if has_plain_content(&dir)? {
            return remove_packed(&dir);
        }
        let error = self.unpack_error(name);
        let packed = self.open_packed(&dir).map_err(&error)?;
        let limits = Limits::new(if spec.backing == Backing::Image { 0 } else { reserve }, requester);
        let install = |from: &Path, from_fd: &File, data: &Path| {
            self.sync_unpacked(from, from_fd)?;
            packed.verify_written(data, Map::default()).map_err(&error)?;
            self.install(from, &spec, &dir)
        };
        if self.is_being_patched(name)? {
            let from = self.patching_dir(name);
            let restore = || {
                let from_fd = File::open(&from).map_err(VolumeError::io("open", &from))?;
                let data = self.open_data(&from, &spec)?;
                packed.restore(&data, &limits).map_err(&error)?;
                install(&from, &from_fd, &data)
            };
            match restore() {
                Ok(()) => return self.remove_patching_dir(name),
                // The files may be immutable, or on a damaged part of the disk.
                Err(error) if is_packed(&dir) && self.has_space(packed.copy_space(&spec))? => {
                    tracing::warn!(%error, "volume {name} gets new files");
                }
                Err(error) => return Err(error),
            }
        }
        let staging = Staging::new(self, name)?;
        let data = self.create_empty(&staging.dir, &spec)?;
        packed.unpack(&data, &limits).map_err(&error)?;
        install(&staging.dir, &staging.fd, &data)
    }

    fn sync_unpacked(&self, dir: &Path, dir_fd: &File) -> Result<(), VolumeError> {
        self.sync_image(dir)?;
        syncfs(dir_fd).map_err(VolumeError::io("sync", dir))
    }

    /// Replaces the packed copy in `dir` with the equal, synced data in `from`.
    fn install(&self, from: &Path, spec: &VolumeSpec, dir: &Path) -> Result<(), VolumeError> {
        self.close_image(&spec.name, from)?;
        let name = data_name(spec);
        sync(&from.join(name))?;
        fs::rename(from.join(name), dir.join(name)).map_err(VolumeError::io("create", &dir.join(name)))?;
        remove_packed(dir)
    }

    fn unpack_error(&self, name: &str) -> impl Fn(io::Error) -> VolumeError {
        move |error| match copy_error(&self.dir.join(name), &NoWriters)(error) {
            VolumeError::CopyFull => self.no_space_for_copy(name),
            other => other,
        }
    }
}
