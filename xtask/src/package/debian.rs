//! The Debian package: a tree as it will be installed, which dpkg-deb packs.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::contents::{File, read, write};
use super::{Compression, Release};
use crate::{root, shell};

/// The maintainer scripts in `packaging/debian`.
const SCRIPTS: [&str; 3] = ["postinst", "postrm", "prerm"];
/// Files in this directory are conffiles: dpkg prompts before it replaces a modified one.
const CONFFILES_DIR: &str = "etc/";

/// Builds the package and returns its path.
pub(super) fn pack(files: &[File], release: &Release, out: &Path) -> Result<PathBuf> {
    let scratch = tempfile::tempdir_in(out).context("cannot create a directory")?;
    let tree = scratch.path().join("tree");
    let text = |name: &str| read(&root().join("packaging/debian").join(name));
    for file in files {
        write(&tree.join(&file.installed), &file.bytes, file.mode)?;
    }
    write(&tree.join("usr/share/doc/stead/copyright"), &text("copyright")?, 0o644)?;
    for script in SCRIPTS {
        write(&tree.join("DEBIAN").join(script), &text(script)?, 0o755)?;
    }
    let settings = files.iter().filter(|file| file.installed.starts_with(CONFFILES_DIR));
    let settings: String = settings.map(|file| format!("/{}\n", file.installed)).collect();
    if !settings.is_empty() {
        write(&tree.join("DEBIAN/conffiles"), settings.as_bytes(), 0o644)?;
    }
    let bytes: usize = files.iter().map(|file| file.bytes.len()).sum();
    let architecture = release.architecture.debian;
    let control = String::from_utf8(text("control")?).context("packaging/debian/control is not text")?;
    let control = control
        .replace("@VERSION@", &release.version)
        .replace("@ARCHITECTURE@", architecture)
        .replace("@KIBIBYTES@", &bytes.div_ceil(1024).to_string());
    write(&tree.join("DEBIAN/control"), control.as_bytes(), 0o644)?;

    let package = out.join(format!("stead_{}_{architecture}.deb", release.version));
    let mut dpkg = Command::new("dpkg-deb");
    // Debian 11 cannot read the compression that newer ones prefer.
    let compression = match release.compression {
        Compression::Best => ["-Zxz", "-z9"],
        Compression::Fast => ["-Zgzip", "-z1"],
        Compression::None => ["-Znone", "-z0"],
    };
    dpkg.arg("--root-owner-group").args(compression).arg("--build").arg(&tree).arg(&package);
    shell::output(dpkg.env("SOURCE_DATE_EPOCH", release.time.to_string()))?;
    Ok(package)
}
