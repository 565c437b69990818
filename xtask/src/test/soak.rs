//! `cargo xtask soak`: runs the end-to-end tests of `soak.rs` for a long time.

use anyhow::Result;

use super::prerequisites::Scope;
use super::session::{Program, Session};

/// The command line of `cargo xtask soak`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// How long to run; at least eight rounds are run
    #[arg(long, default_value_t = 60)]
    minutes: u32,
    /// Idle time after each round, to use less CPU
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    pause: u32,
    #[command(flatten)]
    program: Program,
}

/// Soaks one node and three nodes at the same time, and prints the samples and their slopes.
///
/// # Errors
///
/// If an operation fails or a resource keeps growing.
pub(crate) fn run(args: &Args) -> Result<()> {
    let mut session = Session::with_containers(&args.program, false)?;
    session.set_variable("STEAD_SOAK_SECONDS", (u64::from(args.minutes) * 60).to_string());
    session.set_variable("STEAD_SOAK_PAUSE", args.pause.to_string());
    let options = ["--test-threads=2", "--success-output=immediate"];
    session.run_long_tests(Scope::Default, &["soak::nothing_keeps_growing"], &options)
}
