//! `cargo xtask pgo`: records the PGO profile for the release build ([`crate::shipped`]) by running the benchmark
//! against an instrumented binary.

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
use crate::{bench, images, target_dir, toolchain};

/// The benchmark parts to profile: the control plane, sequential requests, real containers and periodic tasks.
const WORKLOADS: &str = "api,scale,start,idle,scrape,sets,jobs";

/// Records the profile for the active compiler.
pub(crate) fn run() -> Result<()> {
    setup::require_root("cargo xtask pgo")?;
    setup::ensure_to_build(&[MMDEBSTRAP])?;
    let (runner, compiler) = (Runner::new()?, Compiler::installed()?);
    let tool = toolchain::llvm_profdata()?;
    images::ensure(&["busybox:latest"], &target_dir().join("images"))?;

    let profile = compiler.profile_path();
    let dir = profile.with_file_name("instrumented");
    let counts = dir.join("counts");
    if counts.exists() {
        fs::remove_dir_all(&counts).with_context(|| format!("cannot clear {}", counts.display()))?;
    }
    let flags = [format!("-Cprofile-generate={}", counts.display())];
    runner.run(compiler.build_command(&flags).arg("--target-dir").arg(&dir))?;
    let stead = dir.join(compiler.target.triple()).join("shipped/stead");
    let mut bench = bench::bench_command(&runner)?;
    bench.args(["--only", WORKLOADS, "--runs", "2", "--stead"]).arg(stead);
    // Use one file per process, so that a process killed while writing corrupts only its own counters.
    bench.env("LLVM_PROFILE_FILE", counts.join("%p.profraw"));
    runner.run(&mut bench)?;

    let merged = dir.join("stead.profdata");
    let mut merge = Command::new(&tool);
    // Omit functions that never ran, and fail only if every input is unreadable.
    merge.args(["merge", "--sparse", "--failure-mode=all", "-o"]);
    shell::run(merge.arg(&merged).arg(&counts))?;
    compress(&merged, &profile).with_context(|| format!("cannot write {}", profile.display()))?;
    println!("wrote {}; `cargo xtask package` and `cargo xtask bench` will use it", profile.display());
    Ok(())
}

fn compress(from: &Path, to: &Path) -> io::Result<()> {
    let mut encoder = GzEncoder::new(File::create(to)?, Compression::best());
    io::copy(&mut File::open(from)?, &mut encoder)?;
    encoder.finish().map(drop)
}
