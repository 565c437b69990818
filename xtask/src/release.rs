//! `cargo xtask release`: checks the sources, then builds and tests everything that a release publishes.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::shell::{self, Runner};
use crate::shipped::Compiler;
use crate::{deny, root, setup, target_dir};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Flags of `release`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Gzipped PGO profile; default: record a new one
    #[arg(long, value_name = "FILE")]
    profile: Option<PathBuf>,
    /// Rehearse with this static binary instead of building; give one for each architecture
    #[arg(long, value_name = "FILE", conflicts_with = "profile")]
    program: Vec<PathBuf>,
    /// Output directory
    #[arg(long, value_name = "DIR", default_value_os_t = target_dir().join("package"))]
    out: PathBuf,
}

/// Runs the steps of a release, the cheapest first. Publishes nothing.
pub(crate) fn run(args: &Args) -> Result<()> {
    setup::require_root("cargo xtask release")?;
    if let Some(profile) = &args.profile {
        ensure!(profile.is_file(), "--profile {} is not a file: correct or omit it", profile.display());
    }
    let changes = shell::output(Command::new("git").args(["status", "--porcelain"]).current_dir(root()))?;
    check_sources(&changes, &fs::read_to_string(root().join("CHANGELOG.md"))?)?;
    let (runner, xtask) = (Runner::new()?, std::env::current_exe()?);
    deny::check(&runner)?;

    let mut package = Command::new(&xtask);
    package.args(["package", "--try=everywhere", "--version", VERSION, "--out"]).arg(&args.out);
    for program in &args.program {
        package.arg("--program").arg(program);
    }
    if args.program.is_empty() {
        Compiler::installed()?.check_pinned()?;
        package.arg("--official");
        if let Some(profile) = &args.profile {
            package.arg("--profile").arg(profile);
        } else {
            runner.run(Command::new(&xtask).arg("pgo"))?;
        }
    }
    runner.run(&mut package)?;
    runner.run(Command::new(&xtask).args(["arm64", "--packages"]).arg(&args.out))?;
    if args.program.is_empty() {
        println!("tag this commit v{VERSION}, and publish the files in {}", args.out.display());
    } else {
        println!("the rehearsal has passed; do not publish its packages");
    }
    Ok(())
}

/// Checks that everything is committed, and that the changelog's first section describes this version.
fn check_sources(git_status: &str, changelog: &str) -> Result<()> {
    ensure!(
        git_status.is_empty(),
        "a release is built from a commit; commit or remove these changes:\n{git_status}"
    );
    let newest = changelog.lines().find_map(|line| line.strip_prefix("## ")).unwrap_or_default();
    ensure!(
        newest == VERSION,
        "the first section of CHANGELOG.md is {newest:?}, but the version in Cargo.toml is {VERSION}: make them equal"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_requires_a_clean_tree_and_a_changelog_section() {
        let section = format!("## {VERSION}\n");
        assert!(check_sources("", &section).is_ok());
        assert!(check_sources(" M Cargo.toml\n", &section).is_err());
        assert!(check_sources("", &format!("## Unreleased\n{section}")).is_err());
    }
}
