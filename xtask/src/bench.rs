//! `cargo xtask bench`: benchmarks the release build of stead.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::setup::{self, FIO, MKFS_EXT4, MKFS_XFS, MMDEBSTRAP, RSYNC, VALGRIND, WIREFILTER};
use crate::shell::Runner;
use crate::{cargo, conda_forge, host, images, root, shipped, target_dir};

/// The command line of `cargo xtask bench`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Gzipped PGO profile; default: the one that `cargo xtask pgo` recorded, if any
    #[arg(long, value_name = "FILE")]
    profile: Option<PathBuf>,
    /// Flags for the benchmark: see `cargo xtask bench -- --help`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    flags: Vec<OsString>,
}

impl Args {
    fn selects_binary(&self) -> bool {
        self.flags.iter().any(|flag| flag == "--stead" || flag.as_encoded_bytes().starts_with(b"--stead="))
    }
}

/// Builds the benchmark, its images and, unless `--stead` selects a binary, stead. Then runs the benchmark.
pub(crate) fn run(args: &Args) -> Result<()> {
    setup::require_root("cargo xtask bench")?;
    setup::ensure_to_build(&[MMDEBSTRAP, FIO, MKFS_EXT4, MKFS_XFS, RSYNC, WIREFILTER])?;
    let runner = Runner::new()?;
    if !args.selects_binary() {
        let compiler = shipped::Compiler::installed()?;
        let profile = args.profile.clone().or_else(|| compiler.recorded_profile());
        // Build them separately, or feature unification would add the benchmark's features to stead.
        shipped::build(&compiler, profile.as_deref(), |build| runner.run(build))?;
    }
    let mut bench = bench_command(&runner)?;
    images::ensure(&["busybox:latest", "postgres:17"], &target_dir().join("images"))?;
    let etcd = ("etcd", "etcd-server", "the etcd backend is benchmarked, too");
    let restic = ("restic", "restic", "backups are compared with its own");
    let rclone = ("rclone", "rclone", "restores download from its REST server");
    let path = setup::path_with(&[etcd, restic, rclone], &target_dir().join("tools"))?;
    // Debian's restic cannot restore only what differs.
    let newer = conda_forge::is_available()
        .then(|| conda_forge::ensure_standalone("restic-latest", &["restic".into()]));
    let dirs = newer.transpose()?.into_iter().chain(std::env::split_paths(&path));
    bench.env("PATH", std::env::join_paths(dirs)?);
    runner.run(bench.args(&args.flags))
}

/// Counts the instructions of the build that `cargo install` produces, and fails if they exceed their limits.
pub(crate) fn count_instructions() -> Result<()> {
    setup::ensure_to_build(&[MMDEBSTRAP, VALGRIND])?;
    let runner = Runner::new()?;
    runner.run(cargo().args(["build", "--release", "--locked", "--package", "stead"]))?;
    images::ensure(&["busybox:latest"], &target_dir().join("images"))?;
    let mut bench = bench_command(&runner)?;
    bench.args(["--instructions", "--stead"]).arg(target_dir().join("release/stead"));
    runner.run(&mut host::as_root(&bench))
}

/// Builds the benchmark and returns the command that runs it.
pub(crate) fn bench_command(runner: &Runner) -> Result<Command> {
    runner.run(cargo().args(["build", "--release", "--locked", "--package", "bench"]))?;
    let mut bench = Command::new(target_dir().join("release/bench"));
    bench.current_dir(root()).env("CARGO_TARGET_DIR", target_dir());
    Ok(bench)
}
