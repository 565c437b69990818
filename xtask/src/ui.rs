//! `cargo xtask ui`: checks the web UI in `ui/`. Its build output is committed, so that building stead needs no
//! Node.js; this command rebuilds and compares it.

mod picture;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::images::sources;
use crate::setup::{self, Requirement};
use crate::{node_js, root, shell};

/// The browser for UI tests, with the fallback fonts.
const CHROMIUM: Requirement = Requirement {
    program: "chromium",
    packages: &["chromium", "fonts-liberation"],
    purpose: "tests run the web UI in a real browser",
};
/// A copy of the lock file from which `node_modules` was installed.
const INSTALLED: &str = "node_modules/.installed-lock.json";

/// The command line of `cargo xtask ui`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Rebuild ui/dist from the sources
    #[arg(long)]
    build: bool,
    /// Regenerate the screenshot docs/ui.webp
    #[arg(long)]
    picture: bool,
    /// Run this stead for the picture instead of building one
    #[arg(long, value_name = "FILE", requires = "picture")]
    program: Option<PathBuf>,
}

/// Checks the sources and the build output, or regenerates one of the outputs.
pub(crate) fn run(args: &Args) -> Result<()> {
    let ui = root().join("ui");
    install_modules()?;
    if args.build {
        return shell::run(npm(&ui)?.args(["run", "build"]));
    }
    if args.picture {
        setup::ensure(browser_package().as_slice())?;
        return picture::generate(args.program.as_deref());
    }
    for script in ["lint", "check", "test"] {
        shell::run(npm(&ui)?.args(["run", script])).with_context(|| format!("npm run {script}, in ui/"))?;
    }
    let rebuilt = ui.join("target/dist");
    shell::run(npm(&ui)?.args(["run", "build", "--", "--out"]).arg(&rebuilt))?;
    compare(&files(&ui.join("dist"))?, &files(&rebuilt)?)
}

/// Returns the browser to install. Ubuntu packages Chromium only as a snap, so its users provide their own.
pub(crate) fn browser_package() -> Option<Requirement> {
    sources::is_debian().is_ok_and(|is_debian| is_debian).then_some(CHROMIUM)
}

/// Returns whether the tests have a browser. A snap does not count, because their simulated hosts have no snapd.
pub(crate) fn has_browser() -> bool {
    browser_package().is_some()
        || shell::on_path(CHROMIUM.program).is_some_and(|path| !path.starts_with("/snap"))
}

fn npm(ui: &Path) -> Result<Command> {
    let mut command = node_js::npm()?;
    command.current_dir(ui);
    Ok(command)
}

/// Installs the modules that the lock file names, unless they are there.
pub(crate) fn install_modules() -> Result<()> {
    let ui = &root().join("ui");
    let lock = fs::read(ui.join("package-lock.json")).context("cannot read ui/package-lock.json")?;
    if fs::read(ui.join(INSTALLED)).is_ok_and(|installed| installed == lock) {
        return Ok(());
    }
    println!("npm ci, in ui/ (the UI's build and test tools)");
    // No module needs to run anything to be installed.
    shell::run(npm(ui)?.args(["ci", "--ignore-scripts", "--no-fund", "--no-audit"]))?;
    fs::write(ui.join(INSTALLED), lock).context("cannot write into ui/node_modules")
}

/// Names and contents of a directory's files.
fn files(dir: &Path) -> Result<BTreeMap<String, Vec<u8>>> {
    let entries = fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))?;
    let file = |entry: std::io::Result<fs::DirEntry>| {
        let entry = entry?;
        Ok((entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path())?))
    };
    entries
        .map(file)
        .collect::<std::io::Result<_>>()
        .with_context(|| format!("cannot read {}", dir.display()))
}

/// Checks that the committed files equal the build output.
fn compare(committed: &BTreeMap<String, Vec<u8>>, built: &BTreeMap<String, Vec<u8>>) -> Result<()> {
    let names = committed.keys().chain(built.keys().filter(|name| !committed.contains_key(*name)));
    let other: Vec<&str> =
        names.filter(|name| committed.get(*name) != built.get(*name)).map(String::as_str).collect();
    if !other.is_empty() {
        bail!(
            "ui/dist is not what the sources build ({}): run `cargo xtask ui --build` and commit it",
            other.join(", ")
        );
    }
    let size: usize = committed.values().map(Vec::len).sum();
    println!("ui/dist is what its sources build: {} files, {} kB", committed.len(), size / 1000);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_files_that_differ_are_named() {
        let files = |list: &[(&str, &str)]| {
            list.iter().map(|(name, text)| ((*name).to_owned(), text.as_bytes().to_vec())).collect()
        };
        let committed = files(&[("a", "1"), ("b", "1"), ("c", "1")]);
        compare(&committed, &committed).unwrap();
        let error =
            compare(&committed, &files(&[("a", "1"), ("b", "2"), ("d", "1")])).unwrap_err().to_string();
        assert!(error.contains("(b, c, d)"), "{error}");
    }
}
