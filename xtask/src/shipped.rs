//! The release build: a static binary with link-time and profile-guided optimisation (PGO,
//! <https://doc.rust-lang.org/rustc/profile-guided-optimization.html>).
//!
//! The profile is a release artefact, recorded by `cargo xtask profile`. It identifies functions by symbol, so it is
//! valid for one compiler version and one `Cargo.lock`. Without a profile, stead behaves the same but is slower and
//! uses more memory.

mod match_rate;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use flate2::read::GzDecoder;
use sha2::{Digest, Sha256};

use crate::{cargo, root, shell};

/// Links the C library statically, so that the binary runs on any distribution, and at a fixed address (see
/// `crates/stead/build.rs`).
const STATIC_FLAGS: [&str; 2] = ["-Ctarget-feature=+crt-static", "-Crelocation-model=static"];

/// The Rust version for published releases. Other builds may use any supported version.
const PINNED_RUST_VERSION: &str = include_str!("../../packaging/rust-version").trim_ascii();

/// Returns the path of the built binary.
pub(crate) fn binary_path() -> PathBuf {
    root().join("target/stead")
}

/// The active Rust compiler.
pub(crate) struct Compiler {
    /// The version, such as `1.95.0`.
    version: String,
    /// The host triple, such as `x86_64-unknown-linux-gnu`.
    pub(crate) host: String,
}

impl Compiler {
    /// Queries `rustc` for its version and host.
    pub(crate) fn installed() -> Result<Self> {
        let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
        let output = shell::output(Command::new(rustc).arg("-vV"))?;
        let line = |name: &str| {
            let value = output.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
            value.map(str::to_owned).with_context(|| format!("rustc -vV did not print {name}"))
        };
        Ok(Self { version: line("release:")?, host: line("host:")? })
    }

    /// Returns the path at which `cargo xtask profile` stores this compiler's profile.
    pub(crate) fn profile_path(&self) -> PathBuf {
        root().join(format!("target/pgo/rustc-{}.profdata.gz", self.version))
    }

    /// Returns the recorded profile, if there is one.
    pub(crate) fn recorded_profile(&self) -> Option<PathBuf> {
        Some(self.profile_path()).filter(|path| path.is_file())
    }

    /// Checks the requirements of a published release: the pinned compiler and a profile.
    pub(crate) fn check_publishable(&self, profile: Option<&Path>) -> Result<()> {
        ensure!(
            self.version == PINNED_RUST_VERSION,
            "releases are built with Rust {PINNED_RUST_VERSION}, not {}: use `cargo +{PINNED_RUST_VERSION} xtask`",
            self.version
        );
        ensure!(profile.is_some(), "a release needs a PGO profile: run `cargo xtask profile`");
        Ok(())
    }

    /// Returns the cargo command for a release build. `pgo_flags` do not apply to build scripts.
    ///
    /// Callers must not override the cargo profile: cargo hashes its settings, unlike rustflags, into every symbol.
    pub(crate) fn build_command(&self, pgo_flags: &[String]) -> Command {
        let flags: Vec<&str> = pgo_flags.iter().map(String::as_str).chain(STATIC_FLAGS).collect();
        let mut command = cargo();
        command.args(["build", "--profile=shipped", "--locked", "--package=stead", "--target", &self.host]);
        command.arg("--config").arg(format!("target.{}.rustflags={flags:?}", self.host));
        // `stead version` reports the build type.
        command.env("STEAD_BUILD", "shipped");
        command
    }
}

/// Builds stead at [`binary_path`], with the gzipped `profile` if there is one. `run` runs the cargo command.
pub(crate) fn build(
    compiler: &Compiler,
    profile: Option<&Path>,
    run: impl FnOnce(&mut Command) -> Result<()>,
) -> Result<()> {
    let profile = profile
        .map(|path| decompress(path).with_context(|| format!("cannot decompress {}", path.display())))
        .transpose()?;
    let flags = if let Some(profile) = &profile {
        // The match rate below replaces LLVM's warning for each changed function.
        vec![format!("-Cprofile-use={}", profile.display()), "-Cllvm-args=-no-pgo-warn-mismatch".to_owned()]
    } else {
        println!(
            "no PGO profile for Rust {}: stead will be slower and use more memory (`cargo xtask profile` records one)",
            compiler.version
        );
        Vec::new()
    };
    run(&mut compiler.build_command(&flags))?;
    let built = root().join("target").join(&compiler.host).join("shipped/stead");
    if let Some(profile) = &profile {
        println!("{}", match_rate::summary(&fs::read(profile)?, &fs::read(&built)?));
    }
    // The previous binary may be running, so it cannot be overwritten in place.
    let new = binary_path().with_extension("new");
    fs::copy(&built, &new).with_context(|| format!("cannot copy {}", built.display()))?;
    fs::rename(&new, binary_path()).with_context(|| format!("cannot write {}", binary_path().display()))
}

/// Decompresses a profile and returns its path. The file is named by its digest and written only once, because cargo
/// rebuilds everything when its name or modification time changes.
fn decompress(compressed: &Path) -> io::Result<PathBuf> {
    let digest = hex::encode(Sha256::digest(fs::read(compressed)?));
    let path = root().join(format!("target/stead-{}.profdata", &digest[..8]));
    if !path.exists() {
        let new = path.with_extension("new");
        fs::create_dir_all(root().join("target"))?;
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
        let compiler = |version: &str| Compiler { version: version.to_owned(), host: String::new() };
        let profile = Some(Path::new("stead.profdata.gz"));
        assert!(compiler(PINNED_RUST_VERSION).check_publishable(profile).is_ok());
        assert!(compiler(PINNED_RUST_VERSION).check_publishable(None).is_err());
        assert!(compiler("1.91.0").check_publishable(profile).is_err());
    }
}
