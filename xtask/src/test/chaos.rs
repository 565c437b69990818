//! `cargo xtask chaos`: injects faults while the example applications serve writes.

use anyhow::{Context, Result};

use super::prerequisites::Scope;
use super::session::{Program, Session};

/// The chaos test. The end-to-end suite runs a short version of it.
const TEST: &str = "chaos::no_acknowledged_write_is_lost_and_every_set_recovers_when_everything_breaks";
/// The tests over several machines: WireGuard and a power cut in QEMU, and random faults.
const TESTS_OF_MACHINES: [&str; 4] = [HISTORY, "chaos::encrypted::", "chaos::machines::", "chaos::power::"];
/// The test that checks the API of three servers for linearizability.
const HISTORY: &str = "chaos::history::";
/// The environment variable with the number of nodes.
const MACHINES: &str = "STEAD_CHAOS_MACHINES";
/// The environment variable with the duration, in seconds.
const SECONDS: &str = "STEAD_CHAOS_SECONDS";
/// The environment variable with the random seed.
const SEED: &str = "STEAD_CHAOS_SEED";

/// The command line of `cargo xtask chaos`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Minutes of fault injection, excluding recovery
    #[arg(long, default_value_t = 5)]
    minutes: u64,
    /// Repeats the faults of an earlier run, in their order
    #[arg(long)]
    seed: Option<u64>,
    /// Inject node failures instead, with this many nodes in network namespaces
    #[arg(long, value_parser = clap::value_parser!(u8).range(3..=20))]
    machines: Option<u8>,
    /// Run only the linearizability check, which always has three servers
    #[arg(long, requires = "machines")]
    history_only: bool,
    #[command(flatten)]
    program: Program,
}

/// Runs it, and prints each fault as it happens.
///
/// # Errors
///
/// When a write is lost, or something does not recover.
pub(crate) fn run(args: &Args) -> Result<()> {
    let mut session = Session::with_containers(&args.program, false)?;
    let seed = args.seed.unwrap_or_else(|| u64::from(std::process::id()));
    let filters: &[&str] = match args.machines {
        Some(_) if args.history_only => &[HISTORY],
        Some(_) => &TESTS_OF_MACHINES,
        None => &[TEST],
    };
    if let Some(machines) = args.machines {
        session.set_variable(MACHINES, machines.to_string());
    }
    session.set_variable(SECONDS, (args.minutes * 60).to_string());
    session.set_variable(SEED, seed.to_string());
    let outcome = session.run_long_tests(Scope::Full, filters, &["--no-capture"]);
    outcome.with_context(|| format!("repeat it with --seed {seed}"))
}
