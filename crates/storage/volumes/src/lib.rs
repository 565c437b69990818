//! Local volumes: persistent ones, each a directory or an image file, and ephemeral pod volumes.
//!
//! [`Volumes`] manages persistent volumes. [`set_up_empty_dir`], [`set_up_projected`] and [`write_projected`] create
//! pod volumes; [`tear_down`] removes them, and [`unmount_below`] only unmounts them. [`apply_fs_group`] sets group
//! ownership on either kind. [`Volumes::copy`] creates snapshots, and volumes from them. The crate handles only files
//! and makes no API requests. All calls block. **Invariant: data is removed only at paths that the
//! caller names. Mounts there are unmounted and never emptied, symbolic links are removed and never followed, and a
//! deleted volume moves to the trash first.**
//!
//! ```
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! use volumes::{VolumeSpec, Volumes};
//!
//! let volumes = Volumes::open(&dir.path().join("volumes"))?;
//! let data = volumes.provision(&VolumeSpec {
//!     name: "pvc-1b4e28ba".into(),
//!     capacity_bytes: 1 << 20,
//!     namespace: "default".into(),
//!     claim: "data-postgres-0".into(),
//!     ..VolumeSpec::default()
//! })?;
//! std::fs::write(data.join("hello"), "world")?;
//! # Ok(())
//! # }
//! ```
//!
//! # Design choices
//!
//! - Snapshots freeze the pods' cgroups, not the file system, which a directory volume shares with the store. The
//!   shims thaw the pods when stead disconnects.
//! - Commands move directories themselves and create objects through the API. `undelete` therefore works while stead
//!   is stopped, and an interrupted one leaves a volume to adopt.

mod aged;
mod block_device;
mod captures;
mod cluster;
mod copies;
mod copy;
mod disks;
mod empty_dir;
mod error;
mod exclusion;
mod file_access;
mod files;
mod from_volume;
mod fs_group;
mod fs_tools;
pub mod fstab;
mod host_view;
mod image;
mod integrity;
mod loop_device;
mod lost_disks;
mod migrate;
mod mount_options;
mod mount_point;
mod mounts;
pub mod nfs;
mod over_size;
mod packed;
mod persistent;
mod placement;
mod positions;
mod probe;
mod projected;
mod projected_links;
mod quota;
mod record;
mod replace;
mod replica;
mod sector_file;
mod snapshots;
mod stored;
mod sync_marks;
mod teardown;
mod tracking;
mod trash;
mod trash_expiry;
mod tree;
mod unchanged;
mod usage;
mod xfs;

pub use aged::DIFFERENCES;
pub use block_device::{BlockDevice, DeviceError};
pub use captures::Capture;
pub use cluster::Cluster;
pub use copy::{NoWriters, Writers};
pub use disks::DiskStatus;
pub use empty_dir::{EmptyDir, Medium, set_up_empty_dir};
pub use error::{DiskProblem, VolumeError};
pub use exclusion::exclude_paths;
pub use file_access::{FileChange, Purpose};
pub use fs_group::{FsGroupChangePolicy, apply_fs_group};
pub use host_view::without_sockets;
pub use integrity::{BadRange, Checksums, Findings};
pub use lost_disks::{LostDisks, PodMount};
pub use mount_point::prepare_mount_point;
pub use persistent::{Space, Volume, Volumes};
pub use projected::{ProjectedFile, set_up_projected, write_projected};
pub use projected_links::{MountPointKind, create_projected_mount_point, projected_sub_path};
pub use record::{Backing, FsType, SnapshotSource, VolumeSpec};
pub use replace::{ReplaceRequest, ReplaceStep};
pub use replica::{Replica, SyncState};
pub use snapshots::{OnDamage, extract};
pub use storage_plan::change_tracking::{UNTRACKED_REMEDY, UntrackedFile};
pub use teardown::{tear_down, unmount_below};
pub use tracking::{MissedWrite, TrackingMethod, TrackingStatus, Untracked};
pub use trash::TrashedVolume;
pub use usage::{FsStats, TreeSize, VolumeUsage, tree_size};
