//! Simulates clusters with seeded faults: builds the simulator with optimisations and all assertions, and runs it.

use anyhow::Result;

use crate::shell;

/// Arguments of `cargo xtask simulate`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Simulate storage operations instead of StatefulSets (must come first)
    #[arg(long)]
    storage: bool,
    /// Arguments of the simulator: --seeds N, --from S, --seed S, --brief
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

/// Runs the simulator.
pub(crate) fn run(args: &Args) -> Result<()> {
    let package = if args.storage { "storage-simulator" } else { "simulator" };
    let mut command = super::cargo();
    command.args(["run", "--quiet", "--profile", "simulate", "-p", package, "--"]).args(&args.rest);
    shell::run(&mut command)
}
