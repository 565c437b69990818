//! Root file systems and images for any architecture. Packages are only extracted, which needs no emulator.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::layout::Layout;
use super::recipe::{self, Root};
use super::root::{pack, run};
use super::script::with_prelude;
use super::sources::write_sources;
use crate::architecture::Architecture;

/// The first Debian release with a kernel for 16 KiB pages.
const SUITE: &str = "trixie";
/// The PostgreSQL version of that release and of the example.
const POSTGRES_TAG: &str = "17";
/// PostgreSQL, and the essential packages that it and the entrypoint use.
const POSTGRES_PACKAGES: [&str; 8] =
    ["postgresql", "gosu", "base-files", "bash", "coreutils", "dash", "findutils", "libc-bin"];
/// Files that would only slow down the import under emulation.
const UNUSED: &str = "/usr/share/doc /usr/share/i18n /usr/share/locale /usr/share/man /usr/share/perl \
                      /usr/lib/*/gconv /usr/lib/*/perl* /dev/* /var/cache";
/// The installation script of base-files would create this link.
const LINK_RUN: &str = "rm -rf \"$1/var/run\" && ln -s /run \"$1/var/run\"";

/// Extracts Debian packages and their dependencies into the new directory `dir`.
pub(crate) fn root(architecture: Architecture, packages: &[&str], dir: &Path) -> Result<()> {
    eprintln!("extracting {} for {} with mmdebstrap", packages.join(", "), architecture.debian);
    let scratch = tempfile::tempdir_in(dir.with_file_name(""))?;
    let unfinished = scratch.path().join("root");
    let mut command = Command::new("mmdebstrap");
    command.args(["--mode=root", "--quiet", "--variant=extract", "--architectures", architecture.debian]);
    command.args(["--include", &packages.join(","), SUITE]).arg(&unfinished);
    run(command.args(write_sources(SUITE, scratch.path())?))?;
    fs::rename(unfinished, dir).with_context(|| format!("cannot create {}", dir.display()))
}

/// Builds the PostgreSQL example's image in `cache`, unless it exists, and returns its path.
pub(crate) fn postgres(architecture: Architecture, cache: &Path) -> Result<PathBuf> {
    let recipes = recipe::read_all(&crate::root().join("images"))?;
    let recipe = recipes.iter().find(|recipe| recipe.name == "postgres").context("no recipe for postgres")?;
    let (Root::Debian(debian), Some(rootfs)) = (&recipe.root, recipe.rootfs()) else {
        bail!("the recipe for postgres must have Debian packages and a rootfs directory");
    };
    let archive = cache.join(format!("postgres-{}-{}.tar", architecture.debian, &recipe.key[..16]));
    if archive.exists() {
        return Ok(archive);
    }
    let scratch = tempfile::tempdir_in(cache)?;
    let [dir, layer, image] = ["root", "layer.tar", "image.tar"].map(|name| scratch.path().join(name));
    root(architecture, &POSTGRES_PACKAGES, &dir)?;
    let excluded = debian.exclude.iter().map(String::as_str).chain(UNUSED.split(' '));
    let remove: String = excluded.map(|pattern| format!("rm -rf \"$1\"{pattern}\n")).collect();
    for script in [debian.before.as_str(), &debian.after, &remove, LINK_RUN] {
        run(Command::new("bash").args(["-euc", &with_prelude(script), "hook"]).arg(&dir))?;
    }
    run(Command::new("tar").args(["--numeric-owner", "-cf"]).arg(&layer).arg(".").current_dir(&dir))?;

    let mut layout = Layout::create(&image)?;
    layout.architecture = architecture;
    let layers = [layout.layer(File::open(layer)?)?, layout.layer(pack(&rootfs)?)?];
    let config = recipe.config(&recipe.tags[POSTGRES_TAG]);
    layout.image(&recipe.full_name(POSTGRES_TAG), &config, "Debian's PostgreSQL", &layers)?;
    layout.finish()?;
    fs::rename(image, &archive)?;
    Ok(archive)
}
