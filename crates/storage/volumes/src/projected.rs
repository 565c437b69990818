//! configMap, secret, downwardAPI and projected volumes, whose files are updated atomically.
//!
//! The layout is upstream's (pkg/volume/util/atomic_writer.go), which programs that watch such volumes expect. The
//! files are in a timestamped directory, `..data` is a symbolic link to it, and the visible files are symbolic links
//! through `..data`. An update is a new directory and one rename.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Component, Path, PathBuf};

use crate::empty_dir::create_world_writable_dir;
use crate::error::VolumeError;
use crate::fs_group::{FsGroupChangePolicy, apply_fs_group};
use crate::projected_links::{DATA, update_links};
use crate::teardown::tear_down;
use crate::{Medium, mounts};

const DATA_NEW: &str = "..data_tmp";
const PATH_MAX: usize = 4096;

/// A file to write to the volume.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ProjectedFile {
    /// Relative to the volume: `postgresql.conf` or `tls/server.key`.
    pub path: String,
    /// The file's contents.
    pub bytes: Vec<u8>,
    /// 0 to 0o777.
    pub mode: u32,
    /// The owner's UID; 0 is root.
    pub owner: u32,
}

/// Creates the volume's directory, as a tmpfs for data such as Secrets that must not reach a disk. Idempotent.
///
/// # Errors
///
/// Fails if the directory cannot be created or mounted.
pub fn set_up_projected(path: &Path, medium: Medium) -> Result<(), VolumeError> {
    create_world_writable_dir(path)?;
    if medium == Medium::Memory {
        let canonical = path.canonicalize().map_err(VolumeError::io("resolve", path))?;
        mounts::mount_tmpfs(&canonical, None)?;
    }
    Ok(())
}

/// Atomically replaces the volume's contents with these files, readable by `fs_group` if set. Returns whether anything
/// changed.
///
/// # Errors
///
/// Fails if a path is absolute, escapes the volume, begins with `..` or is both a file and a directory, or on an I/O
/// error. The volume then keeps its previous contents.
pub fn write_projected(
    volume: &Path,
    files: &[ProjectedFile],
    fs_group: Option<u32>,
) -> Result<bool, VolumeError> {
    let files = validated(files)?;
    let old_dir = read_link(&volume.join(DATA))?.filter(|target| is_timestamp_dir(target));
    if let Some(old_dir) = &old_dir
        && is_up_to_date(&volume.join(old_dir), &files, fs_group).unwrap_or(false)
    {
        update_links(volume)?;
        return Ok(false);
    }
    let new_dir = new_timestamp_dir(volume)?;
    if let Err(error) = write_payload(volume, &new_dir, &files, fs_group) {
        // Remove the partial directory.
        let _ = tear_down(&new_dir);
        return Err(error);
    }
    update_links(volume)?;
    if let Some(old_dir) = old_dir {
        tear_down(&volume.join(old_dir))?;
    }
    Ok(true)
}

type Files<'a> = BTreeMap<&'a str, &'a ProjectedFile>;

/// Returns the files by path, after checking that the paths are valid and do not conflict.
fn validated(files: &[ProjectedFile]) -> Result<Files<'_>, VolumeError> {
    let mut by_path = Files::new();
    for file in files {
        let invalid = |reason| VolumeError::ProjectedPath { path: file.path.clone(), reason };
        if let Some(reason) = path_error(&file.path) {
            return Err(invalid(reason));
        }
        if by_path.insert(&file.path, file).is_some() {
            return Err(invalid("is specified twice"));
        }
    }
    for path in by_path.keys() {
        let mut parents = path.match_indices('/').map(|(end, _)| &path[..end]);
        if let Some(dir) = parents.find(|dir| by_path.contains_key(dir)) {
            return Err(VolumeError::ProjectedPath {
                path: dir.to_owned(),
                reason: "is both a file and a parent directory of another file",
            });
        }
    }
    Ok(by_path)
}

/// Validates a path like upstream's validatePath. Also rejects empty and `.` components, which upstream normalises
/// away.
fn path_error(path: &str) -> Option<&'static str> {
    if path.is_empty() {
        Some("is empty")
    } else if path.starts_with('/') {
        Some("is absolute")
    } else if path.len() > PATH_MAX {
        Some("is longer than 4096 bytes")
    } else if path.contains('\0') {
        Some("contains a NUL")
    } else if path.split('/').any(|part| part == "..") {
        Some("contains '..'")
    } else if path.starts_with("..") {
        Some("begins with '..'")
    } else if path.split('/').any(|part| part.is_empty() || part == ".") {
        Some("has an empty part or a '.'")
    } else {
        None
    }
}

/// Returns whether the directory contains exactly these files. Callers treat an error as false.
fn is_up_to_date(dir: &Path, files: &Files<'_>, fs_group: Option<u32>) -> io::Result<bool> {
    let mut matched = 0;
    let mut pending = vec![dir.to_owned()];
    while let Some(current) = pending.pop() {
        for entry in fs::read_dir(current)? {
            let path = entry?.path();
            let metadata = fs::symlink_metadata(&path)?;
            if metadata.is_dir() {
                pending.push(path);
                continue;
            }
            let relative = path.strip_prefix(dir).ok().and_then(Path::to_str);
            let Some(file) = relative.and_then(|relative| files.get(relative)) else { return Ok(false) };
            // An fsGroup adds permission bits. Without one, the mode must match exactly.
            let mode = metadata.permissions().mode() & 0o777;
            let same_mode =
                if fs_group.is_some() { mode & file.mode == file.mode } else { mode == file.mode };
            let is_same = same_mode && metadata.uid() == file.owner;
            if !metadata.is_file() || !is_same || fs::read(&path)? != file.bytes {
                return Ok(false);
            }
            matched += 1;
        }
    }
    Ok(matched == files.len())
}

/// Creates a timestamped directory, named as upstream's: `..2006_01_02_15_04_05.<nanoseconds>`.
fn new_timestamp_dir(volume: &Path) -> Result<PathBuf, VolumeError> {
    loop {
        let name = jiff::Timestamp::now().strftime("..%Y_%m_%d_%H_%M_%S.%N").to_string();
        let path = volume.join(name);
        match fs::create_dir(&path) {
            Ok(()) => {
                set_mode(&path, 0o755)?;
                return Ok(path);
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(VolumeError::io("create", &path)(error)),
        }
    }
}

/// Returns whether the target of `..data` is one of our directories, and has not been redirected.
fn is_timestamp_dir(target: &Path) -> bool {
    let mut parts = target.components();
    matches!(parts.next(), Some(Component::Normal(name)) if name.as_encoded_bytes().starts_with(b".."))
        && parts.next().is_none()
}

/// Writes the files into the new directory and points `..data` at it.
fn write_payload(
    volume: &Path,
    new_dir: &Path,
    files: &Files<'_>,
    fs_group: Option<u32>,
) -> Result<(), VolumeError> {
    for (path, file) in files {
        let path = new_dir.join(path);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).map_err(VolumeError::io("create", parent))?;
        }
        fs::write(&path, &file.bytes).map_err(VolumeError::io("write", &path))?;
        set_mode(&path, file.mode & 0o777)?;
        if file.owner != 0 {
            chown(&path, Some(file.owner), None).map_err(VolumeError::io("set the owner of", &path))?;
        }
    }
    if let Some(gid) = fs_group {
        apply_fs_group(new_dir, gid, FsGroupChangePolicy::Always, true)?;
    }
    let name = new_dir.file_name().unwrap_or_default();
    let link = volume.join(DATA_NEW);
    remove_file(&link)?;
    symlink(name, &link).map_err(VolumeError::io("create", &link))?;
    fs::rename(&link, volume.join(DATA)).map_err(VolumeError::io("replace", &volume.join(DATA)))
}

/// Returns the target of a symbolic link, or `None` if there is no link.
fn read_link(path: &Path) -> Result<Option<PathBuf>, VolumeError> {
    match fs::read_link(path) {
        Ok(target) => Ok(Some(target)),
        // Not there, or not a link.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidInput) => {
            Ok(None)
        }
        Err(error) => Err(VolumeError::io("read", path)(error)),
    }
}

fn remove_file(path: &Path) -> Result<(), VolumeError> {
    match fs::remove_file(path) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(VolumeError::io("remove", path)(error)),
    }
}

fn set_mode(path: &Path, mode: u32) -> Result<(), VolumeError> {
    fs::set_permissions(path, Permissions::from_mode(mode)).map_err(VolumeError::io("set the mode of", path))
}
