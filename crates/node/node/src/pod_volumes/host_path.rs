//! The checks of `hostPath` volumes.

use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use plan_core::host_path::PathContent;

use super::SetUpError;
use crate::host::Host;

/// Checks that a hostPath has not lost its data. If `in_use`, the pod has accepted an empty directory before.
pub(super) fn check_data(
    host: &Host,
    pod: &Pod,
    volume: &str,
    path: &Path,
    in_use: bool,
) -> Result<(), String> {
    let found = match std::fs::read_dir(path).map(|mut entries| entries.next().is_none()) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => PathContent::Nothing,
        Ok(true) if !in_use => PathContent::Empty,
        _ => PathContent::Data,
    };
    plan_core::host_path::check_data(&host.informers.world(), pod, volume, &path.to_string_lossy(), found)
}

/// Checks a hostPath against its `type`. Without a type, a missing path is created as a directory, as container
/// runtimes do (containerd's `WithMounts`).
pub(super) fn check(volume: &str, path: &Path, kind: &str) -> Result<(), SetUpError> {
    let path_error = |reason: String| SetUpError::HostPath {
        volume: volume.to_owned(),
        path: path.to_owned(),
        why: reason,
    };
    let create_error = |error: std::io::Error| path_error(format!("cannot be created: {error}"));
    let is_missing = std::fs::metadata(path).is_err();
    match kind {
        "" | "DirectoryOrCreate" if is_missing => std::fs::create_dir_all(path).map_err(create_error)?,
        "FileOrCreate" if is_missing => std::fs::File::create(path).map(drop).map_err(create_error)?,
        _ => {}
    }
    let file_type = std::fs::metadata(path).map_err(|_| path_error("does not exist".to_owned()))?.file_type();
    let (is_expected_type, type_name) = match kind {
        "Directory" | "DirectoryOrCreate" => (file_type.is_dir(), "directory"),
        "File" | "FileOrCreate" => (file_type.is_file(), "file"),
        "Socket" => (file_type.is_socket(), "socket"),
        "CharDevice" => (file_type.is_char_device(), "character device"),
        "BlockDevice" => (file_type.is_block_device(), "block device"),
        _ => (true, ""),
    };
    if is_expected_type { Ok(()) } else { Err(path_error(format!("is not a {type_name}"))) }
}
