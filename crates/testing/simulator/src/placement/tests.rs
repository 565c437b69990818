use std::collections::BTreeMap;

use super::{Bug, Simulation};

const SEEDS: u64 = 200;

#[test]
fn one_copy_is_writable_and_no_write_is_lost() {
    check_seeds(15);
}

#[test]
fn full_size_one_copy_is_writable_and_no_write_is_lost() {
    check_seeds(SEEDS);
}

fn check_seeds(seeds: u64) {
    let mut counts = BTreeMap::<&str, u64>::new();
    for seed in 0..seeds {
        let mut sim = Simulation::new(seed, None);
        assert_eq!(sim.run(), Ok(()), "seed {seed}");
        sim.counts.into_iter().for_each(|(event, count)| *counts.entry(event).or_default() += count);
    }
    for event in ["switch", "promotion", "correction after a restore"] {
        assert!(counts.get(event) > Some(&(seeds / 10)), "too few runs had a {event}: {counts:?}");
    }
}

#[test]
fn breaking_a_rule_is_detected() {
    for bug in [
        Bug::NodeIgnoresRecord,
        Bug::SourceIsNotLocked,
        Bug::RestoreIsNotVerified,
        Bug::SupersededCopyIsDeleted,
    ] {
        assert!((0..SEEDS * 5).any(|seed| Simulation::new(seed, Some(bug)).run().is_err()), "{bug:?}");
    }
}
