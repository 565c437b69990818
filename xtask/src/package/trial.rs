//! Installs, uses, upgrades and removes the packages in roots of their own (`packaging/trial/`).

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::vm;
use crate::setup::{self, BUSYBOX, IPROUTE2, MMDEBSTRAP};
use crate::{images, root, shell};

/// Debian's releases that the packages are for.
const SUITES: [&str; 3] = ["bullseye", "bookworm", "trixie"];
/// The extra packages that a bootable system needs.
const SYSTEMD: [&str; 3] = ["iproute2", "kmod", "systemd-sysv"];
/// The standard system `PATH`.
const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The packages under test.
pub(super) struct Packages {
    pub(super) debian: PathBuf,
    /// A later version of the Debian package.
    pub(super) upgrade: PathBuf,
    pub(super) archive: PathBuf,
}

/// Tests the Debian package on the host's release.
pub(super) fn on_host_release(packages: &Packages, scratch: &Path) -> Result<()> {
    prepare()?;
    try_debian(packages, &images::layer("redis", &images_dir())?, scratch)
}

/// Tests the Debian package on every release, the archive on a system without libraries, and startup at boot with
/// systemd.
pub(super) fn everywhere(packages: &Packages, scratch: &Path) -> Result<()> {
    prepare()?;
    for suite in SUITES {
        try_debian(packages, &debian(suite, &[])?, scratch)?;
    }
    println!("-- a root without libraries: the archive");
    let system = system(&images::layer("busybox", &images_dir())?, scratch)?;
    let dir = system.path().join("trial/archive");
    fs::create_dir(&dir)?;
    shell::run(Command::new("tar").arg("-xzf").arg(&packages.archive).arg("-C").arg(dir))?;
    run(system.path(), &["archive.sh"])?;
    reboot(packages, scratch)
}

/// Checks that systemd stops the pods at shutdown and starts stead at boot.
pub(super) fn reboot(packages: &Packages, scratch: &Path) -> Result<()> {
    prepare()?;
    println!("-- a machine with systemd that is started twice (three minutes)");
    let system = with_packages(packages, &debian(SUITES[1], &SYSTEMD)?, scratch)?;
    vm::start_twice(system.path(), scratch)
}

fn prepare() -> Result<()> {
    setup::require_root("cargo xtask package --try")?;
    setup::ensure(&[MMDEBSTRAP, BUSYBOX, IPROUTE2])
}

fn try_debian(packages: &Packages, root: &Path, scratch: &Path) -> Result<()> {
    run(with_packages(packages, root, scratch)?.path(), &["debian.sh", "stead.deb", "upgrade.deb"])
}

fn with_packages(packages: &Packages, root: &Path, scratch: &Path) -> Result<tempfile::TempDir> {
    let system = system(root, scratch)?;
    for (package, name) in [(&packages.debian, "stead.deb"), (&packages.upgrade, "upgrade.deb")] {
        fs::copy(package, system.path().join("trial").join(name))?;
    }
    Ok(system)
}

/// Unpacks a root file system, and adds the test scripts in `/trial`.
fn system(layer: &Path, scratch: &Path) -> Result<tempfile::TempDir> {
    let system = tempfile::tempdir_in(scratch).context("cannot create a directory")?;
    shell::run(Command::new("tar").arg("-xf").arg(layer).arg("-C").arg(system.path()))?;
    let trial = system.path().join("trial");
    fs::create_dir(&trial)?;
    for entry in fs::read_dir(root().join("packaging/trial"))? {
        let path = entry?.path();
        fs::copy(&path, trial.join(path.file_name().unwrap_or_default()))?;
    }
    for image in images::ensure(&["busybox"], &images_dir())? {
        fs::copy(image, trial.join("busybox.tar"))?;
    }
    Ok(system)
}

/// Runs a script of `packaging/trial/` in a system.
fn run(system: &Path, script: &[&str]) -> Result<()> {
    let (name, arguments) = script.split_first().context("no script")?;
    let mut command = Command::new("sh");
    command.arg(system.join("trial/machine.sh")).arg(system).arg("/bin/sh").arg(format!("/trial/{name}"));
    command.args(arguments).env_clear().env("PATH", SYSTEM_PATH);
    shell::run(&mut command).with_context(|| format!("packaging/trial/{name} failed"))
}

/// Returns a cached tar archive of a Debian release with its essential packages and `others`.
fn debian(suite: &str, others: &[&str]) -> Result<PathBuf> {
    let roots = root().join("target/package/roots");
    fs::create_dir_all(&roots).with_context(|| format!("cannot create {}", roots.display()))?;
    let archive = roots.join(format!("{}.tar", [&[suite], others].concat().join("-")));
    if archive.exists() {
        return Ok(archive);
    }
    println!("installing Debian's {suite} into {} (a minute)", archive.display());
    let unfinished = roots.join(format!("{suite}.new.tar"));
    let mut command = Command::new("mmdebstrap");
    command.args(["--mode=root", "--quiet", "--variant=essential", "--skip=output/dev"]);
    command.args(others.iter().map(|package| format!("--include={package}"))).arg(suite).arg(&unfinished);
    let scratch = tempfile::tempdir().context("cannot create a directory")?;
    for (name, text) in images::sources_of(suite)? {
        let path = scratch.path().join(name);
        fs::write(&path, text)?;
        command.arg(path);
    }
    // mmdebstrap starts Python for every package, and a user's shim on the `PATH` can be slow.
    shell::run(command.env("PATH", SYSTEM_PATH))?;
    fs::rename(&unfinished, &archive)?;
    Ok(archive)
}

/// Returns the directory that caches images and layers.
fn images_dir() -> PathBuf {
    root().join("target/images")
}
