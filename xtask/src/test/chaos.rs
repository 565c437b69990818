//! `cargo xtask chaos`: injects faults while the example applications serve writes.

use anyhow::{Context, Result};

use super::RunPaths;
use super::compile;
use super::suites::TestEnv;
use crate::setup::{self, BUSYBOX, IPROUTE2, MKFS_EXT4, MMDEBSTRAP, NFTABLES};
use crate::shell::Runner;
use crate::{images, sweep};

/// The chaos test. The end-to-end suite runs a short version of it.
const TEST: &str = "chaos::no_acknowledged_write_is_lost_and_every_set_recovers_when_everything_breaks";
/// The tests over several machines: WireGuard and a power cut in QEMU, and random faults.
const TESTS_OF_MACHINES: [&str; 3] = ["chaos::encrypted::", "chaos::machines::", "chaos::power::"];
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
}

/// Runs it, and prints each fault as it happens.
///
/// # Errors
///
/// When a write is lost, or something does not recover.
pub(crate) fn run(args: &Args) -> Result<()> {
    setup::require_root("cargo xtask chaos")?;
    setup::ensure_to_build(&[MMDEBSTRAP, BUSYBOX, IPROUTE2, NFTABLES, MKFS_EXT4])?;
    let (runner, places) = (Runner::new()?, RunPaths::new()?);
    let tests = compile::end_to_end(&runner)?;
    images::ensure(&["mirrored-coreos-etcd", "postgres", "redis", "busybox"], &places.images)?;
    let seed = args.seed.unwrap_or_else(|| u64::from(std::process::id()));
    let mut command = tests.command();
    let filters: &[&str] = if args.machines.is_some() { &TESTS_OF_MACHINES } else { &[TEST] };
    command.args(filters).args(["--nocapture", "--test-threads=1"]);
    command.envs(args.machines.map(|machines| (MACHINES, machines.to_string())));
    command.env(SECONDS, (args.minutes * 60).to_string()).env(SEED, seed.to_string());
    let outcome = runner.run(TestEnv::new(&places)?.apply_to(&mut command));
    sweep::sweep(&places.run, &places.stead)?;
    outcome.with_context(|| format!("repeat it with --seed {seed}"))
}
