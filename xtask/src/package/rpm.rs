//! The RPM package, which rpmbuild packs from `packaging/stead.spec`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::contents::{self, File};
use super::{Compression, Release};
use crate::setup::Requirement;
use crate::{root, shell};

/// For building and testing the package.
pub(crate) const RPMBUILD: Requirement =
    Requirement { program: "rpmbuild", packages: &["rpm"], purpose: "it builds the RPM package" };

/// Builds the package and returns its path.
pub(super) fn pack(files: &[File], release: &Release, out: &Path) -> Result<PathBuf> {
    let out = std::path::absolute(out)?;
    let scratch = tempfile::tempdir_in(&out).context("cannot create a directory")?;
    for file in files {
        contents::write(&scratch.path().join("tree").join(&file.installed), &file.bytes, file.mode)?;
    }
    // RPM allows no hyphen in a version, and marks a pre-release with a tilde.
    let version = release.version.replace('-', "~");
    let payload = match release.compression {
        Compression::Best => "w9.xzdio",
        Compression::Fast => "w1.zstdio",
        Compression::None => "w0.gzdio",
    };
    let machine = release.architecture.machine;
    let mut rpmbuild = Command::new("rpmbuild");
    rpmbuild.args(["-bb", "--target", &format!("{machine}-linux")]).arg(root().join("packaging/stead.spec"));
    let top = scratch.path().to_string_lossy();
    for (name, value) in
        [("_topdir", &*top), ("_dbpath", &top), ("stead_version", &version), ("_binary_payload", payload)]
    {
        rpmbuild.args(["--define", &format!("{name} {value}")]);
    }
    shell::output(rpmbuild.env("SOURCE_DATE_EPOCH", release.time.to_string()))?;
    let name = format!("stead-{version}-1.{machine}.rpm");
    fs::rename(scratch.path().join("RPMS").join(machine).join(&name), out.join(&name))
        .with_context(|| format!("rpmbuild did not write {name}"))?;
    Ok(out.join(name))
}
