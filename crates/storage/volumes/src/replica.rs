//! Replicas: volume directories in `.replicas/`, where no pod can mount them. The crate `volume-sync` fills them.
//!
//! A replica exists only while it has a record, which is written last and removed first. The caller ensures that only
//! one thread changes a replica.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use storage_plan::copies::Lineage;

use crate::files::{ensure_dir, entries, sync};
use crate::fs_tools::{self, E2FSPROGS};
use crate::image::{IMAGE, whole_pages};
use crate::loop_device::LoopDevice;
use crate::persistent::{DATA, is_volume_name};
use crate::trash::rename_no_replace;
use crate::{Backing, FsType, VolumeError, VolumeSpec, Volumes, record, tear_down};

const REPLICAS: &str = ".replicas";

/// A replica on disk. It holds no descriptor.
#[derive(Clone, Debug)]
pub struct Replica {
    /// The handle of its disk.
    pub disk: Volumes,
    /// Its directory.
    pub dir: PathBuf,
    /// Its record.
    pub spec: VolumeSpec,
}

impl Volumes {
    /// Returns the replica of a volume, from any available disk.
    pub fn replica(&self, name: &str) -> Option<Replica> {
        self.available_disks().iter().find_map(|disk| disk.read_replica(name))
    }

    /// Returns the names of the replicas on all available disks, including partly created or removed ones.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn replica_names(&self) -> Result<BTreeSet<String>, VolumeError> {
        let mut names = BTreeSet::new();
        for disk in self.available_disks().iter().filter(|disk| disk.dir.join(REPLICAS).exists()) {
            names.extend(entries(&disk.dir.join(REPLICAS))?.into_iter().filter(|name| is_volume_name(name)));
        }
        Ok(names)
    }

    /// Creates or grows a replica. One with another disk or backing, or without its data, is replaced by an empty one.
    ///
    /// # Errors
    ///
    /// Fails if the disk is unavailable or full.
    pub fn ensure_replica(&self, spec: &VolumeSpec) -> Result<Replica, VolumeError> {
        let disk = self.on_disk(spec.disk.as_deref())?;
        let dir = disk.replica_dir(&spec.name)?;
        disk.check_total(spec)?;
        for other in self.available_disks().iter().filter(|other| other.dir != disk.dir) {
            other.remove_replica(&spec.name)?;
        }
        match disk.read_replica(&spec.name).filter(|existing| existing.can_become(spec)) {
            Some(existing) if existing.spec == *spec => {}
            Some(existing) => existing.update(spec)?,
            None => {
                disk.remove_replica(&spec.name)?;
                if let Err(error) = disk.create_replica(&dir, spec) {
                    disk.remove_replica(&spec.name)?;
                    return Err(error);
                }
            }
        }
        Ok(Replica { disk, dir, spec: spec.clone() })
    }

    /// Permanently removes the replica of a volume from all available disks, if there is one.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error. A retry continues from there.
    pub fn discard_replica(&self, name: &str) -> Result<(), VolumeError> {
        self.available_disks().iter().try_for_each(|disk| disk.remove_replica(name))
    }

    fn replica_dir(&self, name: &str) -> Result<PathBuf, VolumeError> {
        self.volume_dir(name).map(|_| self.dir.join(REPLICAS).join(name))
    }

    fn read_replica(&self, name: &str) -> Option<Replica> {
        let dir = is_volume_name(name).then(|| self.dir.join(REPLICAS).join(name))?;
        Some(Replica { spec: record::read(&dir)?, disk: self.clone(), dir })
    }

    fn create_replica(&self, dir: &Path, spec: &VolumeSpec) -> Result<(), VolumeError> {
        let parent = self.dir.join(REPLICAS);
        ensure_dir(&parent, 0o700)?;
        ensure_dir(dir, 0o700)?;
        self.create_empty(dir, spec)?;
        record::write(dir, spec)?;
        sync(&parent)?;
        sync(&self.dir)
    }

    fn remove_replica(&self, name: &str) -> Result<(), VolumeError> {
        let dir = self.replica_dir(name)?;
        self.close_image(name, &dir)?;
        remove_record(&dir)?;
        tear_down(&dir)
    }
}

impl Replica {
    /// Returns the data directory, mounting the image if necessary, or the image of a block volume.
    ///
    /// # Errors
    ///
    /// Fails if the data is missing or cannot be mounted.
    pub fn data_path(&self) -> Result<PathBuf, VolumeError> {
        let path = match self.spec.backing {
            Backing::Directory => self.dir.join(DATA),
            Backing::Image if self.spec.is_device() => self.dir.join(IMAGE),
            Backing::Image => self.disk.mount_image(&self.dir, &self.spec)?.join(DATA),
        };
        if path.exists() {
            Ok(path)
        } else {
            Err(VolumeError::Missing { name: self.spec.name.clone(), path })
        }
    }

    /// Durably records the lineage of its data.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn set_lineage(&mut self, lineage: &Lineage) -> Result<(), VolumeError> {
        if self.spec.lineage != *lineage {
            self.spec.lineage.clone_from(lineage);
            record::write(&self.dir, &self.spec)?;
        }
        Ok(())
    }

    /// Checks that its disk has `bytes` available, besides the host's reserve.
    ///
    /// # Errors
    ///
    /// Returns [`VolumeError::NoSpace`] otherwise.
    pub fn check_space(&self, bytes: u64) -> Result<(), VolumeError> {
        self.disk.check_space(&self.spec.name, bytes)
    }

    /// Makes it a live volume with one durable rename, and returns the volume's directory.
    ///
    /// # Errors
    ///
    /// Fails if its data is missing, or any disk has a volume of its name.
    pub fn activate(&self) -> Result<PathBuf, VolumeError> {
        let live = self.disk.target_disk(&self.spec)?.volume_dir(&self.spec.name)?;
        self.data_path()?;
        self.disk.close_image(&self.spec.name, &self.dir)?;
        rename_no_replace(&self.dir, &live).map_err(VolumeError::io("rename", &self.dir))?;
        sync(&self.disk.dir)?;
        sync(&self.disk.dir.join(REPLICAS))?;
        Ok(live)
    }

    fn can_become(&self, spec: &VolumeSpec) -> bool {
        let storage = |spec: &VolumeSpec| (spec.backing, spec.fs_type, spec.enforce_size);
        let content = if spec.backing == Backing::Image { IMAGE } else { DATA };
        storage(&self.spec) == storage(spec) && self.dir.join(content).exists()
    }

    fn update(&self, spec: &VolumeSpec) -> Result<(), VolumeError> {
        let Self { disk, dir, .. } = self;
        let image = self.dir.join(IMAGE);
        if spec.backing == Backing::Image && spec.capacity_bytes > self.spec.capacity_bytes {
            disk.grow_image(&spec.name, &image, whole_pages(spec.capacity_bytes))?;
            match disk.grow_file_system_in(&spec.name, dir) {
                // Growing a mounted ext4 needs CAP_SYS_RESOURCE. An offline resize is not crash-safe, so the replica
                // has no record meanwhile.
                Err(VolumeError::ToolFailed { .. }) if spec.fs_type == Some(FsType::Ext4) => {
                    disk.close_image(&spec.name, dir)?;
                    // Another mount namespace may still have it mounted.
                    if !matches!(LoopDevice::find(&image), Ok(None)) {
                        return Err(VolumeError::InUse { name: spec.name.clone() });
                    }
                    remove_record(dir)?;
                    fs_tools::run(&E2FSPROGS, "resize2fs", &["-f"], &image)?;
                    sync(&image)?;
                }
                result => result?,
            }
        }
        record::write(dir, spec)
    }
}

fn remove_record(dir: &Path) -> Result<(), VolumeError> {
    let path = dir.join(record::RECORD_FILE);
    match fs::remove_file(&path) {
        Ok(()) => sync(dir),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(VolumeError::io("remove", &path)(error)),
    }
}
