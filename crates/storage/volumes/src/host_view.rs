//! Read-only views of the host's paths through which no process of the host can be reached.
//!
//! A read-only mount does not keep a process from connecting to a socket or from writing to a pipe. Both belong to an
//! inode, and an overlay has its own inodes, so the host's are unreachable through it. That includes later ones.

use std::ffi::CString;
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use rustix::mount::{MountFlags, mount};

use crate::empty_dir::create_world_writable_dir;
use crate::error::VolumeError;
use crate::mounts;

/// Returns the path to mount instead of `source`. It is `source` itself, or is set up below `dir`. Idempotent.
///
/// The view of a directory omits the file systems that are mounted below it. It is empty if the kernel cannot put an
/// overlay on that directory, as on `/proc`.
///
/// # Errors
///
/// Fails if `source` does not exist, or `dir` cannot be set up.
pub fn without_sockets(source: &Path, dir: &Path) -> Result<PathBuf, VolumeError> {
    let file_type = fs::metadata(source).map_err(VolumeError::io("stat", source))?.file_type();
    if !file_type.is_dir() && !file_type.is_socket() && !file_type.is_fifo() {
        return Ok(source.to_owned());
    }
    create_world_writable_dir(dir)?;
    let dir = dir.canonicalize().map_err(VolumeError::io("resolve", dir))?;
    let view = dir.join("view");
    if !file_type.is_dir() {
        File::create(&view).map_err(VolumeError::io("create", &view))?;
        return Ok(view);
    }
    if !mounts::is_mounted(&view)? {
        mount_overlay(source, &dir.join("empty"), &view)?;
    }
    Ok(view)
}

fn mount_overlay(source: &Path, empty: &Path, view: &Path) -> Result<(), VolumeError> {
    create_world_writable_dir(view)?;
    create_world_writable_dir(empty)?;
    // An overlay without an upper layer needs two lower ones, and neither may be inside the other.
    mounts::mount_tmpfs(empty, Some(1))?;
    let open = |path: &Path| File::open(path).map_err(VolumeError::io("open", path));
    let layers = [open(source)?, open(empty)?];
    // Unlike the paths, these names need no escaping.
    let [top, bottom] = layers.each_ref().map(|layer| format!("/proc/self/fd/{}", layer.as_raw_fd()));
    let options = CString::new(format!("lowerdir={top}:{bottom}")).expect("no NUL in options");
    let flags = MountFlags::RDONLY | MountFlags::NODEV | MountFlags::NOSUID;
    if let Err(errno) = mount("overlay", view, "overlay", flags, options.as_c_str()) {
        tracing::warn!("cannot mount an overlay on {}, so the pod sees it empty: {errno}", source.display());
    }
    Ok(())
}
