//! Copies that share their unchanged blocks without reflinks: snapshots, and the data that a rollback replaced.
//!
//! A *packed* copy has neither `data` nor `image`, so older releases report it as missing. It has `blocks`, a hard link
//! to the [`pool`] of its volume, and a complete [`map`] of its own, so it depends on no other directory. A packed
//! volume is unpacked when its data is needed; a snapshot stays packed.
//!
//! **Invariant: a block is written only into a hole, and before any map refers to it. It is freed only after the maps
//! beside all of the pool's links have been read.**

mod capture;
mod collect;
mod map;
mod node;
mod pool;
mod rollback;
mod runs;
#[cfg(test)]
mod tests;
mod unpack;

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use rustix::fs::{statfs, syncfs};

use crate::copy::round::Limits;
use crate::copy::{Staging, copy_error};
use crate::files::{sync, sync_file_system};
use crate::image::IMAGE;
use crate::persistent::DATA;
use crate::{Backing, NoWriters, VolumeError, VolumeSpec, Volumes, record};
use capture::Capture;
use map::{Index, Map};
use pool::{Pool, PoolId};
pub(crate) use unpack::Packed;

const POOL: &str = "blocks";
pub(crate) const MAP: &str = "map";
/// In the staged volume of a rollback, a recent map of the data to replace.
const BASE_MAP: &str = "base-map";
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
    for path in [BASE_MAP, MAP, POOL].map(|name| dir.join(name)).iter().filter(|path| path.exists()) {
        sync(dir)?;
        fs::remove_file(path).map_err(VolumeError::io("remove", path))?;
    }
    Ok(())
}

/// Writes the snapshot in the directory `from` to the new directory or image `to`, and syncs it. Only reads `from`.
///
/// # Errors
///
/// Fails if `from` has no map or is damaged, if `to` exists, or on an I/O error.
pub fn extract(from: &Path, to: &Path) -> Result<(), VolumeError> {
    if !is_packed(from) {
        return Err(VolumeError::NotPacked { path: from.to_owned() });
    }
    unpack_to_new(from, to, 0).map_err(VolumeError::io("extract the snapshot to", to))?;
    sync_file_system(to)
}

fn unpack_to_new(from: &Path, to: &Path, reserve: u64) -> io::Result<()> {
    use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
    let packed = Packed::open(from)?;
    match Index::new(&packed.pool, packed.map.clone())?.find(&packed.pool, b"")?.ok_or_else(damaged)?.size() {
        Some(_) => drop(File::options().write(true).create_new(true).mode(0o600).open(to)?),
        None => fs::DirBuilder::new().mode(0o700).create(to)?,
    }
    packed.unpack(to, &Limits::new(reserve, &NoWriters))
}

/// The plain data of a volume or snapshot, for reading. That of a packed copy is removed when this is dropped.
#[derive(Debug)]
pub struct Export {
    /// The directory or image.
    pub path: PathBuf,
    _staging: Option<Staging>,
}

impl Volumes {
    /// Returns the data of a volume or snapshot in any format.
    ///
    /// # Errors
    ///
    /// Fails like [`Volumes::data_path`], or if the disk has no space for a temporary copy.
    pub fn export(&self, name: &str) -> Result<Export, VolumeError> {
        let disk = self.locate(name)?;
        let dir = disk.volume_dir(name)?;
        // A pod may start on a PV at any time, so its data must be the real one.
        let is_live = || {
            storage_plan::copies::volume_of_copy(name) == name
                && record::read(&dir).is_some_and(|spec| spec.snapshot.is_none())
        };
        if !is_packed(&dir) || is_live() {
            return Ok(Export { path: disk.data_path(name)?, _staging: None });
        }
        let staging = Staging::new(&disk, name)?;
        let path = staging.dir.join(DATA);
        unpack_to_new(&dir, &path, disk.headroom()?).map_err(disk.unpack_error(name))?;
        Ok(Export { path, _staging: Some(staging) })
    }

    pub(crate) fn can_pack(&self) -> bool {
        statfs(&self.dir).is_ok_and(|stat| FILE_SYSTEMS.contains(&stat.f_type.into()))
    }

    /// Returns the directory of a volume's latest packed snapshot on this disk, optionally within one pool.
    fn latest_snapshot(&self, volume: &str, pool: Option<PoolId>) -> Option<PathBuf> {
        let dirs =
            [self.dir.clone(), self.trash_dir()].into_iter().flat_map(fs::read_dir).flatten().flatten();
        let dirs = dirs
            .map(|entry| entry.path())
            .filter(|dir| is_packed(dir) && (pool.is_none() || pool == pool::id(dir)));
        let snapshots = dirs.filter_map(|dir| {
            Some((record::read(&dir)?.snapshot.filter(|source| source.volume == volume)?.taken_at, dir))
        });
        snapshots.max().map(|(_, dir)| dir)
    }

    /// Starts a snapshot of a volume in `dir`. If the previous one is unreadable, it shares nothing.
    pub(crate) fn start_capture<'a>(
        &self,
        volume: &str,
        dir: &Path,
        limits: Limits<'a>,
    ) -> io::Result<Capture<'a>> {
        let share = |base: PathBuf| -> io::Result<_> {
            let pool = Pool::open(&base, true)?;
            let index = Index::new(&pool, Map::read(&base.join(MAP))?)?;
            pool.link(dir).map(|()| (pool, index))
        };
        let shared = self.latest_snapshot(volume, None).map(share).and_then(|shared| {
            shared
                .inspect_err(|error| tracing::warn!(%error, "cannot read the last snapshot of {volume}"))
                .ok()
        });
        Ok(match shared {
            Some((pool, index)) => Capture::new(pool, index, limits),
            None => Capture::new(Pool::create(dir)?, Index::default(), limits),
        })
    }

    /// Gives a volume its plain data, if it is packed. It may use the headroom, because pods may be waiting for it.
    pub(crate) fn ensure_unpacked(&self, name: &str) -> Result<(), VolumeError> {
        self.locate(name)?.unpack(name, 0)
    }

    /// Unpacks a volume on this disk, if that leaves `reserve` bytes free.
    pub(crate) fn unpack(&self, name: &str, reserve: u64) -> Result<(), VolumeError> {
        let dir = self.volume_dir(name)?;
        if !dir.join(POOL).exists() {
            return Ok(());
        }
        let _lock = lock(&dir)?;
        let Some(spec) = self.read_record(name).filter(|spec| spec.snapshot.is_none()) else { return Ok(()) };
        if !is_packed(&dir) {
            return remove_packed(&dir);
        }
        let staging = Staging::new(self, name)?;
        let data = self.create_empty(&staging.dir, &spec)?;
        let limits = Limits::new(if spec.backing == Backing::Image { 0 } else { reserve }, &NoWriters);
        Packed::open(&dir)
            .and_then(|packed| packed.unpack(&data, &limits))
            .map_err(self.unpack_error(name))?;
        self.install(&staging, &spec, &dir)
    }

    /// Replaces the packed copy in `dir` with the equal plain data in `staging`.
    fn install(&self, staging: &Staging, spec: &VolumeSpec, dir: &Path) -> Result<(), VolumeError> {
        self.sync_image(&staging.dir)?;
        self.close_image(&spec.name, &staging.dir)?;
        syncfs(&staging.fd).map_err(VolumeError::io("sync", &staging.dir))?;
        let data = dir.join(data_name(spec));
        fs::rename(staging.dir.join(data_name(spec)), &data).map_err(VolumeError::io("create", &data))?;
        remove_packed(dir)
    }

    fn unpack_error(&self, name: &str) -> impl Fn(io::Error) -> VolumeError {
        move |error| match copy_error(&self.dir.join(name), &NoWriters)(error) {
            VolumeError::CopyFull => self.no_space_for_copy(name),
            other => other,
        }
    }
}
