//! Builds detached overlay mounts from image layers.
//!
//! Layers are named by descriptor number relative to `/proc/self/fd`, because mount options are limited in length and
//! Linux 6.1 cannot add layers one at a time.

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

/// The number of layers that always fit in a 256-byte fsconfig(2) option. More need mount(2), which takes a page of
/// options (enough for the maximum of 127 layers) but requires a mount point.
const MAX_FSCONFIG_LAYERS: usize = 50;

/// The option without which renaming a directory of the image fails with `EXDEV`. Programs rely on that in a `VOLUME`,
/// which other runtimes copy out of the overlay.
const RENAME_DIRECTORIES: (&str, &str) = ("redirect_dir", "on");

/// Returns a writable overlay of `layers` (top first), with its upper layer in the container directory `dir`.
pub(super) fn writable(dir: &Path, layers: &[&Path]) -> io::Result<OwnedFd> {
    let fits_fsconfig = layers.len() <= MAX_FSCONFIG_LAYERS;
    let create = || {
        let lower = open_all(layers)?;
        let upper = open(&dir.join("upper"))?;
        let work = open(&dir.join("work"))?;
        let lower = &lowerdir_option(&lower);
        let upper = &fd_name(&upper);
        let work = &fd_name(&work);
        // A container is never started twice, so this data need not survive a crash. Without `volatile`, each container
        // exit would sync the whole underlying file system.
        let options = [("lowerdir", &**lower), ("upperdir", upper), ("workdir", work), ("volatile", "")];
        let mount_with = |options: &[(&str, &str)]| {
            if fits_fsconfig {
                return rootfs::file_system("overlay", options, MountAttrFlags::empty());
            }
            mount_at(dir, MountFlags::empty(), options)?;
            rootfs::clone_tree(dir, OpenTreeFlags::empty())
        };
        let tree = in_fd_dir(|| match mount_with(&[&options[..], &[RENAME_DIRECTORIES]].concat()) {
            // The option needs `trusted.*` attributes, which stead cannot set inside an unprivileged container.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => mount_with(&options),
            mounted => mounted,
        });
        tree.map_err(|e| path_error(dir, &e))
    };
    if fits_fsconfig { create() } else { in_private_copy(create) }
}

/// Returns a read-only mount of a path in `layers` (bottom first). The first argument is created as a temporary mount
/// point.
pub(super) fn read_only_subtree(
    mount_point: &Path,
    layers: &[PathBuf],
    sub_path: &Path,
) -> io::Result<OwnedFd> {
    fs::create_dir_all(mount_point).map_err(|e| path_error(mount_point, &e))?;
    // A read-only overlay needs at least two layers.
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

/// Runs `work` in `/proc/self/fd`, where descriptor numbers are valid relative paths.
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
