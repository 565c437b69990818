//! Builds image layers from mmdebstrap, a package, or a recipe's directory.

use std::fs::{self, File};
use std::io::Cursor;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use super::debian::Essentials;
use super::layout::{append, append_link};
use super::recipe::{Recipe, Root, sorted};

/// The maximum file timestamp, in Unix seconds, which makes builds reproducible.
pub(crate) const EPOCH: u64 = 1_700_000_000;
/// The subdirectory that caches base layers.
pub(super) const ROOTS: &str = "roots";

/// Builds a recipe's base layer as a tar archive, unless it is cached.
pub(crate) fn ensure(recipe: &Recipe, essentials: &Essentials, out: &Path) -> Result<PathBuf> {
    let roots = out.join(ROOTS);
    fs::create_dir_all(&roots)?;
    let archive = cached(recipe, out);
    if archive.exists() {
        return Ok(archive);
    }
    remove_older(&roots, &recipe.name)?;
    let unfinished = roots.join(format!("{}.tar", recipe.name));
    match &recipe.root {
        Root::Debian(debian) => essentials.build_root(debian, &[], &unfinished)?,
        Root::Release { name, debian } => {
            essentials.of_release(name, &recipe.name).build_root(debian, &[], &unfinished)?;
        }
        Root::Maven { artifacts, debian } => {
            eprintln!("downloading {} with Maven", artifacts.join(", "));
            let jars = tempfile::tempdir()?;
            crate::maven::download(artifacts.iter().map(String::as_str), jars.path())?;
            essentials.build_root(debian, &[("JARS", jars.path()), ("RECIPE", &recipe.dir)], &unfinished)?;
        }
        Root::Busybox(package) => busybox(package, &unfinished)?,
        Root::From(base) => bail!("recipe {} has no layer of its own, but that of {base}", recipe.name),
    }
    fs::rename(&unfinished, &archive)?;
    Ok(archive)
}

/// Returns the path at which a recipe's base layer is cached.
pub(super) fn cached(recipe: &Recipe, out: &Path) -> PathBuf {
    out.join(ROOTS).join(format!("{}-{}.tar", recipe.name, &recipe.root_key()[..16]))
}

fn remove_older(roots: &Path, name: &str) -> Result<()> {
    let key = |path: &Path| path.file_stem()?.to_str()?.strip_prefix(name)?.strip_prefix('-').map(str::len);
    for path in sorted(roots)?.iter().filter(|path| key(path) == Some(16)) {
        fs::remove_file(path)?;
    }
    Ok(())
}

/// Packs a recipe's `rootfs/` as the top layer.
pub(crate) fn pack(rootfs: &Path) -> Result<Cursor<Vec<u8>>> {
    let mut tar = tar::Builder::new(Vec::new());
    pack_dir(&mut tar, rootfs, Path::new(""))?;
    Ok(Cursor::new(tar.into_inner()?))
}

fn pack_dir(tar: &mut tar::Builder<Vec<u8>>, dir: &Path, name: &Path) -> Result<()> {
    for path in sorted(dir)? {
        let name = name.join(path.file_name().unwrap_or_default());
        let executable = fs::metadata(&path)?.permissions().mode() & 0o100 != 0;
        append(tar, &path, &name, if executable { 0o755 } else { 0o644 })?;
        if path.is_dir() {
            pack_dir(tar, &path, &name)?;
        }
    }
    Ok(())
}

/// One static program and a link for each of its applets.
fn busybox(package: &str, archive: &Path) -> Result<()> {
    let scratch = tempfile::tempdir_in(archive.with_file_name(""))?;
    // By default apt downloads as the user `_apt`, which cannot access this directory.
    let download = ["download", "-qq", "-o", "APT::Sandbox::User=root", package];
    run(crate::setup::apt("apt-get").args(download).current_dir(scratch.path()))
        .with_context(|| format!("cannot download package {package}: try apt-get update"))?;
    let deb = sorted(scratch.path())?.into_iter().find(|path| path.extension().is_some_and(|e| e == "deb"));
    let deb = deb.with_context(|| format!("apt-get download left no package {package}"))?;
    let unpacked = scratch.path().join("unpacked");
    run(Command::new("dpkg-deb").arg("--extract").arg(&deb).arg(&unpacked))?;
    let program = ["bin/busybox", "usr/bin/busybox"].map(|path| unpacked.join(path));
    let program = program.iter().find(|path| path.exists()).context("the package has no busybox")?;
    let applets = Command::new(program).arg("--list").output()?;
    let applets = String::from_utf8(applets.stdout)?;

    let mut tar = tar::Builder::new(File::create(archive)?);
    let empty = scratch.path().join("empty");
    fs::create_dir(&empty)?;
    for (dir, mode) in
        [("bin", 0o755), ("etc", 0o755), ("root", 0o700), ("tmp", 0o1777), ("usr", 0o755), ("var", 0o755)]
    {
        append(&mut tar, &empty, Path::new(dir), mode)?;
    }
    append(&mut tar, program, Path::new("bin/busybox"), 0o755)?;
    for dir in ["sbin", "usr/bin", "usr/sbin"] {
        append_link(&mut tar, dir, "/bin")?;
    }
    for applet in applets.lines().filter(|applet| *applet != "busybox") {
        append_link(&mut tar, &format!("bin/{applet}"), "busybox")?;
    }
    Ok(tar.into_inner()?.sync_all()?)
}

pub(super) fn run(command: &mut Command) -> Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    // Standard output is for the archives' names.
    command.env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null()).stdout(Stdio::null());
    let status = command.status().with_context(|| format!("cannot start {program}"))?;
    if !status.success() {
        bail!("{program} failed: {status}");
    }
    Ok(())
}
