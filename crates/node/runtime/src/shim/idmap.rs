//! Idmapped mounts, through which a pod with a user namespace sees and writes the owners that files have on disk.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::mount::OpenTreeFlags;

use super::mount_namespace::in_private_copy;
use super::rootfs::{self, Volume};
use super::user_namespace::{UserNamespace, unenforceable};
use super::{safe_path, sys};
use crate::{ContainerConfig, Mount, mountpoints};

/// Like [`rootfs::root`], for a pod with a user namespace.
pub(super) fn root(dir: &Path, config: &ContainerConfig, users: &UserNamespace) -> io::Result<OwnedFd> {
    // The writable layer is discarded with the container, so it stores the host's IDs, as with containerd.
    let owner = Some(users.range.first);
    std::os::unix::fs::chown(dir.join("upper"), owner, owner)?;
    let lowest = mountpoints::layer_for(dir);
    with_mapped_layers(config.layers.iter().chain(&lowest), users, || rootfs::root(dir, config))
}

/// Like [`rootfs::volumes`], for a pod with a user namespace.
pub(super) fn volumes(dir: &Path, mounts: &[Mount], users: &UserNamespace) -> io::Result<Vec<Volume>> {
    let volume = |mount: &Mount| {
        if !mount.layers.is_empty() {
            return with_mapped_layers(mount.layers.iter(), users, || rootfs::volume(dir, mount));
        }
        let volume = rootfs::volume(dir, mount)?;
        map(&volume.tree, users, &format!("the volume at {}", mount.destination.display()))?;
        Ok(volume)
    };
    mounts.iter().map(volume).collect()
}

/// Creates an overlay in a mount namespace in which each layer's path is an idmapped mount. An overlay itself cannot be
/// idmapped, and before Linux 6.15 its layers cannot be detached mounts.
fn with_mapped_layers<'a, T>(
    layers: impl Iterator<Item = &'a PathBuf>,
    users: &UserNamespace,
    create_overlay: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    in_private_copy(|| {
        for layer in layers.collect::<std::collections::BTreeSet<_>>() {
            let tree = rootfs::clone_tree(layer, OpenTreeFlags::empty())?;
            map(&tree, users, "the data directory")?;
            safe_path::attach(&std::fs::File::open(layer)?.into(), &tree)?;
        }
        create_overlay().map_err(|e| match e.kind() {
            io::ErrorKind::InvalidInput => {
                unenforceable(&format!("overlayfs refuses idmapped layers: {e}"), "use Linux 6.3 or newer")
            }
            _ => e,
        })
    })
}

/// Idmaps a detached mount and its submounts. `subject` names it in errors.
fn map(tree: &OwnedFd, users: &UserNamespace, subject: &str) -> io::Result<()> {
    let Err(error) = sys::idmap(tree, users.as_fd()) else { return Ok(()) };
    if ![libc::EINVAL, libc::EPERM].contains(&error.raw_os_error().unwrap_or(0)) {
        return Err(error);
    }
    let use_another = "use ext4, XFS or Btrfs for it";
    let (file_system, fix) = match rustix::fs::fstatfs(tree)?.f_type {
        TMPFS => ("tmpfs", "use Linux 6.3 or newer"),
        HUGETLBFS => ("hugetlbfs", "use Linux 6.9 or newer"),
        rustix::fs::NFS_SUPER_MAGIC => ("NFS", use_another),
        _ => ("file system", use_another),
    };
    let cause =
        format!("the {file_system} of {subject}, or a mount below it, does not support idmapped mounts");
    Err(unenforceable(&cause, fix))
}

/// File system types of linux/magic.h.
const TMPFS: rustix::fs::FsWord = 0x0102_1994;
const HUGETLBFS: rustix::fs::FsWord = 0x9584_58f6;
