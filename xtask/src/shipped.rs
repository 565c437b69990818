//! Stead as it ships: the compiler knows which of its functions run often, and lays the program out for these
//! (<https://doc.rust-lang.org/rustc/profile-guided-optimization.html>).
//!
//! The profile lies in the repository, by the release of Rust that made it: its format, and the names in it, are that
//! release's. With another one, stead is built without: the same program, but slower, and larger in memory. What has
//! been written since the profile was made is compiled as ever. `cargo xtask profile` makes it anew.

mod fit;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use flate2::read::GzDecoder;
use sha2::{Digest, Sha256};

use crate::{cargo, root, shell};

/// The program has its C library in itself, so that it runs on every Linux, whatever that has. It stays at a fixed
/// address (`crates/stead/build.rs`).
const ALONE: [&str; 2] = ["-Ctarget-feature=+crt-static", "-Crelocation-model=static"];

/// Where stead lies when it has been built.
pub(crate) fn program() -> PathBuf {
    root().join("target/stead")
}

/// What runs the compiler so that functions keep their names when dependencies change.
fn lasting_names() -> PathBuf {
    root().join("xtask/lasting-names.sh")
}

/// The Rust that builds.
pub(crate) struct Compiler {
    /// `1.95.0`
    release: String,
    /// `x86_64-unknown-linux-gnu`
    pub(crate) host: String,
}

impl Compiler {
    pub(crate) fn installed() -> Result<Self> {
        let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
        let output = shell::output(Command::new(rustc).arg("-vV"))?;
        let line = |name: &str| {
            let value = output.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
            value.map(str::to_owned).with_context(|| format!("rustc -vV does not say {name}"))
        };
        Ok(Self { release: line("release:")?, host: line("host:")? })
    }

    /// The profile for this release, whether it is there or not; compressed.
    pub(crate) fn profile(&self) -> PathBuf {
        root().join(format!("profiles/rustc-{}.profdata.gz", self.release))
    }

    /// Builds stead with these flags for all of its crates, and for no build script.
    pub(crate) fn build(&self, flags: &[String]) -> Command {
        let mut command = cargo();
        command.args([
            "build",
            "--profile",
            "shipped",
            "--locked",
            "--package",
            "stead",
            "--target",
            &self.host,
        ]);
        command.env("RUSTC_WRAPPER", lasting_names());
        // A name in the profile does not depend on them.
        command.arg("--config").arg(format!("target.{}.rustflags={flags:?}", self.host));
        command
    }
}

/// Builds stead, with `run` to run cargo.
pub(crate) fn build(run: impl FnOnce(&mut Command) -> Result<()>) -> Result<()> {
    let compiler = Compiler::installed()?;
    let profile = compiler.profile();
    let unpacked = profile.is_file().then(|| unpack(&profile)).transpose();
    let unpacked = unpacked.with_context(|| format!("cannot unpack {}", profile.display()))?;
    let mut flags = if let Some(profile) = &unpacked {
        // What has changed since is no cause for alarm.
        vec![format!("-Cprofile-use={}", profile.display()), "-Cllvm-args=-no-pgo-warn-mismatch".to_owned()]
    } else {
        println!(
            "there is no profile for Rust {}: stead will be slower, and larger in memory (`cargo xtask profile` makes one)",
            compiler.release
        );
        Vec::new()
    };
    flags.extend(ALONE.map(str::to_owned));
    // `stead version` says so.
    run(compiler.build(&flags).env("STEAD_BUILD", "shipped"))?;
    let built = root().join("target").join(&compiler.host).join("shipped/stead");
    if let Some(profile) = &unpacked {
        println!("{}", fit::summary(&fs::read(profile)?, &fs::read(&built)?));
    }
    // It may run: it is replaced, not written to.
    let new = program().with_extension("new");
    fs::copy(&built, &new).with_context(|| format!("cannot copy {}", built.display()))?;
    fs::rename(&new, program()).with_context(|| format!("cannot write {}", program().display()))
}

/// The profile as the compiler reads it. Its name is another one when it has changed, and a file that is there stays as
/// it is: cargo builds everything anew when either is different.
fn unpack(packed: &Path) -> io::Result<PathBuf> {
    let digest = hex::encode(Sha256::digest(fs::read(packed)?));
    let unpacked = root().join(format!("target/stead-{}.profdata", &digest[..8]));
    if !unpacked.exists() {
        let new = unpacked.with_extension("new");
        fs::create_dir_all(root().join("target"))?;
        io::copy(&mut GzDecoder::new(File::open(packed)?), &mut File::create(&new)?)?;
        fs::rename(new, &unpacked)?;
    }
    Ok(unpacked)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The symbols of a crate of one function, which cargo gives this `metadata`.
    fn symbols(version: [&str; 3], metadata: &str) -> Vec<Vec<u8>> {
        let dir = tempfile::tempdir().unwrap();
        let (source, object) = (dir.path().join("lib.rs"), dir.path().join("lib.o"));
        fs::write(&source, "pub fn often() {}").unwrap();
        let mut rustc = Command::new(lasting_names());
        rustc.args(["rustc", "--crate-type=lib", "--emit=obj", "-C", &format!("metadata={metadata}")]);
        rustc.args(["--target", &Compiler::installed().unwrap().host, "-o"]).args([&object, &source]);
        rustc.env("CARGO_MANIFEST_DIR", dir.path()).env("CARGO_PKG_VERSION", version.join("."));
        rustc.env("CARGO_PKG_VERSION_MAJOR", version[0]).env("CARGO_PKG_VERSION_MINOR", version[1]);
        shell::run(&mut rustc).unwrap();
        fit::symbols(&fs::read(object).unwrap()).map(<[u8]>::to_vec).collect()
    }

    #[test]
    fn functions_keep_their_names_unless_the_crate_may_be_there_twice() {
        let first = symbols(["0", "3", "1"], "with these dependencies");
        assert!(!first.is_empty());
        assert_eq!(symbols(["0", "3", "2"], "with others"), first);
        assert_ne!(symbols(["0", "4", "0"], "with these dependencies"), first);
    }
}
