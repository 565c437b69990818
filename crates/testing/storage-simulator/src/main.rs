//! Simulates backups, snapshots, restores, moves, failovers and recoveries together, with a fault at any step.
//!
//! The API server, the planners, the storage controller, `stead backup restore`, and the code that reads and writes
//! volumes and repositories are real; their files are on a tmpfs. The clock, the network, the node agents and the pods
//! are simulated. [`report::Rule`] lists the checks. A power cut never interrupts or undoes a disk command.
//!
//! A seed determines the script and its faults, and the speed of the host affects no timer. **The order of threads
//! within one tick is not controlled**, so a fault may hit a neighbouring step when a seed is repeated.

mod agent;
mod clock;
mod disk;
mod monitor;
mod network;
mod operator;
mod oracle;
mod report;
mod repository;
mod script;
mod sim;
mod site;
#[cfg(test)]
mod tests;

use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};

use clap::Parser;

use crate::script::Script;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Run random sequences of storage operations and faults.
#[derive(Parser)]
struct Args {
    /// Number of seeds to run
    #[arg(long, default_value_t = 300)]
    seeds: u64,
    /// First seed to run
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Run only this seed and print every step
    #[arg(long, conflicts_with_all = ["seeds", "from"])]
    seed: Option<u64>,
}

fn main() -> ExitCode {
    let (args, mut failed) = (Args::parse(), Vec::new());
    for seed in args.seed.map_or(args.from..args.from + args.seeds, |seed| seed..seed + 1) {
        let report = sim::run(Script { is_verbose: args.seed.is_some(), ..Script::random(seed) });
        if report.violation.is_some() {
            println!("seed {seed} failed:\n{report}\n");
            failed.push(seed);
        } else {
            println!("seed {seed} passed: {} operations, {} faults", report.ended.len(), report.faults);
        }
    }
    println!("seeds that failed: {failed:?}");
    ExitCode::from(u8::from(!failed.is_empty()))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
