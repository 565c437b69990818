//! Detects a disk that has failed and was then unmounted, as systemd does when a device leaves its bus.
//!
//! The host's view of such a disk equals that of one that was unmounted on purpose. Its pods still have it mounted, and
//! their mounts return errors. A database exits at the first error, so one mount of each disk is kept open until the
//! next probe, and the result is recorded in a file that a reboot clears.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use plan_core::storage::disk_failure::DiskError;
use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, StatVfsMountFlags, fstat, fstatvfs, openat2};

use crate::Volumes;
use crate::probe::{classify, is_mounted};

/// The path of a disk, or `None` for the data directory.
type Disk = Option<PathBuf>;

/// A volume as a running container has mounted it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodMount {
    /// The `--volume-path` of the volume, or `None` for the data directory.
    pub disk: Option<PathBuf>,
    /// The container's root directory, as the host reaches it.
    pub root: PathBuf,
    /// The mount point in the container.
    pub path: PathBuf,
    /// Whether the container may write to it.
    pub is_writable: bool,
}

/// An open [`PodMount`]. It outlasts its container, and does not prevent the host from unmounting the disk.
struct OpenMount {
    fd: OwnedFd,
    is_writable: bool,
}

impl OpenMount {
    /// Returns `None` if the container has exited.
    fn open(mount: &PodMount) -> Option<Self> {
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let root = rustix::fs::open(&mount.root, flags, Mode::empty()).ok()?;
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        let fd = openat2(root, &mount.path, flags, Mode::empty(), resolve).ok()?;
        Some(Self { fd, is_writable: mount.is_writable })
    }

    /// Returns the error with which the file system rejects a flush. The probe creates nothing in the pod's data.
    fn probe(&self) -> Option<DiskError> {
        let flush = || -> io::Result<()> {
            // A container controls what is at the path, and opening a FIFO or a device has effects.
            match FileType::from_raw_mode(fstat(&self.fd)?.st_mode) {
                FileType::Directory | FileType::RegularFile => {
                    File::open(format!("/proc/self/fd/{}", self.fd.as_raw_fd()))?.sync_all()
                }
                _ => Ok(()),
            }
        };
        if let Err(error) = flush() {
            return classify(&error);
        }
        let flags = fstatvfs(&self.fd).ok()?.f_flag;
        (self.is_writable && flags.contains(StatVfsMountFlags::RDONLY)).then_some(DiskError::ReadOnly)
    }

    /// An image's file system must not be kept open: that would delay the release of its loop device.
    fn is_on(&self, dir: &Path) -> bool {
        matches!((fstat(&self.fd), rustix::fs::stat(dir)), (Ok(mount), Ok(disk)) if mount.st_dev == disk.st_dev)
    }
}

/// The disks that have failed since this boot, and that the host no longer shows as failed.
pub struct LostDisks {
    file: PathBuf,
    lost: BTreeMap<Disk, DiskError>,
    open: BTreeMap<Disk, OpenMount>,
}

impl LostDisks {
    /// Continues from the record in `file`. Without a readable one, only the pods' mounts prove a failure.
    pub fn new(file: PathBuf) -> Self {
        let saved: Option<Vec<(Disk, DiskError)>> =
            fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { file, lost: saved.into_iter().flatten().collect(), open: BTreeMap::new() }
    }

    /// Returns the error of each lost disk. A disk stays lost until it is mounted and no pod has its former mount.
    pub fn probe(&mut self, volumes: &Volumes, mounts: &[PodMount]) -> BTreeMap<Option<PathBuf>, DiskError> {
        let before = self.lost.clone();
        for (disk, dir) in volumes.used_dirs() {
            let mounts = mounts.iter().filter(|mount| mount.disk == disk);
            let mut mounts = mounts.filter_map(OpenMount::open);
            let previous = self.open.remove(&disk);
            let is_mounted = is_mounted(&dir);
            if is_mounted && !self.lost.contains_key(&disk) {
                self.open.extend(mounts.find(|mount| mount.is_on(&dir)).map(|mount| (disk, mount)));
                continue;
            }
            let mounts: Vec<OpenMount> = mounts.collect();
            match mounts.iter().chain(&previous).find_map(OpenMount::probe) {
                Some(error) => drop(self.lost.insert(disk, error)),
                None if is_mounted => drop(self.lost.remove(&disk)),
                None => {
                    if let Some(healthy) = mounts.into_iter().next() {
                        self.lost.remove(&disk);
                        self.open.insert(disk, healthy);
                    }
                }
            }
        }
        if self.lost != before
            && let Err(error) = self.save()
        {
            tracing::warn!(%error, "cannot record the failed disks in {}", self.file.display());
        }
        self.lost.clone()
    }

    fn save(&self) -> io::Result<()> {
        atomic_file::write_unsynced(&self.file, &serde_json::to_vec(&Vec::from_iter(&self.lost))?, 0o600)
    }
}
