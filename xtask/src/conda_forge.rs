//! Installs programs from conda-forge with micromamba.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::shell;

/// Returns whether micromamba is installed and may be used.
pub(crate) fn is_available() -> bool {
    shell::on_path("micromamba").is_some() && std::env::var_os("STEAD_NO_CONDA").is_none()
}

/// Installs a package into a new prefix.
pub(crate) fn install(package: &str, prefix: &Path) -> Result<()> {
    eprintln!("installing {package} from conda-forge into {}", prefix.display());
    let mut create = Command::new("micromamba");
    create.args(["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]);
    shell::run(create.arg("--prefix").arg(prefix).arg(package))
}
