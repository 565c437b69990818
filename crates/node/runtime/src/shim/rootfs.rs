//! Creates a container's root and volumes as detached mounts.
//!
//! They are cloned from the host when the container is created and attached only in its own mount namespace. They
//! disappear with its last process, so no crash can leak a mount.

use std::fs;
use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, OFlags};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountPropagationFlags, OpenTreeFlags, fsconfig_create,
    fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, open_tree,
};

use super::{overlay, safe_path, sys};
use crate::cgroup::path_error;
use crate::{ContainerConfig, Mount, Propagation, mountpoints};

/// The largest `/etc/passwd` that is read, in bytes.
const MAX_PASSWD: u64 = 4 << 20;

/// A volume as a detached mount.
pub(super) struct Volume {
    /// The mount configuration; its source refers to `tree`.
    pub(super) mount: Mount,
    pub(super) tree: OwnedFd,
}

impl Volume {
    fn new(mount: Mount, tree: OwnedFd) -> Self {
        let source = fd_path(&tree);
        Self { mount: Mount { source, ..mount }, tree }
    }
}

/// The volumes of the container in `dir`.
pub(super) fn volumes(dir: &Path, mounts: &[Mount]) -> io::Result<Vec<Volume>> {
    mounts.iter().map(|mount| volume(dir, mount)).collect()
}

/// One volume of the container in `dir`.
pub(super) fn volume(dir: &Path, mount: &Mount) -> io::Result<Volume> {
    let tree = match (mount.layers.as_slice(), mount.propagation) {
        ([], Propagation::Private) => clone_private_tree(&mount.source, OpenTreeFlags::AT_RECURSIVE)?,
        ([], _) => clone_tree(&mount.source, OpenTreeFlags::AT_RECURSIVE)?,
        (layers, _) => overlay::read_only_subtree(&dir.join("image"), layers, &mount.source)?,
    };
    Ok(Volume::new(mount.clone(), tree))
}

/// Returns the container's root: a writable overlay of its image over the shared [`mountpoints`] layer.
pub(super) fn root(dir: &Path, config: &ContainerConfig) -> io::Result<OwnedFd> {
    let lowest = mountpoints::layer_for(dir);
    let layers: Vec<&Path> = config.layers.iter().rev().chain(&lowest).map(PathBuf::as_path).collect();
    overlay::writable(dir, &layers)
}

/// Returns a detached clone of the mount at `path`. If the host mount is shared, mounts propagate in both directions.
pub(super) fn clone_tree(path: &Path, flags: OpenTreeFlags) -> io::Result<OwnedFd> {
    let flags = flags | OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    open_tree(CWD, path, flags).map_err(|e| path_error(path, &e.into()))
}

/// Returns a detached clone of the mount at `path` with private propagation.
pub(super) fn clone_private_tree(path: &Path, flags: OpenTreeFlags) -> io::Result<OwnedFd> {
    let tree = clone_tree(path, flags)?;
    sys::set_mount_attributes(&tree, true, MountAttrFlags::empty(), MountPropagationFlags::PRIVATE)?;
    Ok(tree)
}

/// Creates a detached file system.
pub(super) fn file_system(
    kind: &str,
    options: &[(&str, &str)],
    attributes: MountAttrFlags,
) -> io::Result<OwnedFd> {
    let create = || -> Result<OwnedFd, Errno> {
        let fs_context = fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC)?;
        // The source name shown in mount tables.
        fsconfig_set_string(&fs_context, "source", kind)?;
        for (name, value) in options {
            match *value {
                "" => fsconfig_set_flag(&fs_context, *name)?,
                value => fsconfig_set_string(&fs_context, *name, value)?,
            }
        }
        fsconfig_create(&fs_context)?;
        fsmount(&fs_context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)
    };
    create().map_err(|e| io::Error::new(io::Error::from(e).kind(), format!("mounting {kind}: {e}")))
}

/// Returns the descriptor's path under `/proc/self/fd`.
pub(super) fn fd_path(tree: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", tree.as_raw_fd()).into()
}

/// Returns the home directory of `uid` from the container's /etc/passwd. The file is parsed here because a libc lookup
/// could load libraries from the container.
pub(super) fn home_dir(root: &OwnedFd, uid: u32) -> Option<String> {
    let open = |flags| {
        let file = fs::File::from(safe_path::open_in_root(root, Path::new("etc/passwd"), flags).ok()?);
        let metadata = file.metadata().ok().filter(|m| m.is_file() && m.len() <= MAX_PASSWD)?;
        // Files of procfs report a length of 0, so none of them is read with the shim's privileges.
        Some(file.take(metadata.len()))
    };
    // Opening a device can have side effects, so the type is checked first.
    open(OFlags::PATH)?;
    let mut bytes = Vec::new();
    open(OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY)?.read_to_end(&mut bytes).ok()?;
    parse_home_dir(&String::from_utf8_lossy(&bytes), uid)
}

/// See passwd(5).
fn parse_home_dir(passwd: &str, uid: u32) -> Option<String> {
    passwd.lines().find_map(|line| {
        let fields: Vec<&str> = line.splitn(7, ':').collect();
        let is_match = fields.get(2)?.parse() == Ok(uid);
        fields.get(5).filter(|home| is_match && !home.is_empty()).map(|home| (*home).to_owned())
    })
}

/// Creates the image's `VOLUME` directories and keeps them writable under a read-only root. Each stays in the
/// container's writable layer with the image's contents (containerd copies them).
///
/// Call it before any other mount in `root`. A pod volume at or above one then takes precedence, also through a
/// symbolic link, so that persistent data never lands in the container.
pub(super) fn mount_image_volumes(root: &OwnedFd, config: &ContainerConfig) -> io::Result<()> {
    let is_hidden = |dir: &Path| config.mounts.iter().any(|mount| dir.starts_with(&mount.destination));
    for destination in config.image_volumes.iter().filter(|dir| !is_hidden(dir)) {
        let dir = safe_path::ensure_dir(root, destination).map_err(|e| path_error(destination, &e))?;
        if config.security.read_only_root {
            let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
            let tree = open_tree(&dir, "", flags | OpenTreeFlags::AT_EMPTY_PATH)?;
            safe_path::attach_at(root, &tree, destination)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn home_comes_from_the_images_passwd() {
        let passwd = "root:x:0:0:root:/root:/bin/sh\n# odd\npostgres:x:999:999::/var/lib/postgresql:\n";
        assert_eq!(parse_home_dir(passwd, 999).as_deref(), Some("/var/lib/postgresql"));
        assert_eq!(parse_home_dir(passwd, 0).as_deref(), Some("/root"));
        assert_eq!(parse_home_dir(passwd, 5), None);
    }

    #[test]
    fn a_passwd_that_leads_out_of_the_image_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("etc")).unwrap();
        std::os::unix::fs::symlink("../../../../../../etc/passwd", dir.path().join("etc/passwd")).unwrap();
        assert_eq!(home_dir(&fs::File::open(dir.path()).unwrap().into(), 0), None);
    }

    #[test]
    fn an_oversized_or_special_passwd_is_not_read() {
        use std::io::Write;
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("etc")).unwrap();
        let root = fs::File::open(dir.path()).unwrap().into();
        let path = dir.path().join("etc/passwd");
        let line = b"root:x:0:0::/root:\n";
        let open = || fs::File::options().read(true).write(true).open(&path).unwrap();
        fs::write(&path, line).unwrap();
        assert_eq!(home_dir(&root, 0).as_deref(), Some("/root"));
        open().set_len(MAX_PASSWD + 1).unwrap();
        assert_eq!(home_dir(&root, 0), None);

        fs::remove_file(&path).unwrap();
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let mut fifo = open();
        fifo.write_all(line).unwrap();
        assert_eq!(home_dir(&root, 0), None);
        assert_eq!(rustix::io::ioctl_fionread(&fifo), Ok(line.len() as u64));
    }
}
