//! `cargo xtask soak`: runs the end-to-end tests of `soak.rs` for a long time.

use anyhow::Result;

use super::suites::TestEnv;
use super::{RunPaths, compile};
use crate::setup::{self, BUSYBOX, IPROUTE2, NFTABLES};
use crate::shell::Runner;
use crate::{images, sweep};

/// The command line of `cargo xtask soak`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// How long to run; at least eight rounds are run
    #[arg(long, default_value_t = 60)]
    minutes: u32,
    /// Idle time after each round, to use less CPU
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    pause: u32,
}

/// Soaks one node and three nodes at the same time, and prints the samples and their slopes.
///
/// # Errors
///
/// If an operation fails or a resource keeps growing.
pub(crate) fn run(args: &Args) -> Result<()> {
    setup::require_root("cargo xtask soak")?;
    setup::ensure_to_build(&[BUSYBOX, IPROUTE2, NFTABLES])?;
    let (runner, places) = (Runner::new()?, RunPaths::new()?);
    let tests = compile::end_to_end(&runner)?;
    images::ensure(&["busybox"], &places.images)?;
    let mut command = tests.command();
    command.args(["soak::nothing_keeps_growing", "--nocapture", "--test-threads=2"]);
    command.env("STEAD_SOAK_SECONDS", (u64::from(args.minutes) * 60).to_string());
    command.env("STEAD_SOAK_PAUSE", args.pause.to_string());
    let outcome = runner.run(TestEnv::new(&places)?.apply_to(&mut command));
    sweep::sweep(&places.run, &places.stead)?;
    outcome
}
