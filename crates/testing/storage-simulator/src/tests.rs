mod bugs;
mod choices;
mod damage;
mod failed_disks;
mod groups;
mod predictions;
mod records;
mod recoveries;
mod scenarios;
mod standby;
mod steps;
mod takeovers;
mod undo;
mod wrong_clocks;
mod year;

use std::ops::Range;
use std::process::Command;

use crate::report::Report;
use crate::script::{
    Event, FIRST_SEED_WITH_CHOICES, FIRST_SEED_WITH_CLOCKS, FIRST_SEED_WITH_DISK_FAULTS,
    FIRST_SEED_WITH_TAKEOVERS, Script,
};
use crate::sim;

/// Has the scripts of [`check`] print every step.
const VERBOSE_VARIABLE: &str = "STORAGE_SIMULATOR_VERBOSE";

/// Runs a script that must violate no rule.
#[track_caller]
fn check(events: &[Event]) -> Report {
    let is_verbose = std::env::var_os(VERBOSE_VARIABLE).is_some();
    let report = sim::run(Script { events: events.to_vec(), is_verbose, ..Script::default() });
    assert!(report.violation.is_none(), "\n{report}");
    report
}

/// Has [`first_seed_violates_no_rule`] run another seed.
const SEED_VARIABLE: &str = "STORAGE_SIMULATOR_SEED";

/// Runs a seed in a process of its own, as `--seed` does. Returns the line with its result, if it has passed.
fn run_in_process(seed: u64) -> Option<String> {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "tests::first_seed_violates_no_rule", "--nocapture"]);
    let output = command.env(SEED_VARIABLE, seed.to_string()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    println!("{text}{}", String::from_utf8_lossy(&output.stderr));
    text.lines().find(|line| line.contains(" passed: ")).map(str::to_owned)
}

fn check_seeds(seeds: Range<u64>) {
    let failed: Vec<u64> = seeds.filter(|seed| run_in_process(*seed).is_none()).collect();
    assert_eq!(failed, [0; 0], "to see every step: cargo xtask simulate --storage --seed SEED");
}

#[test]
fn first_seed_violates_no_rule() {
    let seed = std::env::var(SEED_VARIABLE).map_or(0, |seed| seed.parse().unwrap());
    assert!(crate::run_seed(seed, false));
}

#[test]
fn full_size_seed_with_disk_faults_replays_exactly() {
    let first = run_in_process(FIRST_SEED_WITH_DISK_FAULTS).expect("the seed passes");
    assert_eq!(run_in_process(FIRST_SEED_WITH_DISK_FAULTS), Some(first));
}

#[test]
#[ignore = "needs /dev/shm"]
fn nightly_random_scripts_violate_no_rule() {
    check_seeds(1..FIRST_SEED_WITH_DISK_FAULTS);
}

#[test]
#[ignore = "needs /dev/shm"]
fn nightly_random_scripts_with_disk_faults_violate_no_rule() {
    check_seeds(FIRST_SEED_WITH_DISK_FAULTS..FIRST_SEED_WITH_DISK_FAULTS + 100);
}

#[test]
#[ignore = "needs /dev/shm"]
fn nightly_random_scripts_with_takeovers_violate_no_rule() {
    check_seeds(FIRST_SEED_WITH_TAKEOVERS..FIRST_SEED_WITH_TAKEOVERS + 100);
}

#[test]
#[ignore = "needs /dev/shm"]
fn nightly_random_histories_are_restored_to_an_earlier_state() {
    check_seeds(FIRST_SEED_WITH_CHOICES..FIRST_SEED_WITH_CHOICES + 100);
}

#[test]
#[ignore = "needs /dev/shm"]
fn nightly_random_scripts_with_wrong_clocks_and_records_violate_no_rule() {
    check_seeds(FIRST_SEED_WITH_CLOCKS..FIRST_SEED_WITH_CLOCKS + 100);
}
