//! Small files beside the state.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Writes a file in place of the old one, durably: whatever comes between, it holds the one text or the other. One that
/// says the same already is left alone: a full disk is no reason not to start.
pub(crate) fn replace(path: &Path, text: &str, mode: u32) -> Result<()> {
    let has_mode = |meta: std::fs::Metadata| meta.permissions().mode() & 0o7777 == mode;
    if std::fs::symlink_metadata(path).is_ok_and(has_mode)
        && std::fs::read(path).is_ok_and(|existing| existing == text.as_bytes())
    {
        return Ok(());
    }
    atomic_file::write(path, text.as_bytes(), mode)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Returns a file after the temporary files that a crash of this release or an earlier one can leave beside it.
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
