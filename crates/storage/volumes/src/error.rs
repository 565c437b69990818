//! Volume errors.

use std::io;
use std::path::{Path, PathBuf};

use apimachinery::size::format_bytes;

/// The reason why a disk cannot be used. The message follows the disk's name.
#[derive(Debug, thiserror::Error)]
pub enum DiskProblem {
    /// The node's settings do not list the path.
    #[error("is not allowed on this node: restart stead with it as a --volume-path")]
    NotAllowed,
    /// The path has never been used, and does not exist.
    #[error("does not exist: mount the disk, or create the directory")]
    NotFound,
    /// The path has never been used, and belongs to a file system that is not mounted.
    #[error("is not mounted: mount {}, which /etc/fstab lists", mount.display())]
    ListedInFstab {
        /// The mount point.
        mount: PathBuf,
    },
    /// The disk's volume directory has disappeared.
    #[error("is not mounted: mount it or, if an empty disk has replaced it, create the directory {}", dir.display())]
    NotMounted {
        /// The volume directory.
        dir: PathBuf,
    },
    /// The file system reports an error.
    #[error("cannot be read ({0}): repair the disk and mount it again")]
    Unreadable(io::Error),
}

/// The error of a volume operation.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// The name is not a valid file name, or could escape the directory.
    #[error(
        "{name:?} cannot be a volume's name: it must be lower case letters, digits, '-' and '.', as a \
             PersistentVolume's"
    )]
    Name {
        /// The invalid name.
        name: String,
    },
    /// A disk cannot be used.
    #[error("disk {} {problem}", path.display())]
    Disk {
        /// The disk's `--volume-path`.
        path: PathBuf,
        /// The cause.
        problem: DiskProblem,
    },
    /// Two disks have a volume of this name.
    #[error("volume {name} exists in both {} and {}: move the outdated one away", first.display(), second.display())]
    Ambiguous {
        /// The volume.
        name: String,
        /// The volume directory of one disk.
        first: PathBuf,
        /// The volume directory of the other.
        second: PathBuf,
    },
    /// The volume is not on the disk on which it is needed.
    #[error("volume {name} exists on another disk, in {}: `stead volume ls` shows its state", path.display())]
    OnOtherDisk {
        /// The volume.
        name: String,
        /// The volume directory that has it.
        path: PathBuf,
    },
    /// The size of a directory cannot be enforced.
    #[error("the file system of {} does not enforce project quotas, which enforceSize needs: mount XFS or ext4 \
         with the option prjquota, or use backing image", path.display())]
    QuotasUnsupported {
        /// The volumes directory.
        path: PathBuf,
    },
    /// The capacity exceeds the size of the file system.
    #[error("volume {name} is to hold {}, but the file system of {} has only {}: request less, or move --data-dir \
             to a larger one", format_bytes(*capacity), path.display(), format_bytes(*total))]
    TooLarge {
        /// The volume.
        name: String,
        /// The requested capacity in bytes.
        capacity: u64,
        /// The file system's size in bytes.
        total: u64,
        /// The volumes directory.
        path: PathBuf,
    },
    /// There is too little free space for an image, which is allocated in full, or for a restore.
    #[error("volume {name} needs {} more, but only {} is available on the file system of \
         {} ({} is reserved for the host): free space, or request less",
         format_bytes(*needed), format_bytes(*available), path.display(), format_bytes(*headroom))]
    NoSpace {
        /// The volume.
        name: String,
        /// The additional bytes needed.
        needed: u64,
        /// The bytes available for volumes.
        available: u64,
        /// The bytes reserved for the host.
        headroom: u64,
        /// The volumes directory.
        path: PathBuf,
    },
    /// The host file system cannot preallocate, so an image could run out of space.
    #[error("the file system of {} cannot preallocate files, which volumes with backing image need: move \
         --data-dir to ext4, XFS or btrfs, or use backing directory", path.display())]
    PreallocationUnsupported {
        /// The volumes directory.
        path: PathBuf,
    },
    /// A required tool is not installed.
    #[error("{program} is not on this machine: install the package {package}")]
    ToolMissing {
        /// `mkfs.xfs`, …
        program: &'static str,
        /// The package that provides it.
        package: &'static str,
    },
    /// An external tool failed.
    #[error("{program} {} failed: {output}", path.display())]
    ToolFailed {
        /// `mkfs.ext4`, …
        program: &'static str,
        /// The path that it ran on.
        path: PathBuf,
        /// The end of its output.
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
        /// The underlying error.
        error: io::Error,
    },
    /// The mounted volume is still in use.
    #[error("volume {name} is in use: a process has open files on it")]
    InUse {
        /// The volume.
        name: String,
    },
    /// The directory holds another PVC's data.
    #[error("volume {name} holds the data of PVC {owner} and cannot be provisioned for {claim}")]
    Owned {
        /// The volume.
        name: String,
        /// The PVC that it was provisioned for, as `namespace/name`.
        owner: String,
        /// The PVC that now requests it.
        claim: String,
    },
    /// The volume's directory does not exist.
    #[error("volume {name} has no directory {}: {}; mount its disk, or recover it from its newest copy (see \
             `stead volume copies`)",
            path.display(), storage_plan::placement::DATA_MISSING)]
    Missing {
        /// The volume.
        name: String,
        /// The expected path.
        path: PathBuf,
    },
    /// The volume to restore is not in the trash.
    #[error("volume {name} is not in the trash: `stead volume ls` lists all volumes")]
    NotInTrash {
        /// The volume.
        name: String,
    },
    /// A newer volume has the same name.
    #[error(
        "volume {name} exists: delete it, with its current data, before you restore the one of that name from the trash"
    )]
    NameTaken {
        /// The volume.
        name: String,
    },
    /// The copy is a file system and the original a block device, or the other way round.
    #[error("cannot copy {from} to {name}: one has a file system and the other is a block device")]
    VolumeModeMismatch {
        /// The copy.
        name: String,
        /// The original.
        from: String,
    },
    /// The source of a capture may not be the volume's writable copy.
    #[error("{reason}")]
    NotWritable {
        /// The message for the user.
        reason: String,
    },
    /// The source's writers could not be frozen.
    #[error("{reason}")]
    FreezeFailed {
        /// The message for the user.
        reason: String,
    },
    /// The source's data does not fit into the copy.
    #[error("the data of {from} does not fit into {name}: request more")]
    DoesNotFit {
        /// The copy.
        name: String,
        /// The original.
        from: String,
    },
    /// The paths that a restore leaves alone do not fit beside the restored data.
    #[error("they need {} more than the volume has beside the restored data: expand the PVC, or delete files \
         in those paths", format_bytes(*missing))]
    KeptPathsDoNotFit {
        /// The missing bytes.
        missing: u64,
    },
    /// The disk is too full for a copy.
    #[error("there is not enough space for a copy of {from} on the file system of {} ({} is \
         reserved for the host): free space", path.display(), format_bytes(*headroom))]
    NoSpaceForCopy {
        /// The original.
        from: String,
        /// The bytes reserved for the host.
        headroom: u64,
        /// The volumes directory.
        path: PathBuf,
    },
    /// A schedule's snapshot would leave too little space.
    #[error("the scheduled snapshot of pvc/{claim} was skipped, because it could leave less than {} free on the file \
         system of {}: free space, or keep fewer snapshots", format_bytes(*reserve), path.display())]
    SnapshotSkipped {
        /// The PVC.
        claim: String,
        /// The bytes that schedules leave free.
        reserve: u64,
        /// The volumes directory.
        path: PathBuf,
    },
    /// A file's extended attributes exceed the limit of the copy's file system. No retry helps.
    #[error("{0}")]
    AttributesTooLarge(io::Error),
    /// A snapshot fails its checksums. No retry helps.
    #[error("{0}")]
    Damaged(io::Error),
    /// The disk has space neither for a copy of the snapshot, nor for an undo journal.
    #[error("the rollback needs {} more on the file system of {}, and has changed nothing: free that space, or delete \
         other snapshots", format_bytes(*missing), path.display())]
    NoSpaceForRollback {
        /// The missing bytes.
        missing: u64,
        /// The volumes directory.
        path: PathBuf,
    },
    /// The directory has nothing to extract.
    #[error("{} has no packed snapshot, and none with checksums: name a snapshot's directory, or copy its data or \
         image directly", path.display())]
    NotPacked {
        /// The directory.
        path: PathBuf,
    },
    /// The copy ran out of space. Converted to [`VolumeError::DoesNotFit`] or [`VolumeError::NoSpaceForCopy`].
    #[error("there is not enough space for the copy")]
    CopyFull,
    /// The copy is no longer needed.
    #[error("the copy was cancelled")]
    Cancelled,
    /// There is an unexpected mount among the pod's files. It was left untouched.
    #[error("{} is a mount, which is not removed: unmount it", path.display())]
    Mounted {
        /// The mount point.
        path: PathBuf,
    },
    /// An invalid path in a configMap, secret or projected volume.
    #[error("path {path:?} {reason}")]
    ProjectedPath {
        /// The invalid path.
        path: String,
        /// `is absolute`, …
        reason: &'static str,
    },
    /// A file system operation failed.
    #[error("cannot {action} {}: {error}", path.display())]
    Io {
        /// `make`, `read`, …
        action: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
}

impl VolumeError {
    /// Returns a `map_err` function for file system errors.
    pub(crate) fn io<E: Into<io::Error>>(action: &'static str, path: &Path) -> impl FnOnce(E) -> VolumeError {
        move |error| VolumeError::Io { action, path: path.to_owned(), error: error.into() }
    }
}
