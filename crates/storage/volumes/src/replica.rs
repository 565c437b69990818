//! Replicas: volume directories in `.replicas/`, where no pod can mount them. The crate `volume-sync` fills them.
//!
//! A replica's record is written after its empty storage, and its removal begins with its [`state`]. A directory with
//! a commit and no record is therefore damaged, and one with neither is a leftover. The caller ensures that only one
//! thread changes a replica.

mod state;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use storage_plan::copies::Lineage;

use crate::files::{ensure_dir, entries_if_exists, sync};
use crate::fs_tools::{self, E2FSPROGS};
use crate::image::{IMAGE, whole_pages};
use crate::loop_device::LoopDevice;
use crate::persistent::{DATA, is_volume_name};
use crate::stored::{self, Stored};
use crate::sync_marks::{RECEIVED, received_mark};
use crate::trash::rename_no_replace;
use crate::{Backing, FsType, VolumeError, VolumeSpec, Volumes, positions, record, tear_down};
pub use state::SyncState;

pub(crate) const REPLICAS: &str = ".replicas";
/// The link that exists while an interruption would leave the file system in the image unusable.
const RESIZING: &str = "resizing";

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
    /// Returns the replica of a volume, from any available disk. A record that it has lost after a commit is rebuilt.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn replica(&self, name: &str) -> Result<Option<Replica>, VolumeError> {
        Ok(self.read_disks(|disk| disk.read_replica(name))?.into_iter().next())
    }

    /// Returns the names of the replicas on all available disks, including partly created or removed ones.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn replica_names(&self) -> Result<BTreeSet<String>, VolumeError> {
        Ok(self.read_disks(Self::replica_names_of_disk)?.into_iter().collect())
    }

    pub(crate) fn replica_names_of_disk(&self) -> Result<Vec<String>, VolumeError> {
        Ok(entries_if_exists(&self.dir.join(REPLICAS))?
            .into_iter()
            .filter(|name| is_volume_name(name))
            .collect())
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
        match disk.read_replica(&spec.name)? {
            Some(existing) if existing.can_become(spec)? => existing.update(spec)?,
            _ => {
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

    pub(crate) fn read_replica(&self, name: &str) -> Result<Option<Replica>, VolumeError> {
        let dir = self.replica_dir(name)?;
        let spec = match record::read(&dir)? {
            Stored::Intact(spec) => Some(spec),
            _ if state::read(&dir)?.captured_at.is_none() || stored::exists(&dir.join(RESIZING))? => None,
            _ => self.record_in(&dir, name)?,
        };
        Ok(spec.map(|spec| Replica { spec, disk: self.clone(), dir }))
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
        state::remove(&dir)?;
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
        positions::set_head(&self.dir, self.state()?.point)?;
        rename_no_replace(&self.dir, &live).map_err(VolumeError::io("rename", &self.dir))?;
        sync(&self.disk.dir)?;
        sync(&self.disk.dir.join(REPLICAS))?;
        // The state has no effect in a volume.
        let _ = state::remove(&live);
        Ok(live)
    }

    /// Removes its sync mark if that is damaged.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn remove_damaged_mark(&self) -> Result<(), VolumeError> {
        if received_mark(&self.dir)? == Stored::Damaged {
            stored::remove(&self.dir.join(RECEIVED))?;
        }
        Ok(())
    }

    fn can_become(&self, spec: &VolumeSpec) -> Result<bool, VolumeError> {
        let storage = |spec: &VolumeSpec| (spec.backing, spec.fs_type, spec.enforce_size);
        let content = if spec.backing == Backing::Image { IMAGE } else { DATA };
        Ok(storage(&self.spec) == storage(spec) && stored::exists(&self.dir.join(content))?)
    }

    fn update(&self, spec: &VolumeSpec) -> Result<(), VolumeError> {
        let Self { disk, dir, .. } = self;
        if record::read(dir)?.intact().as_ref() == Some(spec) {
            return Ok(());
        }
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
                    stored::write_link(&dir.join(RESIZING), IMAGE)?;
                    remove_record(dir)?;
                    fs_tools::run(&E2FSPROGS, "resize2fs", &["-f"], &image)?;
                    sync(&image)?;
                    stored::remove(&dir.join(RESIZING))?;
                }
                result => result?,
            }
        }
        record::write(dir, spec)
    }
}

fn remove_record(dir: &Path) -> Result<(), VolumeError> {
    if stored::remove(&dir.join(record::RECORD_FILE))? { sync(dir) } else { Ok(()) }
}
