//! `cargo xtask bench`: measures stead as it ships.

use std::ffi::OsString;
use std::process::Command;

use anyhow::Result;

use crate::setup::{self, FIO, MKFS_EXT4, MKFS_XFS, MMDEBSTRAP};
use crate::shell::Runner;
use crate::{cargo, images, root, shipped};

/// The command line of `cargo xtask bench`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Flags of the bench itself: see `cargo xtask bench -- --help`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    flags: Vec<OsString>,
}

/// Builds stead and the bench, sees to the image that it runs, and runs it.
pub(crate) fn run(args: &Args) -> Result<()> {
    setup::require_root("cargo xtask bench")?;
    setup::ensure_to_build(&[MMDEBSTRAP, FIO, MKFS_EXT4, MKFS_XFS])?;
    let runner = Runner::new()?;
    // One after the other: together, the bench's wishes would become part of stead.
    shipped::build(|build| runner.run(build))?;
    let mut bench = bench_command(&runner)?;
    images::ensure(&["busybox:latest"], &root().join("target/images"))?;
    let etcd = ("etcd", "etcd-server", "the state is measured in it, too");
    bench.env("PATH", setup::path_with(&[etcd], &root().join("target/tools"))?);
    runner.run(bench.args(&args.flags))
}

/// Builds the bench, and what runs it.
pub(crate) fn bench_command(runner: &Runner) -> Result<Command> {
    runner.run(cargo().args(["build", "--release", "--locked", "--package", "bench"]))?;
    let mut bench = Command::new(root().join("target/release/bench"));
    bench.current_dir(root());
    Ok(bench)
}
