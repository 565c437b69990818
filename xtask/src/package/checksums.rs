//! `SHA256SUMS`, which is also the index from which `install.sh` chooses a package.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

/// Writes the checksums of `files`, which are in `dir`, in the format of sha256sum(1). Returns the list's path.
pub(super) fn write(dir: &Path, files: &[PathBuf]) -> Result<PathBuf> {
    let line = |file: &PathBuf| {
        let bytes = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
        let name = file.file_name().unwrap_or_default();
        Ok(format!("{}  {}\n", hex::encode(Sha256::digest(bytes)), name.display()))
    };
    let path = dir.join("SHA256SUMS");
    fs::write(&path, files.iter().map(line).collect::<Result<String>>()?)
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}
