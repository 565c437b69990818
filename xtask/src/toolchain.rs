//! Installs additional targets and tools of the active Rust toolchain.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::{conda_forge, shell};

/// Returns the compiler that cargo uses by default.
pub(crate) fn active_rustc() -> PathBuf {
    std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()).into()
}

/// Installs the active compiler's standard library for a target, unless it is there.
pub(crate) fn ensure_target(triple: &str) -> Result<()> {
    let libraries =
        shell::output(Command::new(active_rustc()).args(["--print=target-libdir", "--target", triple]))?;
    if Path::new(libraries.trim()).is_dir() {
        return Ok(());
    }
    rustup(&["target", "add", triple]).with_context(|| format!("cannot install Rust's target {triple}"))
}

/// Returns an `llvm-profdata` for the active compiler, and installs it if necessary.
pub(crate) fn llvm_profdata() -> Result<PathBuf> {
    let rustc = |flag: &str| shell::output(Command::new(active_rustc()).arg(flag));
    let bundled = Path::new(rustc("--print=target-libdir")?.trim()).with_file_name("bin/llvm-profdata");
    if bundled.is_file() {
        return Ok(bundled);
    }
    if conda_forge::is_available() {
        // The format of raw profiles changes between major versions of LLVM.
        let versions = rustc("-vV")?;
        let major = versions.lines().find_map(|line| line.strip_prefix("LLVM version: ")?.split('.').next());
        let major = major.context("rustc did not print its LLVM version")?;
        let (name, package) = (format!("llvm-{major}"), format!("llvm-tools={major}"));
        return conda_forge::ensure_program(&name, &package, "llvm-profdata");
    }
    rustup(&["component", "add", "llvm-tools"]).context("cannot install Rust's component llvm-tools")?;
    Ok(bundled)
}

fn rustup(args: &[&str]) -> Result<()> {
    eprintln!("rustup {}", args.join(" "));
    shell::output(Command::new("rustup").args(args)).map(drop)
}
