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
use super::{place, rootfs};
use crate::cgroup::at;

/// Of so many layers the names surely fit into the 256 bytes of an option of fsconfig(2). mount(2) takes a page, which
/// is enough for the 127 that images have at most, and needs a place.
const FEW: usize = 50;

/// `layers`, the top one first, as one that is written to in `dir`, the container's folder.
pub(super) fn writable(dir: &Path, layers: &[&Path]) -> io::Result<OwnedFd> {
    let are_few = layers.len() <= FEW;
    let make = || {
        let (lower, upper, work) = (open_all(layers)?, open(&dir.join("upper"))?, open(&dir.join("work"))?);
        let (lower, upper, work) = (&joined(&lower), &named(&upper), &named(&work));
        // No container is started twice, so nothing of this has to outlive the machine. Without `volatile` the end of
        // each container waits until all that anybody has written to that disk is on it.
        let options = [("lowerdir", &**lower), ("upperdir", upper), ("workdir", work), ("volatile", "")];
        let made = among_descriptors(|| {
            if are_few {
                return rootfs::file_system("overlay", &options, MountAttrFlags::empty());
            }
            mount_at(dir, MountFlags::empty(), &options)?;
            rootfs::tree_at(dir, OpenTreeFlags::empty())
        });
        made.map_err(|e| at(dir, &e))
    };
    if are_few { make() } else { in_private_copy(make) }
}

/// What `layers`, the bottom one first, have at `part`, to be read; `place` becomes an empty folder to mount them on
/// meanwhile.
pub(super) fn part(place: &Path, layers: &[PathBuf], part: &Path) -> io::Result<OwnedFd> {
    fs::create_dir_all(place).map_err(|e| at(place, &e))?;
    // There must be two at least.
    let layers: Vec<&Path> = layers.iter().map(PathBuf::as_path).rev().chain([place]).collect();
    in_private_copy(|| {
        let lower = open_all(&layers)?;
        let flags = MountFlags::RDONLY | MountFlags::NOEXEC | MountFlags::NODEV | MountFlags::NOSUID;
        among_descriptors(|| mount_at(place, flags, &[("lowerdir", &joined(&lower))]))
            .map_err(|e| at(place, &e))?;
        let found = place::find(&open(place)?, part, OFlags::PATH);
        let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        let tree = found.and_then(|found| open_tree(&found, "", flags | OpenTreeFlags::AT_EMPTY_PATH));
        tree.map_err(|e| io::Error::other(format!("{} in the image: {e}", part.display())))
    })
}

fn mount_at(place: &Path, flags: MountFlags, options: &[(&str, &str)]) -> io::Result<()> {
    let option = |(name, value): &(&str, &str)| match *value {
        "" => (*name).to_owned(),
        value => format!("{name}={value}"),
    };
    let options = CString::new(options.iter().map(option).collect::<Vec<_>>().join(","))?;
    Ok(mount("overlay", place, "overlay", flags, Some(options.as_c_str()))?)
}

/// Does something where the number of a descriptor is a path to what is open.
fn among_descriptors<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    std::env::set_current_dir("/proc/self/fd")?;
    let done = work();
    std::env::set_current_dir("/")?;
    done
}

fn open(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::fs::open(path, flags, Mode::empty()).map_err(|e| at(path, &e.into()))
}

fn open_all(layers: &[&Path]) -> io::Result<Vec<OwnedFd>> {
    layers.iter().map(|layer| open(layer)).collect()
}

fn named(layer: &OwnedFd) -> String {
    layer.as_raw_fd().to_string()
}

fn joined(layers: &[OwnedFd]) -> String {
    layers.iter().map(named).collect::<Vec<_>>().join(":")
}
