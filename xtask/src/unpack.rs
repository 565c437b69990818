//! Unpacks tools into directories under `target/`, and repeats an installation that did not finish.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

/// Populates a directory with `install`, unless it already holds the same `package`.
pub(crate) fn install_once(
    dir: &Path,
    package: &str,
    install: impl FnOnce(&Path) -> Result<()>,
) -> Result<()> {
    let stamp = dir.join(".package");
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == package) {
        return Ok(());
    }
    eprintln!("unpacking {package} into {}", dir.display());
    if dir.exists() {
        fs::remove_dir_all(dir).with_context(|| format!("cannot clear {}", dir.display()))?;
    }
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    install(dir).with_context(|| format!("cannot get {package}"))?;
    fs::write(&stamp, package).with_context(|| format!("cannot write {}", stamp.display()))
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn only_a_complete_installation_of_the_same_package_is_kept() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("tool");
        let interrupted = install_once(&dir, "tool=1", |dir| {
            fs::write(dir.join("partial"), "")?;
            bail!("interrupted")
        });
        assert!(interrupted.is_err());

        let install = |package, text| {
            install_once(&dir, package, |dir| Ok(fs::write(dir.join("program"), text)?)).unwrap();
            fs::read_to_string(dir.join("program")).unwrap()
        };
        assert_eq!(install("tool=1", "first"), "first");
        assert!(!dir.join("partial").exists());
        assert_eq!(install("tool=1", "second"), "first");
        assert_eq!(install("tool=2", "third"), "third");
    }
}
