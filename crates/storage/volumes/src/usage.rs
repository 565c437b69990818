//! The disk usage of volumes.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, OFlags, StatxFlags, fcntl_setfl, statx};

use crate::image::MOUNT;
use crate::persistent::DATA;
use crate::record::{self, Backing};
use crate::{Volumes, quota, tree};

/// The disk usage of a directory tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TreeSize {
    /// Bytes on disk.
    pub bytes: u64,
    /// The number of files and directories.
    pub files: u64,
}

/// Returns the disk usage of the directory's contents in bytes.
pub(crate) fn tree_bytes(dir: &Path) -> u64 {
    tree_size(dir).bytes
}

/// Measures a directory tree on a best-effort basis, since containers may change it concurrently. Links are not
/// followed, and mounts are not counted.
pub fn tree_size(dir: &Path) -> TreeSize {
    let mut size = TreeSize::default();
    let Ok(root) = File::open(dir) else { return size };
    tree::walk(root.as_fd(), |_, opened| {
        let mut subdirs = Vec::new();
        let Ok(dir_fd) = opened else { return subdirs };
        // Snapshots record access times, so a changed one costs space. This fails without privileges.
        let _ = fcntl_setfl(dir_fd, OFlags::NOATIME);
        for name in tree::names(dir_fd, usize::MAX).unwrap_or_default() {
            let mask = StatxFlags::BASIC_STATS;
            let Ok(stat) = statx(dir_fd, name.as_c_str(), AtFlags::SYMLINK_NOFOLLOW, mask) else { continue };
            if FileType::from_raw_mode(stat.stx_mode.into()).is_dir() {
                subdirs.push(name);
            }
            // Divide by the link count, so that a hard-linked file is counted once in total.
            size.bytes += stat.stx_blocks * 512 / u64::from(stat.stx_nlink).max(1);
            size.files += 1;
        }
        subdirs
    });
    size
}

/// Returns the used bytes of the file system mounted at `mount`.
pub(crate) fn file_system_bytes(mount: &Path) -> Option<u64> {
    let stat = rustix::fs::statvfs(mount).ok()?;
    Some((stat.f_blocks - stat.f_bfree) * stat.f_frsize)
}

/// The statistics of a volume's file system (CSI's `NodeGetVolumeStats`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FsStats {
    /// The total size in bytes.
    pub capacity: u64,
    /// The bytes available to a pod.
    pub available: u64,
    /// The bytes in use.
    pub used: u64,
    /// The total number of inodes.
    pub inodes: u64,
    /// The number of free inodes.
    pub inodes_free: u64,
}

impl FsStats {
    /// Returns the statistics of the file system that contains `path`.
    pub fn for_path(path: &Path) -> Option<Self> {
        let stat = rustix::fs::statvfs(path).ok()?;
        Some(Self {
            capacity: stat.f_blocks * stat.f_frsize,
            available: stat.f_bavail * stat.f_frsize,
            used: (stat.f_blocks - stat.f_bfree) * stat.f_frsize,
            inodes: stat.f_files,
            inodes_free: stat.f_ffree,
        })
    }

    /// Returns the statistics of the file system that is mounted at `path`, if any.
    pub fn for_mount(path: &Path) -> Option<Self> {
        let is_mounted = path.metadata().ok()?.dev() != path.parent()?.metadata().ok()?.dev();
        Self::for_path(path).filter(|_| is_mounted)
    }

    /// Returns the statistics of a directory volume of `size` bytes on this file system. Its capacity is what it can
    /// reach, so an empty volume that is larger than its disk does not appear full.
    #[must_use]
    pub fn of_directory(&self, size: u64, used: TreeSize) -> Self {
        let capacity = size.min(used.bytes.saturating_add(self.available));
        // btrfs has no inode limit, and reports 0 of 0.
        let inodes_free = if self.inodes == 0 { u32::MAX.into() } else { self.inodes_free };
        Self {
            capacity,
            available: capacity.saturating_sub(used.bytes),
            used: used.bytes,
            inodes: used.files.saturating_add(inodes_free),
            inodes_free,
        }
    }
}

/// What is known about a volume's usage without visiting its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeUsage {
    /// The volume has its own file system.
    FileSystem(FsStats),
    /// The volume is a directory with a project quota.
    Quota(TreeSize),
    /// The volume is this directory, which [`tree_size`] can measure.
    Directory(PathBuf),
}

impl Volumes {
    /// Returns the usage of a volume on this handle's disk, and accesses no other disk. Returns `None` if the volume is
    /// missing or its image is not mounted.
    pub fn usage(&self, name: &str) -> Option<VolumeUsage> {
        let dir = self.volume_dir(name).ok()?;
        let spec = record::peek(&dir)?;
        let data = dir.join(DATA);
        if spec.backing == Backing::Image {
            return FsStats::for_mount(&dir.join(MOUNT)).map(VolumeUsage::FileSystem);
        }
        let counted = if spec.enforce_size { quota::usage(&data) } else { None };
        Some(counted.map_or(VolumeUsage::Directory(data), VolumeUsage::Quota))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn directory_is_limited_by_its_size_and_by_its_disk() {
        let disk = FsStats { capacity: 1000, available: 300, used: 700, inodes: 90, inodes_free: 50 };
        for (size, bytes, expected) in [(100, 40, (100, 60)), (100, 140, (100, 0)), (9000, 40, (340, 300))] {
            let stats = disk.of_directory(size, TreeSize { bytes, files: 3 });
            assert_eq!((stats.capacity, stats.available), expected);
            assert_eq!((stats.used, stats.inodes - stats.inodes_free), (bytes, 3));
        }
    }

    #[test]
    fn hard_links_count_once_and_symlinks_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let inside = dir.path().join("a/b");
        std::fs::create_dir_all(&inside).unwrap();
        std::fs::write(dir.path().join("elsewhere"), vec![1; 1 << 20]).unwrap();
        let empty = tree_bytes(&dir.path().join("a"));
        std::fs::write(inside.join("row"), vec![1; 64 << 10]).unwrap();
        std::fs::hard_link(inside.join("row"), inside.join("again")).unwrap();
        symlink("../../elsewhere", inside.join("link")).unwrap();
        let used = tree_bytes(&dir.path().join("a")) - empty;
        assert!((64 << 10..256 << 10).contains(&used), "{used}");
        assert_eq!(tree_bytes(&dir.path().join("missing")), 0);
    }

    #[test]
    fn entries_count_at_any_depth() {
        let dir = tempfile::tempdir().unwrap();
        for branch in ["a", "b"].map(|name| dir.path().join(name)) {
            std::fs::create_dir(&branch).unwrap();
            tree::nest(&branch, 1500);
        }
        let files = tree_size(dir.path()).files;
        crate::tear_down(dir.path()).unwrap();
        assert_eq!(files, 3002);
    }
}
