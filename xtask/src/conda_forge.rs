//! Installs programs from conda-forge with micromamba.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::shell;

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

/// Installs a package into a new prefix.
pub(crate) fn install(package: &str, prefix: &Path) -> Result<()> {
    eprintln!("installing {package} from conda-forge into {}", prefix.display());
    let mut create = Command::new("micromamba");
    create.args(["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]);
    shell::run(create.arg("--prefix").arg(prefix).arg(package))
}
