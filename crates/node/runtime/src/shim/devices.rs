//! A container's device nodes: the defaults, the requested ones, and all host devices if it is privileged.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dev, FileType, Gid, Mode, Uid, chownat, makedev, mknodat};

use super::safe_path;
use crate::cgroup::path_error;
use crate::{ContainerConfig, Device};

/// The default devices in `/dev`, as (name, major, minor) (runc's `AllowedDevices`).
const DEFAULT_DEVICES: [(&str, u32, u32); 6] =
    [("null", 1, 3), ("zero", 1, 5), ("full", 1, 7), ("random", 1, 8), ("urandom", 1, 9), ("tty", 5, 0)];

/// A device node to create.
pub(super) struct DeviceNode {
    pub(super) path: PathBuf,
    pub(super) kind: FileType,
    pub(super) device: Dev,
    pub(super) mode: Mode,
    pub(super) owner: Option<(Uid, Gid)>,
}

/// Returns a container's device nodes. With `has_dev_mount`, a volume provides `/dev` and the default devices.
pub(super) fn nodes(config: &ContainerConfig, has_dev_mount: bool) -> io::Result<Vec<DeviceNode>> {
    let requested = |requested: &Device| {
        let meta = fs::metadata(&requested.source).map_err(|e| path_error(&requested.source, &e))?;
        Ok(DeviceNode::from_metadata(&requested.destination, FileType::BlockDevice, &meta))
    };
    let mut nodes = config.devices.iter().map(requested).collect::<io::Result<Vec<_>>>()?;
    if has_dev_mount {
        return Ok(nodes);
    }
    if config.security.privileged {
        nodes.extend(host_devices());
    }
    let existing: BTreeSet<PathBuf> = nodes.iter().map(|node| node.path.clone()).collect();
    nodes.extend(
        DEFAULT_DEVICES
            .into_iter()
            .map(DeviceNode::default_device)
            .filter(|node| !existing.contains(&node.path)),
    );
    Ok(nodes)
}

/// Returns all host devices except the per-container ones (containerd's `WithHostDevices`).
fn host_devices() -> Vec<DeviceNode> {
    let mut nodes = Vec::new();
    let mut dirs = vec![PathBuf::from("/dev")];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let (path, Ok(meta)) = (entry.path(), entry.metadata()) else { continue };
            let is_per_container =
                ["pts", "ptmx", "shm", "mqueue", "fd", "console"].iter().any(|name| path.ends_with(name));
            let kind = meta.file_type();
            if is_per_container || kind.is_symlink() {
                continue;
            }
            if kind.is_dir() {
                dirs.push(path);
                continue;
            }
            match (kind.is_char_device(), kind.is_block_device()) {
                (true, _) => nodes.push(DeviceNode::from_metadata(&path, FileType::CharacterDevice, &meta)),
                (_, true) => nodes.push(DeviceNode::from_metadata(&path, FileType::BlockDevice, &meta)),
                _ => {}
            }
        }
    }
    nodes
}

impl DeviceNode {
    /// Returns a node at `path` with a host device's number, mode and owner.
    fn from_metadata(path: &Path, kind: FileType, meta: &fs::Metadata) -> Self {
        let owner = Some((Uid::from_raw(meta.uid()), Gid::from_raw(meta.gid())));
        let mode = Mode::from_raw_mode(meta.mode() & 0o7777);
        Self { path: path.to_owned(), kind, device: meta.rdev(), mode, owner }
    }

    fn default_device((name, major, minor): (&str, u32, u32)) -> Self {
        let (kind, device) = (FileType::CharacterDevice, makedev(major, minor));
        let mode = Mode::from_raw_mode(0o666);
        Self { path: Path::new("/dev").join(name), kind, device, mode, owner: None }
    }

    /// Creates the node under the container's root. The umask must be 0.
    pub(super) fn create(&self, root: &OwnedFd) -> io::Result<()> {
        let create = || -> io::Result<()> {
            let (Some(dir), Some(name)) = (self.path.parent(), self.path.file_name()) else {
                return Err(io::Error::other("is not a valid device path"));
            };
            let dir = safe_path::ensure_dir(root, dir)?;
            mknodat(&dir, name, self.kind, self.mode, self.device)?;
            match self.owner {
                Some((user, group)) => {
                    Ok(chownat(&dir, name, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW)?)
                }
                None => Ok(()),
            }
        };
        create().map_err(|e| path_error(&self.path, &e))
    }
}
