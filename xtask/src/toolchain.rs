//! Installs additional Rust toolchains and their tools, from conda-forge or with rustup.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::architecture::Architecture;
use crate::{conda_forge, shell};

/// A version for which conda-forge has the standard libraries of all targets.
const CONDA_CROSS_VERSION: &str = "1.94.0";

/// Returns the compiler that cargo uses by default.
pub(crate) fn active_rustc() -> PathBuf {
    std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()).into()
}

/// Returns whether [`install`] has a source of toolchains.
pub(crate) fn can_install() -> bool {
    conda_forge::is_available() || shell::on_path("rustup").is_some()
}

/// Installs a Rust version and returns the directory with its `cargo` and `rustc`.
pub(crate) fn install(version: &str) -> Result<PathBuf> {
    if conda_forge::is_available() {
        return from_conda_forge(version, None);
    }
    rustup(&["toolchain", "install", "--profile=minimal", "--no-self-update", version])?;
    let rustc = shell::output(Command::new("rustup").args(["which", "--toolchain", version, "rustc"]))?;
    Ok(Path::new(rustc.trim()).with_file_name(""))
}

/// Returns a compiler for the foreign architecture.
pub(crate) fn cross_rustc() -> Result<PathBuf> {
    rustc_for(&Architecture::FOREIGN.triple())
}

/// Returns a compiler for a target: the active one if its standard library is installed.
pub(crate) fn rustc_for(triple: &str) -> Result<PathBuf> {
    let rustc = active_rustc();
    let libraries = shell::output(Command::new(&rustc).args(["--print=target-libdir", "--target", triple]))?;
    if Path::new(libraries.trim()).is_dir() {
        return Ok(rustc);
    }
    if conda_forge::is_available() {
        eprintln!(
            "the active Rust lacks the target {triple}; using Rust {CONDA_CROSS_VERSION} from conda-forge"
        );
        return Ok(from_conda_forge(CONDA_CROSS_VERSION, Some(triple))?.join("rustc"));
    }
    rustup(&["target", "add", triple]).with_context(|| format!("cannot install Rust's target {triple}"))?;
    Ok(rustc)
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

fn from_conda_forge(version: &str, cross_target: Option<&str>) -> Result<PathBuf> {
    let library = |triple: &str| format!("rust-std-{triple}={version}");
    let mut packages = vec![format!("rust={version}"), library(&Architecture::NATIVE.triple())];
    packages.extend(cross_target.map(library));
    let suffix = cross_target.map(|triple| format!("-{triple}")).unwrap_or_default();
    conda_forge::ensure_standalone(&format!("rust-{version}{suffix}"), &packages)
}
