//! The release build: a static binary with link-time and profile-guided optimisation (PGO,
//! <https://doc.rust-lang.org/rustc/profile-guided-optimization.html>).
//!
//! The profile is a release artefact, recorded by `cargo xtask pgo`. It identifies functions by symbol, so it is
//! valid for one compiler version, one target and one `Cargo.lock`. Without a profile, stead behaves the same but is
//! slower and uses more memory.

mod match_rate;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use flate2::read::GzDecoder;
use sha2::{Digest, Sha256};

use crate::architecture::Architecture;
use crate::{cargo, shell, target_dir, toolchain};

/// Links the C library statically, so that the binary runs on any distribution, and at a fixed address (see
/// `crates/stead/build.rs`).
const STATIC_FLAGS: [&str; 2] = ["-Ctarget-feature=+crt-static", "-Crelocation-model=static"];

/// The Rust version for published releases. Other builds may use any supported version.
const PINNED_RUST_VERSION: &str = include_str!("../../packaging/rust-version").trim_ascii();

/// A Rust compiler and its target.
pub(crate) struct Compiler {
    /// The version, such as `1.100.1`.
    version: String,
    pub(crate) target: Architecture,
}

impl Compiler {
    /// Returns the active compiler, for the host's architecture.
    pub(crate) fn installed() -> Result<Self> {
        Self::new(Architecture::NATIVE)
    }

    /// Installs and returns a compiler for the other architecture.
    pub(crate) fn cross() -> Result<Self> {
        Architecture::FOREIGN.ensure_c_toolchain()?;
        toolchain::ensure_target(&Architecture::FOREIGN.triple())?;
        Self::new(Architecture::FOREIGN)
    }

    fn new(target: Architecture) -> Result<Self> {
        let output = shell::output(Command::new(toolchain::active_rustc()).arg("--version"))?;
        let version = output.split(' ').nth(1).context("rustc did not print its version")?;
        Ok(Self { version: version.to_owned(), target })
    }

    /// Returns the path at which `cargo xtask pgo` stores this compiler's profile.
    pub(crate) fn profile_path(&self) -> PathBuf {
        target_dir().join(format!("pgo/rustc-{}.profdata.gz", self.version))
    }

    /// Returns the recorded profile, if there is one.
    pub(crate) fn recorded_profile(&self) -> Option<PathBuf> {
        Some(self.profile_path()).filter(|path| path.is_file())
    }

    /// Checks the requirements of a published release: the pinned compiler and a profile.
    pub(crate) fn check_publishable(&self, profile: Option<&Path>) -> Result<()> {
        ensure!(profile.is_some(), "a release needs a PGO profile: run `cargo xtask pgo`");
        self.check_pinned()
    }

    /// Checks that this is the compiler version of published releases.
    pub(crate) fn check_pinned(&self) -> Result<()> {
        ensure!(
            self.version == PINNED_RUST_VERSION,
            "releases are built with Rust {PINNED_RUST_VERSION}, not {}: use `cargo +{PINNED_RUST_VERSION} xtask`",
            self.version
        );
        Ok(())
    }

    /// Returns the cargo command for a release build. `pgo_flags` do not apply to build scripts.
    ///
    /// Callers must not override the cargo profile: cargo hashes its settings, unlike rustflags, into every symbol.
    pub(crate) fn build_command(&self, pgo_flags: &[String]) -> Command {
        let mut command = self.static_build("stead", "shipped", pgo_flags);
        // `stead version` reports the build type.
        command.env("STEAD_BUILD", "shipped");
        command
    }

    /// Builds the copier that the other architecture's stead embeds (`crates/storage/cluster-move/build.rs`), and
    /// returns its path.
    pub(crate) fn build_copier(&self) -> Result<PathBuf> {
        shell::run(&mut self.static_build("move-agent", "copier", &[]))?;
        Ok(self.output_dir().join("copier/move-agent"))
    }

    fn static_build(&self, package: &str, profile: &str, flags: &[String]) -> Command {
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain(STATIC_FLAGS).collect();
        let (mut command, triple) = (cargo(), self.target.triple());
        command.args(["build", "--locked", "--profile", profile, "--package", package, "--target", &triple]);
        command.arg("--config").arg(format!("target.{triple}.rustflags={flags:?}"));
        if self.target != Architecture::NATIVE {
            command.arg("--config").arg(format!("target.{triple}.linker={:?}", self.target.cross_compiler));
        }
        command
    }

    fn output_dir(&self) -> PathBuf {
        target_dir().join(self.target.triple())
    }
}

/// Builds stead, with the gzipped `profile` if there is one, and returns its path: `target/stead` for the host's
/// architecture. `run` runs the cargo command.
pub(crate) fn build(
    compiler: &Compiler,
    profile: Option<&Path>,
    run: impl FnOnce(&mut Command) -> Result<()>,
) -> Result<PathBuf> {
    let is_native = compiler.target == Architecture::NATIVE;
    let profile = profile
        .map(|path| decompress(path).with_context(|| format!("cannot decompress {}", path.display())))
        .transpose()?;
    let flags = if let Some(profile) = &profile {
        // The match rate below replaces LLVM's warning for each changed function.
        vec![format!("-Cprofile-use={}", profile.display()), "-Cllvm-args=-no-pgo-warn-mismatch".to_owned()]
    } else if !is_native {
        Vec::new()
    } else {
        println!(
            "no PGO profile for Rust {}: stead will be slower and use more memory (`cargo xtask pgo` records one)",
            compiler.version
        );
        Vec::new()
    };
    run(&mut compiler.build_command(&flags))?;
    let built = compiler.output_dir().join("shipped/stead");
    if let Some(profile) = &profile {
        println!("{}", match_rate::summary(&fs::read(profile)?, &fs::read(&built)?));
    }
    if !is_native {
        return Ok(built);
    }
    // The previous binary may be running, so it cannot be overwritten in place.
    let [new, path] = ["stead.new", "stead"].map(|path| target_dir().join(path));
    fs::copy(&built, &new).with_context(|| format!("cannot copy {}", built.display()))?;
    fs::rename(&new, &path).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}

/// Decompresses a profile and returns its path. The file is named by its digest and written only once, because cargo
/// rebuilds everything when its name or modification time changes.
fn decompress(compressed: &Path) -> io::Result<PathBuf> {
    let digest = hex::encode(Sha256::digest(fs::read(compressed)?));
    let path = target_dir().join(format!("stead-{}.profdata", &digest[..8]));
    if !path.exists() {
        let new = path.with_extension("new");
        fs::create_dir_all(target_dir())?;
        io::copy(&mut GzDecoder::new(File::open(compressed)?), &mut File::create(&new)?)?;
        fs::rename(new, &path)?;
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_release_requires_the_pinned_compiler_and_a_profile() {
        let compiler = |version: &str| Compiler { version: version.to_owned(), target: Architecture::NATIVE };
        let profile = Some(Path::new("stead.profdata.gz"));
        assert!(compiler(PINNED_RUST_VERSION).check_publishable(profile).is_ok());
        assert!(compiler(PINNED_RUST_VERSION).check_publishable(None).is_err());
        assert!(compiler("1.100.0").check_publishable(profile).is_err());
    }
}
