//! Installs programs from conda-forge with micromamba.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::unpack::install_once;
use crate::{shell, target_dir};

/// When set, xtask behaves as if micromamba were not installed.
pub(crate) const DISABLE: &str = "STEAD_NO_CONDA";

/// Returns the reason why conda-forge cannot be used on this machine, if there is one.
pub(crate) fn unavailable() -> Option<String> {
    if std::env::var_os(DISABLE).is_some() {
        return Some(format!("{DISABLE} is set"));
    }
    shell::on_path("micromamba").is_none().then(|| "micromamba is not installed".to_owned())
}

/// Returns whether micromamba is installed and may be used.
pub(crate) fn is_available() -> bool {
    unavailable().is_none()
}

/// Installs a package into a prefix, unless it is there.
pub(crate) fn install(package: &str, prefix: &Path) -> Result<()> {
    install_with(&[], &[package.to_owned()], prefix)
}

/// Returns the path of a program in `target/tools/NAME`, and installs its package there if it is missing.
pub(crate) fn ensure_program(name: &str, package: &str, program: &str) -> Result<PathBuf> {
    let prefix = target_dir().join("tools").join(name);
    install(package, &prefix)?;
    Ok(prefix.join("bin").join(program))
}

/// Installs packages into `target/tools/NAME`, unless they are there, and returns its `bin` directory. Their
/// dependencies are left out, so they use the host's C compiler and libraries.
pub(crate) fn ensure_standalone(name: &str, packages: &[String]) -> Result<PathBuf> {
    let prefix = target_dir().join("tools").join(name);
    install_with(&["--no-deps"], packages, &prefix)?;
    Ok(prefix.join("bin"))
}

fn install_with(flags: &[&str], packages: &[String], prefix: &Path) -> Result<()> {
    install_once(prefix, &format!("{} from conda-forge", packages.join(", ")), |dir| {
        // micromamba refuses a prefix that exists.
        fs::remove_dir(dir)?;
        shell::run(create(dir).args(flags).args(packages))
    })
}

/// Returns the command that creates a prefix from the packages that the caller appends.
pub(crate) fn create(prefix: &Path) -> Command {
    let mut create = Command::new("micromamba");
    create.args(["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]);
    create.arg("--prefix").arg(prefix);
    create
}
