//! The layers of an image as one file system, which has no place yet.
//!
//! Layers are named by the numbers of descriptors, as `/proc/self/fd` has them: the kernel takes few letters of
//! options, and Linux 6.1 does not take layers one by one.

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::mount::{MountAttrFlags, MountFlags, OpenTreeFlags, mount, open_tree};

use super::mount_namespace::in_private_copy;
use super::{rootfs, safe_path};
use crate::cgroup::path_error;

/// Of so many layers the names surely fit into the 256 bytes of an option of fsconfig(2). mount(2) takes a page, which
/// is enough for the 127 that images have at most, and needs a place.
const MAX_FSCONFIG_LAYERS: usize = 50;

/// `layers`, the top one first, as one that is written to in `dir`, the container's folder.
pub(super) fn writable(dir: &Path, layers: &[&Path]) -> io::Result<OwnedFd> {
    let fits_fsconfig = layers.len() <= MAX_FSCONFIG_LAYERS;
    let create = || {
        let (lower, upper, work) = (open_all(layers)?, open(&dir.join("upper"))?, open(&dir.join("work"))?);
        let (lower, upper, work) = (&lowerdir_option(&lower), &fd_name(&upper), &fd_name(&work));
        // No container is started twice, so nothing of this has to outlive the machine. Without `volatile` the end of
        // each container waits until all that anybody has written to that disk is on it.
        let options = [("lowerdir", &**lower), ("upperdir", upper), ("workdir", work), ("volatile", "")];
        let tree = in_fd_dir(|| {
            if fits_fsconfig {
                return rootfs::file_system("overlay", &options, MountAttrFlags::empty());
            }
            mount_at(dir, MountFlags::empty(), &options)?;
            rootfs::clone_tree(dir, OpenTreeFlags::empty())
        });
        tree.map_err(|e| path_error(dir, &e))
    };
    if fits_fsconfig { create() } else { in_private_copy(create) }
}

/// What `layers`, the bottom one first, have at `sub_path`, to be read; `mount_point` becomes an empty folder to mount
/// them on meanwhile.
pub(super) fn read_only_subtree(
    mount_point: &Path,
    layers: &[PathBuf],
    sub_path: &Path,
) -> io::Result<OwnedFd> {
    fs::create_dir_all(mount_point).map_err(|e| path_error(mount_point, &e))?;
    // There must be two at least.
    let layers: Vec<&Path> = layers.iter().map(PathBuf::as_path).rev().chain([mount_point]).collect();
    in_private_copy(|| {
        let lower = open_all(&layers)?;
        let flags = MountFlags::RDONLY | MountFlags::NOEXEC | MountFlags::NODEV | MountFlags::NOSUID;
        in_fd_dir(|| mount_at(mount_point, flags, &[("lowerdir", &lowerdir_option(&lower))]))
            .map_err(|e| path_error(mount_point, &e))?;
        let opened = safe_path::open_in_root(&open(mount_point)?, sub_path, OFlags::PATH);
        let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        let tree = opened.and_then(|opened| open_tree(&opened, "", flags | OpenTreeFlags::AT_EMPTY_PATH));
        tree.map_err(|e| io::Error::other(format!("{} in the image: {e}", sub_path.display())))
    })
}

fn mount_at(mount_point: &Path, flags: MountFlags, options: &[(&str, &str)]) -> io::Result<()> {
    let option = |(name, value): &(&str, &str)| match *value {
        "" => (*name).to_owned(),
        value => format!("{name}={value}"),
    };
    let options = CString::new(options.iter().map(option).collect::<Vec<_>>().join(","))?;
    Ok(mount("overlay", mount_point, "overlay", flags, Some(options.as_c_str()))?)
}

/// Does something where the number of a descriptor is a path to what is open.
fn in_fd_dir<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    std::env::set_current_dir("/proc/self/fd")?;
    let result = work();
    std::env::set_current_dir("/")?;
    result
}

fn open(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::fs::open(path, flags, Mode::empty()).map_err(|e| path_error(path, &e.into()))
}

fn open_all(layers: &[&Path]) -> io::Result<Vec<OwnedFd>> {
    layers.iter().map(|layer| open(layer)).collect()
}

fn fd_name(layer: &OwnedFd) -> String {
    layer.as_raw_fd().to_string()
}

fn lowerdir_option(layers: &[OwnedFd]) -> String {
    layers.iter().map(fd_name).collect::<Vec<_>>().join(":")
}
