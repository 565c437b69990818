//! A volume's metadata, stored in `volume.json` next to its data so that it can be identified without its API objects.

mod rebuild;

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use storage_plan::copies::{Lineage, Position};

use crate::error::VolumeError;
use crate::stored::{self, Stored};

pub(crate) const RECORD_FILE: &str = "volume.json";

/// The storage that backs a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Backing {
    /// A directory on the host's file system. Only a project quota enforces its capacity.
    #[default]
    Directory,
    /// A fully allocated file that holds a file system or serves as a block device.
    Image,
}

/// A file system in an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FsType {
    /// ext4.
    #[default]
    Ext4,
    /// XFS.
    Xfs,
}

impl FsType {
    /// The file system of this name.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Ext4, Self::Xfs].into_iter().find(|known| known.name() == name)
    }

    /// Returns the name that mount(2) uses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
        }
    }
}

/// The specification of a volume, which is also its stored record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeSpec {
    /// The PersistentVolume's name: `pvc-<uid of the claim>`.
    pub name: String,
    /// `spec.capacity.storage`, in bytes.
    pub capacity_bytes: u64,
    /// The PVC's namespace.
    pub namespace: String,
    /// The PVC's name.
    pub claim: String,
    /// The PVC's StorageClass, so that adoption can request the same one. Empty for none.
    #[serde(default)]
    pub storage_class: String,
    /// The PVC's access modes.
    #[serde(default)]
    pub access_modes: Vec<String>,
    /// The backing storage.
    #[serde(default)]
    pub backing: Backing,
    /// The file system in an image; none in a block device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fs_type: Option<FsType>,
    /// The mount options for the file system in an image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mount_options: Vec<String>,
    /// The `parameters.path` of the volume's disk; `None` for the data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<PathBuf>,
    /// Whether a project quota limits a directory to its capacity.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enforce_size: bool,
    /// The source, if this is a snapshot. Snapshots are never written to, and a file system snapshot holds files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotSource>,
    /// The history of the data.
    #[serde(default, skip_serializing_if = "Lineage::is_empty")]
    pub lineage: Lineage,
    /// The time of the data, if it is staged, set aside or in a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
    /// The position of a snapshot, or of data that has a time. [`crate::Volumes::position`] has that of a volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
}

/// The source and time of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotSource {
    /// The name of the source volume.
    pub volume: String,
    /// The snapshot time, in nanoseconds since 1970.
    pub taken_at: i64,
}

impl VolumeSpec {
    /// Returns whether the volume is a block device.
    pub fn is_device(&self) -> bool {
        self.backing == Backing::Image && self.fs_type.is_none()
    }

    /// Returns whether the directory or image of one volume can serve as that of the other.
    pub(crate) fn has_same_storage(&self, other: &Self) -> bool {
        let storage = |spec: &Self| {
            (spec.fs_type, spec.enforce_size, (spec.backing == Backing::Image).then_some(spec.capacity_bytes))
        };
        storage(self) == storage(other)
    }
}

/// Reads the record in the volume's directory.
pub(crate) fn read(dir: &Path) -> Result<Stored<VolumeSpec>, VolumeError> {
    stored::read_json(&dir.join(RECORD_FILE))
}

/// Returns the record if it is readable and intact, for callers that only display it or save work with it.
pub(crate) fn peek(dir: &Path) -> Option<VolumeSpec> {
    read(dir).ok()?.intact()
}

/// Writes the record atomically and durably.
pub(crate) fn write(dir: &Path, spec: &VolumeSpec) -> Result<(), VolumeError> {
    let path = dir.join(RECORD_FILE);
    let write = || {
        let mut text = serde_json::to_vec_pretty(spec)?;
        text.push(b'\n');
        atomic_file::write(&path, &text, 0o644)
    };
    write().map_err(VolumeError::io("write", &path))
}
