//! Checks the choice of a restore on histories of a replicated StatefulSet: scripted ones, and random ones.
//!
//! [`model`] keeps the copies that nodes and repositories would report, and the write at which each really ends. The
//! [`oracle`] judges a choice by those writes alone, and [`clocks`] repeats histories with wrong clocks. The storage
//! simulator runs the same choice in the real controller.

mod clocks;
mod model;
mod objects;
mod oracle;
mod scenarios;

use apimachinery::inject::Random;

use model::{Event, Model};

const QUICK_SEEDS: u64 = 200;

fn random_event(random: &Random) -> Event {
    let ordinal = usize::try_from(random.below(3)).unwrap();
    match random.below(24) {
        0..4 => Event::Snapshot,
        4..7 => Event::BackUp,
        7..10 => Event::Rebuild(ordinal),
        10 => Event::Scale(ordinal + 1),
        11 => Event::ScaleAndDeleteClaims(ordinal + 1),
        12 => Event::Move(ordinal),
        13 => Event::Sync,
        14 => Event::Promote,
        15 => Event::Delete,
        16 => Event::Recreate,
        17..19 => Event::RollBack(ordinal),
        19 => Event::EmptyTrash,
        20 => Event::ExpireSnapshot,
        _ => Event::Restore,
    }
}

/// Checks the choice after each event of a seed. Returns the first violation.
fn run(seed: u64, hides_lineages: bool) -> Result<(), String> {
    let random = Random::seeded(seed);
    let replicas = usize::try_from(random.below(3)).unwrap() + 1;
    let mut model = Model::new(replicas);
    model.hides_lineages = hides_lineages;
    model.lacks_positions = seed.is_multiple_of(2);
    let mut events = Vec::new();
    for _ in 0..12 {
        let event = random_event(&random);
        events.push(event);
        model.play(event);
        oracle::check(&model)
            .map_err(|violation| format!("seed {seed}, {replicas} replicas, {events:?}: {violation}"))?;
    }
    Ok(())
}

fn check_seeds(seeds: std::ops::Range<u64>) {
    let violations: Vec<String> = seeds.filter_map(|seed| run(seed, false).err()).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn random_histories_give_an_earlier_state_or_a_refusal() {
    check_seeds(0..QUICK_SEEDS);
}

#[test]
#[ignore = "needs several minutes"]
fn nightly_random_histories_give_an_earlier_state_or_a_refusal() {
    check_seeds(QUICK_SEEDS..1500);
}

#[test]
fn choice_by_time_alone_is_detected() {
    assert!((0..QUICK_SEEDS).any(|seed| run(seed, true).is_err()));
}
