//! `cargo xtask profile`: which functions of stead run often, for [`shipped`]. A stead that counts them is measured by
//! the bench, which does what stead is to be quick at.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::setup::{self, MMDEBSTRAP};
use crate::shell::{self, Runner};
use crate::shipped::Compiler;
use crate::{bench, images, root};

/// What the bench does: the control plane, one request after the other, and real containers.
const PARTS: &str = "api,scale,start,sets,jobs";

/// Makes the profile for the Rust that is installed; those for others go.
pub(crate) fn run() -> Result<()> {
    setup::require_root("cargo xtask profile")?;
    setup::ensure_to_build(&[MMDEBSTRAP])?;
    let (runner, compiler) = (Runner::new()?, Compiler::installed()?);
    let tool = setup::ensure_profdata(&compiler.host)?;
    images::ensure(&["busybox:latest"], &root().join("target/images"))?;

    let dir = root().join("target/profiling");
    let counts = dir.join("counts");
    if counts.exists() {
        fs::remove_dir_all(&counts).with_context(|| format!("cannot clear {}", counts.display()))?;
    }
    let flags = [format!("-Cprofile-generate={}", counts.display())];
    // Functions are counted before they are optimised together, so the time for that is saved.
    let mut build = compiler.build(&flags);
    runner.run(build.args(["--config", "profile.shipped.lto=false", "--target-dir"]).arg(&dir))?;
    let stead = dir.join(&compiler.host).join("shipped/stead");
    let mut bench = bench::bench_command(&runner)?;
    bench.args(["--only", PARTS, "--runs", "2", "--stead"]).arg(stead);
    // A file for each process: one that is killed as it writes leaves those of the others whole.
    bench.env("LLVM_PROFILE_FILE", counts.join("%p.profraw"));
    runner.run(&mut bench)?;

    let whole = dir.join("stead.profdata");
    let mut merge = Command::new(&tool);
    // Sparse: without what never ran. It fails when no file can be read, not when one cannot.
    merge.args(["merge", "--sparse", "--failure-mode=all", "-o"]);
    shell::run(merge.arg(&whole).arg(&counts))?;
    let profile = compiler.profile();
    let dir = profile.parent().context("profiles have a folder")?;
    if dir.exists() {
        fs::remove_dir_all(dir).with_context(|| format!("cannot clear {}", dir.display()))?;
    }
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    pack(&whole, &profile).with_context(|| format!("cannot write {}", profile.display()))?;
    println!("{} is made; `cargo xtask bench` builds stead with it", profile.display());
    Ok(())
}

fn pack(from: &Path, to: &Path) -> io::Result<()> {
    let mut packed = GzEncoder::new(File::create(to)?, Compression::best());
    io::copy(&mut File::open(from)?, &mut packed)?;
    packed.finish().map(drop)
}
