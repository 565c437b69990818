mod bugs;
mod predictions;
mod scenarios;
mod steps;
mod undo;

use std::ops::Range;

use crate::report::Report;
use crate::script::{Event, Script};
use crate::sim;

/// Runs a script that must violate no rule.
#[track_caller]
fn check(events: &[Event]) -> Report {
    let report = sim::run(Script { events: events.to_vec(), ..Script::default() });
    assert!(report.violation.is_none(), "\n{report}");
    report
}

fn check_seeds(seeds: Range<u64>) {
    let mut failed = Vec::new();
    for seed in seeds {
        let report = sim::run(Script::random(seed));
        println!("seed {seed}:\n{report}\n");
        failed.extend(report.violation.map(|(rule, _)| (seed, rule)));
    }
    assert_eq!(failed, [], "to see every step: cargo xtask simulate --storage --seed SEED");
}

#[test]
fn random_scripts_violate_no_rule() {
    check_seeds(0..1);
}

#[test]
fn full_size_random_scripts_violate_no_rule() {
    check_seeds(1..2);
}

#[test]
#[ignore = "needs /dev/shm"]
fn nightly_random_scripts_violate_no_rule() {
    check_seeds(2..200);
}
