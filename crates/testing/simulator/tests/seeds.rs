//! Runs many seeds, and checks that a seed is reproducible.

use std::num::NonZero;
use std::thread;

use simulator::{RunLength, Sabotage, simulate, simulate_broken};

/// The number of seeds per test run. Use `cargo xtask simulate --seeds N` for more.
const SEEDS: u64 = 60;

#[test]
fn stateful_sets_converge_after_any_faults() {
    // Each simulation stays on one thread.
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    thread::scope(|scope| {
        for first in 0..threads as u64 {
            scope.spawn(move || {
                for seed in (first..SEEDS).step_by(threads) {
                    let outcome = simulate(seed, RunLength::Brief);
                    assert!(outcome.failure.is_none(), "{outcome}");
                }
            });
        }
    });
}

#[test]
fn a_seed_reproduces_a_run_exactly() {
    for seed in [1, 2, 3] {
        let (first, second) = (simulate(seed, RunLength::Brief), simulate(seed, RunLength::Brief));
        assert_eq!(first.trace_hash, second.trace_hash);
        assert_eq!((first.requests, first.writes), (second.requests, second.writes));
    }
}

/// Returns the message of the first failing seed with a deliberately broken planner.
fn first_failure(sabotage: Sabotage, checked: bool) -> String {
    let outcomes = (0..60).map(|seed| simulate_broken(seed, RunLength::Brief, sabotage, checked));
    let failure = outcomes.into_iter().find_map(|outcome| outcome.failure);
    failure.map_or_else(|| "nothing".to_owned(), |failure| failure.message)
}

#[test]
fn invalid_plan_is_detected_before_execution() {
    for sabotage in [Sabotage::ForgetsTermination, Sabotage::ForgetsPartition, Sabotage::ForgetsOrder] {
        let message = first_failure(sabotage, true);
        assert!(message.starts_with("the statefulset-controller's plan for "), "{sabotage:?}: {message}");
    }
}

#[test]
fn planner_bug_is_detected_by_its_effects() {
    // Two bugs are omitted: the API rejects a second pod of the same name, and an ignored partition rarely has a
    // visible effect.
    for (sabotage, expected) in [
        (Sabotage::ForgetsOrder, "before those in front of it were ever Ready"),
        (Sabotage::ForgetsRetention, "neither the user nor a policy asked for it"),
        (Sabotage::ForgetsGrace, "gone from the API while its processes live"),
    ] {
        let message = first_failure(sabotage, false);
        assert!(message.contains(expected), "{sabotage:?}: {message}");
    }
}
