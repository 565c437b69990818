//! Helpers for small files in the data directory.

use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Returns whether a directory entry exists. Unlike [`Path::exists`], it fails if that cannot be determined, and counts
/// a link whose target is missing.
pub fn exists(path: &Path) -> Result<bool> {
    match path.symlink_metadata() {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Returns false only if a directory entry is certainly missing. For callers that go on to read it.
pub fn may_exist(path: &Path) -> bool {
    exists(path).unwrap_or(true)
}

/// Reads a file, and returns `None` only if it is missing.
pub fn read(path: &Path) -> Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Replaces a file atomically and durably. Skips the write if the file is unchanged, so that a full disk does not
/// prevent startup.
pub fn replace(path: &Path, text: &str, mode: u32) -> Result<()> {
    let has_mode = |meta: std::fs::Metadata| meta.permissions().mode() & 0o7777 == mode;
    if std::fs::symlink_metadata(path).is_ok_and(has_mode)
        && std::fs::read(path).is_ok_and(|existing| existing == text.as_bytes())
    {
        return Ok(());
    }
    atomic_file::write(path, text.as_bytes(), mode)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the temporary files that a crash of this or an earlier release can leave next to `path`, followed by `path`.
pub(crate) fn with_leftovers(path: PathBuf) -> [PathBuf; 3] {
    [atomic_file::temporary_path(&path), path.with_extension("next"), path]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_file_stays_private_when_it_is_written_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("kubeconfig");
        for old in with_leftovers(path.clone()) {
            std::fs::write(old, "an older one that others may read").unwrap();
        }
        replace(&path, "secret", 0o600).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "secret");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
