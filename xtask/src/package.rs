//! `cargo xtask package`: builds a Debian package, and a tarball for other distributions.
//!
//! `contents.rs` lists the files of both. Static text files are in `packaging/`.

mod archive;
mod contents;
mod debian;
mod trial;
mod vm;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};

use crate::{root, setup, shell, shipped};

/// Flags of `package`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Package this binary, with fast compression; default: build the release binary
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Gzipped PGO profile; default: the one that `cargo xtask profile` recorded, if any
    #[arg(long, value_name = "FILE", conflicts_with = "program")]
    profile: Option<PathBuf>,
    /// Require the pinned Rust version and a PGO profile, as for a published release
    #[arg(long, conflicts_with = "program")]
    official: bool,
    /// Package version; default: the workspace version plus the time of the last commit
    #[arg(long, value_name = "VERSION")]
    version: Option<String>,
    /// Output directory
    #[arg(long, value_name = "DIR", default_value_os_t = root().join("target/package"))]
    out: PathBuf,
    /// Then install, use, upgrade and remove the packages, each in a root of its own
    #[arg(long = "try", value_name = "WHERE", num_args = 0..=1, default_missing_value = "everywhere")]
    trial: Option<TrialScope>,
}

/// The systems on which the packages are tested.
#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum TrialScope {
    /// On Debian 11, 12 and 13, and in a root without libraries
    Everywhere,
    /// On this machine's release
    Here,
    /// Only in a virtual machine with systemd, across a reboot
    Reboot,
}

/// The metadata of the packages.
struct Release {
    version: String,
    /// The time of the last commit, in Unix seconds. It caps file timestamps, so that packages are reproducible.
    time: u64,
    /// Whether to use slower, stronger compression.
    use_best_compression: bool,
}

/// Builds both packages and prints their paths.
pub(crate) fn run(args: &Args) -> Result<()> {
    setup::ensure_to_build(&[])?;
    let (program, profile) = match &args.program {
        Some(program) => (program.clone(), None),
        None => (shipped::binary_path(), build(args)?),
    };
    let release = Release::from_args(args)?;
    fs::create_dir_all(&args.out).with_context(|| format!("cannot create {}", args.out.display()))?;
    let scratch = tempfile::tempdir_in(&args.out).context("cannot create a directory")?;
    let program = stripped(&program, scratch.path())?;
    let files = contents::files(&program)?;
    let package = debian::pack(&files, &release, scratch.path(), &args.out)?;
    println!("{}", package.display());
    let archive = archive::pack(&files, &release, &args.out)?;
    println!("{}", archive.display());
    remove_older(&args.out, &[&package, &archive])?;
    if let Some(profile) = profile {
        let copy = args.out.join(format!("stead-{}.profdata.gz", release.version));
        // `fs::copy` would truncate the profile if `--profile` names this same file.
        fs::read(&profile)
            .and_then(|bytes| fs::write(&copy, bytes))
            .with_context(|| format!("cannot copy {} to {}", profile.display(), copy.display()))?;
        println!("{}", copy.display());
    }
    let Some(scope) = args.trial else { return Ok(()) };
    let next =
        Release { version: format!("{}+next", release.version), use_best_compression: false, ..release };
    let upgrade = debian::pack(&files, &next, scratch.path(), scratch.path())?;
    let packages = trial::Packages { debian: package, upgrade, archive };
    match scope {
        TrialScope::Everywhere => trial::everywhere(&packages, scratch.path()),
        TrialScope::Reboot => trial::reboot(&packages, scratch.path()),
        TrialScope::Here => trial::on_host_release(&packages, scratch.path()),
    }
}

/// Builds the release binary and returns the PGO profile that it used.
fn build(args: &Args) -> Result<Option<PathBuf>> {
    let compiler = shipped::Compiler::installed()?;
    let profile = args.profile.clone().or_else(|| compiler.recorded_profile());
    if args.official {
        compiler.check_publishable(profile.as_deref())?;
    }
    println!("building the release binary (about 20 minutes on two cores, the first time)");
    shipped::build(&compiler, profile.as_deref(), shell::run)?;
    Ok(profile)
}

/// Removes the packages of other versions, so that `stead_*.deb` names one file.
fn remove_older(out: &Path, built: &[&PathBuf]) -> Result<()> {
    for entry in fs::read_dir(out).with_context(|| format!("cannot read {}", out.display()))? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_package = name.starts_with("stead") && (name.ends_with(".deb") || name.ends_with(".tar.gz"));
        if is_package && !built.contains(&&path) {
            fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
        }
    }
    Ok(())
}

impl Release {
    fn from_args(args: &Args) -> Result<Self> {
        let git = |format: &str| {
            let mut git = Command::new("git");
            git.args(["log", "-1", "--date=format-local:%Y%m%d.%H%M%S"]).arg(format!("--format={format}"));
            shell::output(git.env("TZ", "UTC").current_dir(root()))
        };
        let sources = env!("CARGO_PKG_VERSION");
        // The source tree may have no Git history.
        let time = git("%ct").ok().and_then(|time| time.trim().parse().ok());
        let version = match (&args.version, git("%cd")) {
            (Some(version), _) => version.clone(),
            (None, Ok(date)) => format!("{sources}+{}", date.trim()),
            (None, Err(_)) => sources.to_owned(),
        };
        Ok(Self { version, time: time.unwrap_or_else(now), use_best_compression: args.program.is_none() })
    }
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Returns a copy of the binary without symbols, which are a third of its size.
fn stripped(program: &Path, scratch: &Path) -> Result<PathBuf> {
    let copy = scratch.join("stead");
    shell::run(Command::new("strip").arg("-o").arg(&copy).arg(program))
        .with_context(|| format!("cannot pack {}", program.display()))?;
    Ok(copy)
}
