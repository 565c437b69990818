//! `cargo xtask bpf`: checks that the committed BPF object matches its source.

use std::fs;
use std::process::Command;

use anyhow::{Result, bail, ensure};

use crate::setup::{self, Requirement};
use crate::{root, shell};

/// The name of the check in a summary, and in the list of allowed skips.
pub(crate) const STEP: &str = "BPF object";
const DIR: &str = "crates/storage/write-tracking/bpf";
/// The object depends on the compiler's version. This is Debian 12's.
const CLANG: Requirement =
    Requirement { program: "clang-14", packages: &["clang-14"], purpose: "it compiles BPF programs" };
const STRIP: Requirement =
    Requirement { program: "llvm-strip-14", packages: &["llvm-14"], purpose: "it strips BPF programs" };
/// `-g` also emits the BTF that the loader needs.
const FLAGS: &str =
    "-target bpfel -mcpu=v3 -O2 -g -Wall -Werror -fdebug-compilation-dir=. -fno-ident -c tracking.c -o";

/// Returns the reason why the check cannot run on this machine, if there is one.
pub(crate) fn skip_reason() -> Option<&'static str> {
    let is_available = shell::on_path(CLANG.program).is_some()
        || shell::output(setup::apt("apt-cache").args(["show", CLANG.program]))
            .is_ok_and(|text| text.contains("Version:"));
    (!is_available).then_some("this distribution has no clang-14")
}

/// Compiles the source, and replaces the object or compares the result with it.
pub(crate) fn run(write: bool) -> Result<()> {
    // Without package lists, every compiler appears to be unavailable.
    setup::ensure(&[])?;
    if let Some(reason) = skip_reason() {
        bail!("{reason}, and other compilers build a different object: run this on Debian 12");
    }
    setup::ensure(&[CLANG, STRIP])?;
    let dir = root().join(DIR);
    let scratch = tempfile::tempdir()?;
    let committed = dir.join("tracking.o");
    let built = scratch.path().join("tracking.o");
    shell::run(Command::new(CLANG.program).args(FLAGS.split(' ')).arg(&built).current_dir(dir))?;
    shell::run(Command::new(STRIP.program).arg("-g").arg(&built))?;
    if write {
        fs::copy(&built, &committed)?;
    }
    ensure!(
        fs::read(built)? == fs::read(committed)?,
        "{DIR}/tracking.o is stale: run `cargo xtask bpf --write`"
    );
    Ok(())
}
