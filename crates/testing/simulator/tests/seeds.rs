//! Runs many seeds, and checks that a seed is reproducible.

use std::ops::Range;

use simulator::{RunLength, Sabotage, simulate, simulate_broken};

/// The number of seeds in the full tier.
const FULL_TIER_SEEDS: u64 = 5;
/// The number of seeds in the nightly tier. Use `cargo xtask simulate --seeds N` for more.
const SEEDS: u64 = 60;

fn check_seeds(seeds: Range<u64>) {
    for seed in seeds {
        let outcome = simulate(seed, RunLength::Brief);
        assert!(outcome.failure.is_none(), "{outcome}");
    }
}

#[test]
fn stateful_sets_converge_after_any_faults() {
    check_seeds(0..2);
}

#[test]
fn full_size_stateful_sets_converge_after_any_faults() {
    check_seeds(2..FULL_TIER_SEEDS);
}

#[test]
fn nightly_stateful_sets_converge_after_any_faults() {
    check_seeds(FULL_TIER_SEEDS..SEEDS);
}

fn check_reproducible(seed: u64) {
    let [first, second] = [seed; 2].map(|seed| simulate(seed, RunLength::Brief));
    assert_eq!(first.trace_hash, second.trace_hash);
    assert_eq!((first.requests, first.writes), (second.requests, second.writes));
}

#[test]
fn a_seed_reproduces_a_run_exactly() {
    check_reproducible(1);
}

#[test]
fn nightly_a_seed_reproduces_a_run_exactly() {
    check_reproducible(2);
    check_reproducible(3);
}

/// Returns the message of a failing seed with a deliberately broken planner.
///
/// The search starts at a seed that is known to fail. If a change makes a test slow, record the seed that it prints.
fn first_failure(sabotage: Sabotage, checked: bool, recorded_seed: u64) -> String {
    for seed in (recorded_seed..SEEDS).chain(0..recorded_seed) {
        if let Some(failure) = simulate_broken(seed, RunLength::Brief, sabotage, checked).failure {
            println!("seed {seed} detects {sabotage:?}");
            return failure.message;
        }
    }
    "nothing".to_owned()
}

#[test]
fn invalid_plan_is_detected_before_execution() {
    for (sabotage, seed) in
        [(Sabotage::ForgetsTermination, 4), (Sabotage::ForgetsPartition, 39), (Sabotage::ForgetsOrder, 2)]
    {
        let message = first_failure(sabotage, true, seed);
        assert!(message.starts_with("the statefulset-controller's plan for "), "{sabotage:?}: {message}");
    }
}

#[test]
fn planner_bug_is_detected_by_its_effects() {
    // Two bugs are omitted: the API rejects a second pod of the same name, and an ignored partition rarely has a
    // visible effect.
    for (sabotage, seed, expected) in [
        (Sabotage::ForgetsOrder, 2, "before those in front of it were ever Ready"),
        (Sabotage::ForgetsRetention, 1, "neither the user nor a policy asked for it"),
        (Sabotage::ForgetsGrace, 4, "gone from the API while its processes live"),
    ] {
        let message = first_failure(sabotage, false, seed);
        assert!(message.contains(expected), "{sabotage:?}: {message}");
    }
}
