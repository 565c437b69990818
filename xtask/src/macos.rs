//! `cargo xtask macos`: checks that the client compiles for macOS. Linking needs Apple's SDK, so the release workflow
//! builds the binary on a Mac, and this command packs it.

use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::shell::{self, Runner};
use crate::{cargo, conda_forge, package, target_dir, toolchain};

pub(crate) const PACKAGE: &str = "stead-client";
pub(crate) const TRIPLE: &str = "aarch64-apple-darwin";
/// zig includes the C headers of macOS, which the build scripts of ring and zstd need.
const ZIG: &str = "zig=0.13.0";

/// The command line of `cargo xtask macos`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Instead of checking, add this macOS binary to the files of a release
    #[arg(long, value_name = "FILE")]
    pack: Option<PathBuf>,
    /// The directory of the release (default: target/package)
    #[arg(long, value_name = "DIR", requires = "pack")]
    out: Option<PathBuf>,
}

pub(crate) fn run(args: &Args) -> Result<()> {
    let Some(program) = &args.pack else { return check(&Runner::new()?) };
    package::macos::pack(program, &args.out.clone().unwrap_or_else(|| target_dir().join("package")))
}

/// Returns the reason why the check cannot run on this machine, if there is one.
pub(crate) fn skip_reason() -> Option<&'static str> {
    (shell::on_path("zig").is_none() && !conda_forge::is_available())
        .then_some("zig is not installed (install it, or micromamba)")
}

/// Type-checks the client and its dependencies.
pub(crate) fn check(runner: &Runner) -> Result<()> {
    // The crate cc splits these commands at spaces, so zig must be on the PATH.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths(std::env::split_paths(&path).chain([zig_dir()?]))?;
    toolchain::ensure_target(TRIPLE)?;
    let mut cargo = cargo();
    cargo.env("PATH", path);
    cargo.env(format!("CC_{TRIPLE}"), "zig cc -target aarch64-macos").env(format!("AR_{TRIPLE}"), "zig ar");
    // The default flags are for Apple's compiler.
    cargo.env("CRATE_CC_NO_DEFAULTS", "1").env("CFLAGS", "-O0");
    cargo.args(["check", "--quiet", "--locked", "--package", PACKAGE, "--target", TRIPLE, "--target-dir"]);
    runner.run(cargo.arg(target_dir().join("macos"))).context("cannot compile the client for macOS")
}

/// Returns the directory that contains zig, and installs it if necessary.
fn zig_dir() -> Result<PathBuf> {
    if let Some(program) = shell::on_path("zig") {
        return Ok(program.with_file_name(""));
    }
    let program = conda_forge::ensure_program("zig", ZIG, "zig");
    Ok(program.context("cannot install zig: install it, or micromamba")?.with_file_name(""))
}
