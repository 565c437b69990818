//! Applies `securityContext.fsGroup` to a volume (pkg/volume/volume_linux.go).

use std::ffi::{CStr, CString, OsStr};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Stat, chmod, chownat, fstat};
use rustix::io::Errno;

use crate::error::VolumeError;
use crate::tree;

const SET_GID: u32 = 0o2000;
const GROUP_READ_WRITE: u32 = 0o660;
const GROUP_READ: u32 = 0o440;
const GROUP_SEARCH: u32 = 0o110;

/// `securityContext.fsGroupChangePolicy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FsGroupChangePolicy {
    /// Update every file on every mount.
    #[default]
    Always,
    /// Update every file, but only if the volume's root does not match yet.
    OnRootMismatch,
}

/// Recursively sets the group, adds read and (unless `read_only`) write permission for owner and group, and sets the
/// setgid bit on directories.
///
/// Files that cannot be changed, for example on a file system without groups, are logged and skipped, as in upstream's
/// SetVolumeOwnership. Symbolic links get the group but are not followed. Nested mounts are skipped.
///
/// # Errors
///
/// Fails if the volume cannot be opened.
pub fn apply_fs_group(
    path: &Path,
    gid: u32,
    policy: FsGroupChangePolicy,
    read_only: bool,
) -> Result<(), VolumeError> {
    let group = Group { gid, read_only };
    let root = std::fs::File::open(path).map_err(VolumeError::io("open", path))?;
    let root_stat = fstat(&root).map_err(VolumeError::io("stat", path))?;
    if policy == FsGroupChangePolicy::OnRootMismatch && group.owns(&root_stat) {
        return Ok(());
    }
    tree::walk(root.as_fd(), |relative, opened| {
        let applied = opened.and_then(|directory| group.apply_to_entries(directory, relative));
        applied.inspect_err(|errno| warn_skipped(&path.join(relative), *errno)).unwrap_or_default()
    });
    // Update the root last, because OnRootMismatch takes it as proof that the rest is done.
    if let Err(errno) = group.apply(root.as_fd(), &root_stat) {
        warn_skipped(path, errno);
    }
    Ok(())
}

fn warn_skipped(path: &Path, errno: Errno) {
    let path = fs_tree::entry::display_path(path.as_os_str().as_bytes());
    tracing::warn!(%path, error = %errno, "cannot apply the pod's fsGroup to a file");
}

struct Group {
    gid: u32,
    read_only: bool,
}

impl Group {
    /// The mode bits that such a file must have at least.
    fn required_bits(&self, kind: FileType) -> u32 {
        let read_write = if self.read_only { GROUP_READ } else { GROUP_READ_WRITE };
        match kind {
            FileType::Directory => read_write | GROUP_SEARCH | SET_GID,
            FileType::Symlink => 0,
            _ => read_write,
        }
    }

    fn owns(&self, stat: &Stat) -> bool {
        let bits = self.required_bits(FileType::from_raw_mode(stat.st_mode));
        stat.st_gid == self.gid && stat.st_mode & bits == bits
    }

    /// Applies the fsGroup to each entry of a directory, and returns the subdirectories. `path` is for warnings.
    fn apply_to_entries(&self, directory: BorrowedFd<'_>, path: &Path) -> Result<Vec<CString>, Errno> {
        let mut subdirs = Vec::new();
        for name in tree::names(directory, usize::MAX)? {
            match self.apply_to_entry(directory, &name) {
                Ok(FileType::Directory) => subdirs.push(name),
                Ok(_) | Err(Errno::NOENT) => {}
                Err(errno) => warn_skipped(&path.join(OsStr::from_bytes(name.to_bytes())), errno),
            }
        }
        Ok(subdirs)
    }

    fn apply_to_entry(&self, directory: BorrowedFd<'_>, name: &CStr) -> Result<FileType, Errno> {
        let file = tree::open_beneath(directory, name, OFlags::PATH)?;
        let stat = fstat(&file)?;
        self.apply(file.as_fd(), &stat)?;
        Ok(FileType::from_raw_mode(stat.st_mode))
    }

    fn apply(&self, file: BorrowedFd<'_>, stat: &Stat) -> Result<(), Errno> {
        if self.owns(stat) {
            return Ok(());
        }
        chownat(file, c"", None, Some(Gid::from_raw(self.gid)), AtFlags::EMPTY_PATH)?;
        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind == FileType::Symlink {
            return Ok(());
        }
        // fchmod does not work on an O_PATH descriptor, but chmod on its /proc path does.
        let mode = Mode::from_raw_mode(stat.st_mode & 0o7777 | self.required_bits(kind));
        chmod(format!("/proc/self/fd/{}", file.as_raw_fd()), mode)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use super::*;

    const GID: u32 = 4242;

    fn file(path: &Path, mode: u32) {
        fs::write(path, "x").unwrap();
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    /// Returns `gid mode`, without following links.
    fn gid_and_mode(path: &Path) -> String {
        let stat = fs::symlink_metadata(path).unwrap();
        format!("{} {:o}", stat.gid(), stat.mode() & 0o7777)
    }

    #[test]
    #[ignore = "needs root"]
    fn fs_group_is_applied_recursively() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        fs::create_dir_all(volume.join("sub")).unwrap();
        fs::set_permissions(volume.join("sub"), Permissions::from_mode(0o700)).unwrap();
        file(&volume.join("plain"), 0o600);
        file(&volume.join("sub/tool"), 0o4755);
        apply_fs_group(&volume, GID, FsGroupChangePolicy::Always, false).unwrap();
        assert_eq!(gid_and_mode(&volume), "4242 2775");
        assert_eq!(gid_and_mode(&volume.join("plain")), "4242 660");
        assert_eq!(gid_and_mode(&volume.join("sub")), "4242 2770");
        assert_eq!(gid_and_mode(&volume.join("sub/tool")), "4242 4775");
    }

    #[test]
    #[ignore = "needs root"]
    fn fs_group_is_applied_at_any_depth() {
        let dir = tempfile::tempdir().unwrap();
        let innermost = tree::nest(dir.path(), 1500);
        apply_fs_group(dir.path(), GID, FsGroupChangePolicy::Always, false).unwrap();
        let stat = fstat(innermost).unwrap();
        crate::tear_down(dir.path()).unwrap();
        assert_eq!((stat.st_gid, stat.st_mode & 0o7777), (GID, 0o2770));
    }

    #[test]
    #[ignore = "needs root"]
    fn links_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        fs::create_dir(&volume).unwrap();
        file(&dir.path().join("shadow"), 0o600);
        std::os::unix::fs::symlink(dir.path().join("shadow"), volume.join("link")).unwrap();
        std::os::unix::fs::symlink(dir.path(), volume.join("up")).unwrap();
        let before = gid_and_mode(&dir.path().join("shadow"));
        apply_fs_group(&volume, GID, FsGroupChangePolicy::Always, false).unwrap();
        assert_eq!(gid_and_mode(&dir.path().join("shadow")), before);
        assert!(gid_and_mode(&volume.join("link")).starts_with("4242 "), "the link itself has the group");
    }

    #[test]
    #[ignore = "needs root"]
    fn on_root_mismatch_checks_only_the_root() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        fs::create_dir(&volume).unwrap();
        apply_fs_group(&volume, GID, FsGroupChangePolicy::OnRootMismatch, false).unwrap();
        assert_eq!(gid_and_mode(&volume), "4242 2775");
        file(&volume.join("late"), 0o600);
        std::os::unix::fs::chown(volume.join("late"), None, Some(0)).unwrap();
        apply_fs_group(&volume, GID, FsGroupChangePolicy::OnRootMismatch, false).unwrap();
        assert_eq!(gid_and_mode(&volume.join("late")), "0 600");
        apply_fs_group(&volume, GID, FsGroupChangePolicy::Always, false).unwrap();
        assert_eq!(gid_and_mode(&volume.join("late")), "4242 660");
    }

    #[test]
    #[ignore = "needs root"]
    fn a_read_only_volume_is_readable_by_the_group() {
        let dir = tempfile::tempdir().unwrap();
        file(&dir.path().join("key"), 0o400);
        apply_fs_group(dir.path(), GID, FsGroupChangePolicy::Always, true).unwrap();
        assert_eq!(gid_and_mode(&dir.path().join("key")), "4242 440");
    }
}
