//! Finds the reasons to refuse a change, before it touches the volume.

use fs_tree::Target;
use node_rpc::files::{Failure, display};

use super::entries::{failed, find, is_gone};
use super::usage::Usage;

/// Checks that a path is free or a directory.
pub(super) fn check_dir(root: &Target, path: &[u8]) -> Result<(), Failure> {
    match find(root, path)? {
        Some((_, metadata)) if !metadata.is_dir() => Err(Failure::not_a_directory(path)),
        _ => Ok(()),
    }
}

/// Checks that the file at a path can be replaced, and returns whether there is one.
pub(super) fn check_file(root: &Target, usage: &Usage, path: &[u8]) -> Result<bool, Failure> {
    let Some((_, metadata)) = find(root, path)? else { return Ok(false) };
    let refuse = |reason: &str| Err(format!("{} {reason}", display(path)).into());
    if metadata.is_dir() {
        return refuse("is a directory, which a file does not replace: move it away first");
    }
    if metadata.is_symlink() {
        return Ok(true);
    }
    if !metadata.is_file() {
        return refuse("is a device, FIFO or socket, which is not replaced: move it away first");
    }
    // In both cases the pod would keep the old file, and its further writes would be lost.
    if usage.is_mount_source(path) {
        return refuse("is mounted as a single file with subPath: stop the pod first");
    }
    let file = match root.open_to_read(path) {
        Err(error) if is_gone(&error) => return Ok(false),
        opened => opened.map_err(failed("open", path))?,
    };
    if fs_tree::is_open_elsewhere(&file).map_err(failed("find the users of", path))? {
        return refuse("is open in a process: try again when it is closed, or stop the pod first");
    }
    Ok(true)
}
