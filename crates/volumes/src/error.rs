//! What can go wrong with volumes.

use std::io;
use std::path::{Path, PathBuf};

use crate::persistent::format_gib;

/// Why a volume cannot be made, given or ended.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// A name that is no file name, or could lead elsewhere.
    #[error(
        "{name:?} cannot be a volume's name: it must be lower case letters, digits, '-' and '.', as a \
             PersistentVolume's"
    )]
    Name {
        /// What was given.
        name: String,
    },
    /// More than the file system could ever hold.
    #[error("volume {name} is to hold {}, but the file system of {} has only {}: request less, or move --data-dir \
             to a larger one", format_gib(*capacity), path.display(), format_gib(*total))]
    TooLarge {
        /// The volume.
        name: String,
        /// Asked for, in bytes.
        capacity: u64,
        /// What there is, in bytes.
        total: u64,
        /// Where volumes are kept.
        path: PathBuf,
    },
    /// Less is free than an image needs: it is allocated in full.
    #[error("volume {name} needs {needed} bytes more, and {available} are left for volumes on the file system of \
             {} ({headroom} stay free for the machine): free space, or request less", path.display())]
    NoSpace {
        /// The volume.
        name: String,
        /// How much more, in bytes.
        needed: u64,
        /// What may be allocated, in bytes.
        available: u64,
        /// What stays free in any case, in bytes.
        headroom: u64,
        /// Where volumes are kept.
        path: PathBuf,
    },
    /// The file system below cannot set room aside, so an image could run out of it.
    #[error("the file system of {} cannot allocate files ahead, which volumes with backing image need: move \
             --data-dir to ext4, XFS or btrfs, or use backing directory", path.display())]
    PreallocationUnsupported {
        /// Where volumes are kept.
        path: PathBuf,
    },
    /// A program that the machine lacks.
    #[error("{program} is not on this machine: install the package {package}")]
    ToolMissing {
        /// `mkfs.xfs`, …
        program: &'static str,
        /// Where it is in.
        package: &'static str,
    },
    /// A program said no.
    #[error("{program} {} failed: {output}", path.display())]
    ToolFailed {
        /// `mkfs.ext4`, …
        program: &'static str,
        /// What it was to work on.
        path: PathBuf,
        /// Its last words.
        output: String,
    },
    /// The file system in an image cannot be mounted.
    #[error(
        "cannot mount the {fs_type} of volume {name} with options {options:?}: {error} (the kernel's log says \
             more)"
    )]
    Mount {
        /// The volume.
        name: String,
        /// Its file system.
        fs_type: &'static str,
        /// `mountOptions`.
        options: String,
        /// Why.
        error: io::Error,
    },
    /// Somebody still uses what is mounted.
    #[error("volume {name} is in use: a process has files of it open")]
    InUse {
        /// The volume.
        name: String,
    },
    /// The folder holds somebody else's data.
    #[error("volume {name} holds the data of PVC {owner} and cannot be provisioned for {claim}")]
    Owned {
        /// The volume.
        name: String,
        /// The claim that it was made for, as `namespace/name`.
        owner: String,
        /// The claim that it is wanted for.
        claim: String,
    },
    /// There is no such folder.
    #[error("volume {name} has no folder {}: it was never provisioned here, or was removed by hand",
            path.display())]
    Missing {
        /// The volume.
        name: String,
        /// Where it would be.
        path: PathBuf,
    },
    /// It is a volume, which is not removed like that.
    #[error("volume {name} is no snapshot: `stead volume rm` deletes it with its data")]
    NotSnapshot {
        /// The volume.
        name: String,
    },
    /// Nothing to bring back.
    #[error("volume {name} is not in the trash: `stead volume ls` lists all volumes")]
    NotInTrash {
        /// The volume.
        name: String,
    },
    /// A volume that was made meanwhile is in the way.
    #[error(
        "volume {name} exists: delete it, with its current data, before you restore the one of that name from the trash"
    )]
    NameTaken {
        /// The volume.
        name: String,
    },
    /// The copy is a file system and the original a block device, or the other way round.
    #[error("{from} cannot fill {name}: one has a file system and the other is a block device")]
    VolumeModeMismatch {
        /// The copy.
        name: String,
        /// The original.
        from: String,
    },
    /// Whoever writes to the original could not be held still.
    #[error("{reason}")]
    FreezeFailed {
        /// One sentence.
        reason: String,
    },
    /// There is more in the original than fits into the copy.
    #[error("the data of {from} does not fit into {name}: request more")]
    DoesNotFit {
        /// The copy.
        name: String,
        /// The original.
        from: String,
    },
    /// The disk is too full for a copy.
    #[error("there is no room for a copy of {from} on the file system of {} ({headroom} bytes stay free for the \
             machine): free space", path.display())]
    NoSpaceForCopy {
        /// The original.
        from: String,
        /// What stays free in any case, in bytes.
        headroom: u64,
        /// Where volumes are kept.
        path: PathBuf,
    },
    /// There was no room while it was copied; [`VolumeError::DoesNotFit`] and [`VolumeError::NoSpaceForCopy`] say
    /// where.
    #[error("there is no room for the copy")]
    CopyFull,
    /// Nobody waits for the copy any more.
    #[error("the copy was given up")]
    Cancelled,
    /// Something is mounted where nothing but the pod's own files should be; it was left alone.
    #[error("{} is a mount, which is not removed: unmount it", path.display())]
    Mounted {
        /// The place.
        path: PathBuf,
    },
    /// A path within a configMap, secret or projected volume that cannot be.
    #[error("path {path:?} {reason}")]
    ProjectedPath {
        /// What was given.
        path: String,
        /// `is absolute`, …
        reason: &'static str,
    },
    /// The file system said no.
    #[error("cannot {action} {}: {error}", path.display())]
    Io {
        /// `make`, `read`, …
        action: &'static str,
        /// What it was about.
        path: PathBuf,
        /// Why.
        error: io::Error,
    },
}

impl VolumeError {
    /// For `map_err` on whatever the file system answers.
    pub(crate) fn io<E: Into<io::Error>>(action: &'static str, path: &Path) -> impl FnOnce(E) -> VolumeError {
        move |error| VolumeError::Io { action, path: path.to_owned(), error: error.into() }
    }
}
