//! The disk usage of volumes.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{AtFlags, FileType, StatxFlags, statx};

use crate::image::MOUNT;
use crate::persistent::DATA;
use crate::record::{self, Backing};
use crate::{Volumes, tree};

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
    // Queue paths, not descriptors: there may be more directories than the open file limit.
    let mut pending = vec![std::path::PathBuf::from(".")];
    while let Some(path) = pending.pop() {
        let Ok(dir_fd) = tree::open_dir(root.as_fd(), &path) else { continue };
        let Ok(names) = tree::names(dir_fd.as_fd(), usize::MAX) else { continue };
        for name in names {
            let mask = StatxFlags::BASIC_STATS;
            let Ok(stat) = statx(&dir_fd, name.as_c_str(), AtFlags::SYMLINK_NOFOLLOW, mask) else { continue };
            if FileType::from_raw_mode(stat.stx_mode.into()).is_dir() {
                let name: &std::ffi::OsStr = std::os::unix::ffi::OsStrExt::from_bytes(name.to_bytes());
                pending.push(path.join(name));
            }
            // Divide by the link count, so that a hard-linked file is counted once in total.
            size.bytes += stat.stx_blocks * 512 / u64::from(stat.stx_nlink).max(1);
            size.files += 1;
        }
    }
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
}

impl Volumes {
    /// Returns the statistics of a volume's file system, which for a directory is the disk's or its quota's. Returns
    /// `None` if the volume is missing or its image is not mounted.
    pub fn stats(&self, name: &str) -> Option<FsStats> {
        let dir = self.find_dir(name).ok()?;
        let data_path = match record::read(&dir)?.backing {
            Backing::Directory => dir.join(DATA),
            Backing::Image => dir.join(MOUNT),
        };
        let device = |path: &Path| std::fs::metadata(path).map(|meta| meta.dev()).ok();
        let is_mounted = device(&data_path)? != device(&dir)?;
        if is_mounted || data_path.ends_with(DATA) { FsStats::for_path(&data_path) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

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
}
