//! The visible entries of a projected volume: links through `..data`, and the mount points of nested volumes.
//!
//! Containers mount the volume read-only, so the runtime cannot create a mount point in it (upstream's
//! `MakeNestedMountpoints`). A mount point must be outside `..data`, whose removal in an update would detach the mount.
//! A directory that has both projected files and a mount point is therefore real, with a link for each file.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::error::VolumeError;

/// The link to the directory with the current files.
pub(crate) const DATA: &str = "..data";
/// The directory that is about to replace a link.
const DIR_NEW: &str = "..dir_tmp";

/// The kind of a mount point, which must be that of the mount's source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountPointKind {
    /// For a directory.
    Directory,
    /// For any other source.
    File,
}

/// Creates a mount point at a relative path in a projected volume. Updates of the volume keep it. Idempotent.
///
/// Does nothing where a projected file is in the way, or if a name begins with `..`: the runtime then mounts over that
/// file, or reports the conflict.
///
/// # Errors
///
/// Fails on an I/O error.
pub fn create_projected_mount_point(
    volume: &Path,
    path: &Path,
    kind: MountPointKind,
) -> Result<(), VolumeError> {
    if !path.components().all(|part| matches!(part, Component::Normal(_))) || is_internal(path) {
        return Ok(());
    }
    let create = || -> io::Result<()> {
        let mut relative = PathBuf::new();
        for name in path {
            relative.push(name);
            let entry = volume.join(&relative);
            let is_file = relative == path && kind == MountPointKind::File;
            match file_type(&entry)? {
                None if is_file => {
                    File::create_new(&entry)?.set_permissions(Permissions::from_mode(0o644))?;
                }
                None => create_dir(&entry)?,
                Some(existing) if existing.is_dir() => {}
                Some(_) if entry.is_dir() => replace_link_with_dir(volume, &relative)?,
                Some(_) => break,
            }
        }
        Ok(())
    };
    create().map_err(VolumeError::io("create the mount point", &volume.join(path)))
}

/// Returns the location of a `subPath`, relative to the volume. The links in a real directory would dangle in a mount
/// of only that directory, so projected files are reached through `..data`.
pub fn projected_sub_path(volume: &Path, sub_path: &str) -> String {
    let in_data = format!("{DATA}/{sub_path}");
    let is_root = Path::new(sub_path).components().all(|part| part == Component::CurDir);
    if !is_root && volume.join(&in_data).exists() { in_data } else { sub_path.to_owned() }
}

/// Creates the missing links to the current files, and removes those to files that no longer exist.
pub(crate) fn update_links(volume: &Path) -> Result<(), VolumeError> {
    let mut pending = vec![PathBuf::new()];
    while let Some(relative) = pending.pop() {
        let dir = volume.join(&relative);
        let mut update = || -> io::Result<()> {
            create_links(volume, &relative, &dir)?;
            for entry in fs::read_dir(&dir)? {
                let entry = entry?;
                let child = relative.join(entry.file_name());
                if is_internal(&child) {
                    continue;
                }
                if entry.file_type()?.is_dir() {
                    pending.push(child);
                } else if is_stale_link(volume, &child) {
                    fs::remove_file(entry.path())?;
                }
            }
            Ok(())
        };
        update().map_err(VolumeError::io("update the links in", &dir))?;
    }
    Ok(())
}

/// Creates links in `dir` to the entries of the projected directory `relative`. A mount point keeps its name.
fn create_links(volume: &Path, relative: &Path, dir: &Path) -> io::Result<()> {
    let projected = volume.join(DATA).join(relative);
    if !projected.is_dir() {
        return Ok(());
    }
    for entry in fs::read_dir(projected)? {
        let name = entry?.file_name();
        if file_type(&dir.join(&name))?.is_none() {
            symlink(link_target(&relative.join(&name)), dir.join(&name))?;
        }
    }
    Ok(())
}

/// Replaces the link to a projected directory in one step, because another container may be reading through it.
fn replace_link_with_dir(volume: &Path, relative: &Path) -> io::Result<()> {
    let new = volume.join(DIR_NEW);
    if file_type(&new)?.is_some() {
        fs::remove_dir_all(&new)?;
    }
    create_dir(&new)?;
    create_links(volume, relative, &new)?;
    renameat_with(CWD, &new, CWD, volume.join(relative), RenameFlags::EXCHANGE)?;
    fs::remove_file(new)
}

fn link_target(relative: &Path) -> PathBuf {
    let to_root: PathBuf = relative.iter().skip(1).map(|_| "..").collect();
    to_root.join(DATA).join(relative)
}

fn is_stale_link(volume: &Path, relative: &Path) -> bool {
    let link = volume.join(relative);
    fs::read_link(&link).is_ok_and(|target| target == link_target(relative)) && !link.exists()
}

/// Returns whether a relative path begins with one of the volume's own entries, such as `..data`.
fn is_internal(relative: &Path) -> bool {
    relative.as_os_str().as_encoded_bytes().starts_with(b"..")
}

fn file_type(path: &Path) -> io::Result<Option<fs::FileType>> {
    match fs::symlink_metadata(path) {
        Ok(metadata) => Ok(Some(metadata.file_type())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Creates a directory that every user can enter, regardless of the umask.
fn create_dir(path: &Path) -> io::Result<()> {
    fs::create_dir(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o755))
}
