//! The disks of a node: the data directory's, and those of `--volume-path`.
//!
//! A disk's volumes are in `PATH/stead-ID`. That directory is created once, and the data directory records that it was.
//! From then on its absence means that the disk is not mounted. Nothing below it is created recursively, so a disk that
//! disappears during an operation causes an error, and no write to the mount point.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use plan_core::storage::disk_failure::DiskError;
use serde::{Deserialize, Serialize};

use crate::error::{DiskProblem, VolumeError};
use crate::files::{ensure_dir, sync};
use crate::packed::KnownPools;
use crate::probe::probe;
use crate::snapshots::Sources;
use crate::{VolumeSpec, Volumes, fstab, mounts, tear_down};

/// The file in the data directory's volume directory that lists the other disks.
const TABLE_FILE: &str = ".disks.json";
/// The file on a disk that names the data directory that last ran with it. Purging a copy of that data directory must
/// not delete the volumes.
const OWNER_FILE: &str = ".owner";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    path: PathBuf,
    /// A random ID, so that instances that share a disk never share a directory.
    id: u32,
    /// Whether the settings still list the path. Its existing volumes are usable either way.
    is_allowed: bool,
    /// Whether the volume directory has been created.
    is_initialized: bool,
}

impl Entry {
    fn dir(&self) -> PathBuf {
        self.path.join(format!("stead-{:08x}", self.id))
    }

    /// Returns the resolved volume directory or, before the first use, the directory that will contain it.
    fn check(&self) -> Result<PathBuf, DiskProblem> {
        if !self.is_initialized
            && let Some(mount) = fstab::missing_mount(std::slice::from_ref(&self.path))
        {
            return Err(DiskProblem::ListedInFstab { mount });
        }
        let dir = if self.is_initialized { self.dir() } else { self.path.clone() };
        match fs::read_dir(&dir).and_then(|_| dir.canonicalize()) {
            Ok(dir) => Ok(dir),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(DiskProblem::Unreadable(error)),
            Err(_) if self.is_initialized => Err(DiskProblem::NotMounted { dir }),
            Err(_) => Err(DiskProblem::NotFound),
        }
    }
}

/// The list of disks, which all handles share. Only the process that has locked the data directory changes it.
#[derive(Debug)]
pub(crate) struct DiskTable {
    /// The data directory's volume directory.
    default_dir: PathBuf,
    entries: Mutex<Vec<Entry>>,
    pub(crate) tracking: Arc<write_tracking::Tracking>,
    /// The sources of the snapshots on each disk.
    pub(crate) sources: Mutex<HashMap<PathBuf, Arc<Sources>>>,
    /// The pools of each disk, as last listed.
    pub(crate) pools: Mutex<HashMap<PathBuf, KnownPools>>,
    /// The sizes of the entries in the trash of each disk that may give way.
    pub(crate) spare_sizes: Mutex<HashMap<PathBuf, crate::trash_expiry::SpareSizes>>,
    /// The size of each volume in bytes, as last scanned by a sync.
    pub(crate) synced_sizes: Mutex<HashMap<String, u64>>,
    pub(crate) branches: crate::captures::Branches,
    pub(crate) cluster: Mutex<Option<Arc<dyn crate::Cluster>>>,
    /// Whether the last migration of each disk has succeeded.
    pub(crate) migrated: Mutex<HashMap<PathBuf, bool>>,
}

impl DiskTable {
    pub(crate) fn load(default_dir: &Path) -> Result<Self, VolumeError> {
        let path = default_dir.join(TABLE_FILE);
        let entries = match fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).map_err(VolumeError::io("parse", &path))?,
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(VolumeError::io("read", &path)(error)),
        };
        Ok(Self {
            default_dir: default_dir.to_owned(),
            entries: Mutex::new(entries),
            tracking: Arc::default(),
            sources: Mutex::default(),
            pools: Mutex::default(),
            spare_sizes: Mutex::default(),
            synced_sizes: Mutex::default(),
            branches: Mutex::default(),
            cluster: Mutex::default(),
            migrated: Mutex::default(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.entries.lock()
    }

    fn entries(&self) -> Vec<Entry> {
        self.lock().clone()
    }

    fn update(&self, change: impl FnOnce(&mut Vec<Entry>)) -> Result<(), VolumeError> {
        let mut entries = self.lock();
        let mut changed = entries.clone();
        change(&mut changed);
        if changed != *entries {
            let path = self.default_dir.join(TABLE_FILE);
            let write = || atomic_file::write(&path, &serde_json::to_vec_pretty(&changed)?, 0o644);
            write().map_err(VolumeError::io("write", &path))?;
            *entries = changed;
        }
        Ok(())
    }
}

/// The capacity and features of an available disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskStatus {
    /// The bytes available for volumes, without the host's reserve.
    pub free_bytes: u64,
    /// Whether the file system enforces project quotas.
    pub has_project_quotas: bool,
}

impl Volumes {
    /// Sets the paths on which new volumes may be created. Writes nothing to them.
    ///
    /// # Errors
    ///
    /// Fails if the list has changed and cannot be saved.
    pub fn allow_disks(&self, paths: &[PathBuf]) -> Result<(), VolumeError> {
        self.table.update(|entries| {
            for path in paths {
                if entries.iter().all(|entry| entry.path != *path) {
                    let id = (RandomState::new().hash_one(path) >> 32) as u32;
                    entries.push(Entry { path: path.clone(), id, is_allowed: true, is_initialized: false });
                }
            }
            entries.retain_mut(|entry| {
                entry.is_allowed = paths.contains(&entry.path);
                entry.is_allowed || entry.is_initialized
            });
        })
    }

    /// Returns the paths of [`Volumes::allow_disks`].
    pub fn allowed_disks(&self) -> Vec<PathBuf> {
        self.table.entries().into_iter().filter(|entry| entry.is_allowed).map(|entry| entry.path).collect()
    }

    /// Returns the volume directory of this handle's disk.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the path of this handle's disk, or `None` for the data directory.
    pub fn disk(&self) -> Option<&Path> {
        self.disk.as_deref()
    }

    /// Returns a handle on a disk, or on the data directory for `None`. Initializes a disk on its first use.
    ///
    /// # Errors
    ///
    /// Fails if the disk is unknown or not mounted.
    pub fn on_disk(&self, disk: Option<&Path>) -> Result<Volumes, VolumeError> {
        let Some(path) = disk else { return Ok(self.on_default_disk()) };
        let mut entry = self.entry(path)?;
        let checked = self.open_entry(&entry)?;
        if entry.is_initialized {
            return Ok(checked);
        }
        ensure_dir(&entry.dir(), 0o700)?;
        sync(path)?;
        entry.is_initialized = true;
        let volumes = self.open_entry(&entry)?;
        volumes.ensure_trash()?;
        self.table.update(|entries| {
            entries
                .iter_mut()
                .filter(|entry| entry.path == path)
                .for_each(|entry| entry.is_initialized = true);
        })?;
        Ok(volumes)
    }

    /// Returns a handle for measuring a disk, if it is available. Unlike [`Volumes::on_disk`], it never writes.
    pub fn inspect_disk(&self, disk: Option<&Path>) -> Option<Volumes> {
        let Some(path) = disk else { return Some(self.on_default_disk()) };
        self.open_entry(&self.entry(path).ok()?).ok()
    }

    /// Returns a handle on each mounted disk that may have volumes, the data directory's first.
    pub fn available_disks(&self) -> Vec<Volumes> {
        let used = self.table.entries().into_iter().filter(|entry| entry.is_initialized);
        let others = used.filter_map(|entry| self.open_entry(&entry).ok());
        std::iter::once(self.on_default_disk()).chain(others).collect()
    }

    /// Returns a [`VolumeError::Disk`] for each allowed disk that may have volumes and is not available.
    pub fn disk_errors(&self) -> Vec<VolumeError> {
        let used = self.table.entries().into_iter().filter(|entry| entry.is_initialized && entry.is_allowed);
        used.filter_map(|entry| self.open_entry(&entry).err()).collect()
    }

    /// Measures a disk. A mount point is initialized at once, so that a later unmount is detected. Any other directory
    /// is left empty until it is used, because its disk may be mounted later.
    ///
    /// # Errors
    ///
    /// Fails if the disk is unknown or not mounted.
    pub fn probe_disk(&self, disk: Option<&Path>) -> Result<DiskStatus, VolumeError> {
        let mut volumes = self.on_default_disk();
        if let Some(path) = disk {
            let entry = self.entry(path)?;
            volumes = self.open_entry(&entry)?;
            if entry.is_initialized || mounts::is_mounted(&volumes.dir)? {
                volumes = self.on_disk(disk)?;
                volumes.record_owner();
            }
        }
        Ok(DiskStatus {
            free_bytes: (volumes.space()?.available + volumes.spare_bytes())
                .saturating_sub(volumes.headroom()?),
            has_project_quotas: crate::quota::is_enforced(&volumes.dir),
        })
    }

    /// Probes the data directory, `None`, and each disk that may have volumes. Returns the error of each that rejects
    /// all writes.
    pub fn probe_writes(&self) -> BTreeMap<Option<PathBuf>, DiskError> {
        self.used_dirs().filter_map(|(disk, dir)| Some((disk, probe(&dir)?))).collect()
    }

    /// Returns the volume directory of the data directory, `None`, and of each disk that may have volumes.
    pub(crate) fn used_dirs(&self) -> impl Iterator<Item = (Option<PathBuf>, PathBuf)> + use<> {
        let used = self.table.entries().into_iter().filter(|entry| entry.is_initialized);
        let others = used.map(|entry| (Some(entry.path.clone()), entry.dir()));
        std::iter::once((None, self.table.default_dir.clone())).chain(others)
    }

    /// Returns whether the disk of this handle rejects all writes.
    pub fn has_failed(&self) -> bool {
        probe(&self.dir).is_some()
    }

    /// Returns a handle on the disk that has the volume, or this handle if no available disk has it.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid, two disks have it, or a disk that has not failed cannot tell.
    pub fn locate(&self, name: &str) -> Result<Volumes, VolumeError> {
        self.volume_dir(name)?;
        let mut holders = Vec::new();
        for disk in self.available_disks() {
            let path = disk.dir.join(name);
            match path.try_exists() {
                Ok(true) => holders.push(disk),
                Ok(false) => {}
                // The volumes of the other disks stay usable.
                Err(_) if disk.disk.is_some() && disk.has_failed() => {}
                Err(error) => return Err(VolumeError::io("stat", &path)(error)),
            }
        }
        let mut holders = holders.into_iter();
        match (holders.next(), holders.next()) {
            (Some(first), Some(second)) => {
                Err(VolumeError::Ambiguous { name: name.to_owned(), first: first.dir, second: second.dir })
            }
            (only, _) => Ok(only.unwrap_or_else(|| self.clone())),
        }
    }

    /// Returns the volume's directory on the disk that has it.
    pub(crate) fn find_dir(&self, name: &str) -> Result<PathBuf, VolumeError> {
        self.locate(name)?.volume_dir(name)
    }

    /// Returns a handle on the disk on which to create a volume, unless another disk already has its name.
    pub(crate) fn target_disk(&self, spec: &VolumeSpec) -> Result<Volumes, VolumeError> {
        let target = self.on_disk(spec.disk.as_deref())?;
        let holder = target.locate(&spec.name)?;
        if holder.dir != target.dir {
            return Err(VolumeError::OnOtherDisk { name: spec.name.clone(), path: holder.dir });
        }
        Ok(target)
    }

    /// Returns the volume directories outside the data directory, including those that are not mounted.
    pub fn other_dirs(&self) -> Vec<PathBuf> {
        self.table.entries().iter().filter(|entry| entry.is_initialized).map(Entry::dir).collect()
    }

    /// Permanently removes all volumes outside the data directory. Returns the directories that remain, because their
    /// disk is not mounted or another data directory uses them. The caller must have the user's consent.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error. A retry continues from there.
    pub fn purge_disks(&self) -> Result<Vec<PathBuf>, VolumeError> {
        let mut remaining = Vec::new();
        for entry in self.table.entries().iter().filter(|entry| entry.is_initialized) {
            match self.open_entry(entry) {
                Ok(disk) if matches!(disk.is_owner(), Ok(None | Some(true))) => tear_down(&disk.dir)?,
                _ => remaining.push(entry.dir()),
            }
        }
        Ok(remaining)
    }

    /// Returns whether the disk names this data directory as its owner, if it names one.
    fn is_owner(&self) -> std::io::Result<Option<bool>> {
        match fs::read(self.dir.join(OWNER_FILE)) {
            Ok(owner) => Ok(Some(owner == self.table.default_dir.as_os_str().as_encoded_bytes())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn record_owner(&self) {
        let owner = self.table.default_dir.as_os_str().as_encoded_bytes();
        if !matches!(self.is_owner(), Ok(Some(true)))
            && let Err(error) = atomic_file::write(&self.dir.join(OWNER_FILE), owner, 0o644)
        {
            tracing::debug!(%error, "cannot record the owner of {} yet", self.dir.display());
        }
    }

    pub(crate) fn on_default_disk(&self) -> Volumes {
        Volumes { dir: self.table.default_dir.clone(), disk: None, ..self.clone() }
    }

    fn entry(&self, path: &Path) -> Result<Entry, VolumeError> {
        let entry = self.table.entries().into_iter().find(|entry| entry.path == path);
        entry.ok_or_else(|| VolumeError::Disk { path: path.to_owned(), problem: DiskProblem::NotAllowed })
    }

    fn open_entry(&self, entry: &Entry) -> Result<Volumes, VolumeError> {
        let dir = entry.check().map_err(|problem| VolumeError::Disk { path: entry.path.clone(), problem })?;
        Ok(Volumes { dir, disk: Some(entry.path.clone()), ..self.clone() })
    }
}

#[cfg(test)]
mod tests;
