//! The order of copies, with and without positions.

use std::collections::BTreeSet;

use apimachinery::inject::Random;
use jiff::Timestamp;

use super::*;

#[derive(Clone)]
struct Captured {
    version: Version,
    writes: BTreeSet<usize>,
    /// The writes of the states that this one came after, also those that were given up.
    seen: BTreeSet<usize>,
}

/// Returns the captures of a volume that is restarted, restored and reverted. Their times are those of `clock`.
fn history(seed: u64, clock: &Random) -> Vec<Captured> {
    let random = Random::seeded(seed);
    let mut head = Position::root(0);
    let mut writes = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut captures: Vec<Captured> = Vec::new();
    for write in 0..30 {
        let branch = write as u64 + 1;
        let earlier = captures.get(usize::try_from(random.below(captures.len().max(1) as u64)).unwrap());
        match (random.below(8), earlier) {
            (0, _) => head = head.child(branch),
            (1, Some(restored)) => {
                head = restored.version.position.as_ref().unwrap().child(branch).replacing(&head);
                writes.clone_from(&restored.writes);
                seen.extend(&restored.seen);
            }
            (2, Some(image)) => {
                head = image.version.position.as_ref().unwrap().child(branch);
                writes.clone_from(&image.writes);
                seen.clone_from(&image.seen);
            }
            _ => {}
        }
        writes.insert(write);
        seen.insert(write);
        head = head.at(head.point.sequence + 1);
        let time = Timestamp::from_second(clock.below(1_000_000).cast_signed()).unwrap();
        let version = Version { time, position: Some(head.clone()), ..Version::default() };
        captures.push(Captured { version, writes: writes.clone(), seen: seen.clone() });
    }
    captures
}

fn ranks(captures: &[Captured]) -> Ranking<usize> {
    let Ranking { newest, older } =
        rank(captures.iter().enumerate(), |(_, capture)| Versions::from([("pv", &capture.version)]));
    let indexes = |list: Vec<(usize, _)>| list.into_iter().map(|(index, _)| index).collect();
    Ranking { newest: indexes(newest), older: indexes(older) }
}

#[test]
fn copy_covers_another_exactly_if_it_has_its_writes() {
    for seed in 0..40 {
        let captures = history(seed, &Random::seeded(1));
        for (one, other) in captures.iter().flat_map(|one| captures.iter().map(move |other| (one, other))) {
            assert_eq!(
                compare(&one.version, &other.version).covers(),
                one.writes.is_superset(&other.writes),
                "{seed}"
            );
        }
    }
}

#[test]
fn rank_follows_the_history_and_no_clock() {
    for seed in 0..40 {
        let captures = history(seed, &Random::seeded(1));
        let ranking = ranks(&captures);
        assert_eq!(ranking, ranks(&history(seed, &Random::seeded(2))), "{seed}");

        let is_last = |index: &usize| captures[index + 1..].iter().all(|later| !later.seen.contains(index));
        let last: BTreeSet<usize> = (0..captures.len()).filter(is_last).collect();
        assert_eq!(BTreeSet::from_iter(ranking.newest.clone()), last, "{seed}");
        let sorted = [ranking.newest, ranking.older].concat();
        for (place, index) in sorted.iter().enumerate() {
            assert!(sorted[..place].iter().all(|earlier| !captures[*index].seen.contains(earlier)), "{seed}");
        }
    }
}

#[test]
fn copy_without_a_position_does_not_overtake_later_ones() {
    let captured =
        |sequence| Version { position: Some(Position::root(1).at(sequence)), ..Version::default() };
    let series = [("third", Some(captured(3))), ("second", Some(captured(2))), ("of 0.5", None)];
    let ordered = in_order(series, |(_, version)| version.iter().map(|version| ("pv", version)).collect());
    assert_eq!(Vec::from_iter(ordered.iter().map(|(name, _)| *name)), ["third", "second", "of 0.5"]);
}

#[test]
fn group_has_a_rank_only_if_its_volumes_agree() {
    let version = |branch, sequence| Version {
        position: Some(Position::root(branch).at(sequence)),
        ..Version::default()
    };
    let state = [version(1, 5), version(2, 5)];
    for (other, expected) in [
        ([version(1, 5), version(2, 5)], Some(Ordering::Equal)),
        ([version(1, 4), version(2, 5)], Some(Ordering::Greater)),
        ([version(1, 4), version(2, 6)], None),
        ([version(1, 6), version(3, 1)], Some(Ordering::Less)),
        ([version(1, 5), version(3, 1)], None),
    ] {
        let [state, other] =
            [&state, &other].map(|[data, wal]| Versions::from([("data", data), ("wal", wal)]));
        assert_eq!(order(&state, &other), expected);
    }
}

#[test]
fn position_is_bounded_and_forgets_no_writes_that_it_lacks() {
    let first = Position::root(0).at(1);
    let last = (1..200)
        .fold(first.clone(), |head, branch| head.child(branch).replacing(&Position::root(branch << 32)));
    assert_eq!((last.ancestors.len(), last.discarded.len()), (64, 64));
    assert!(!last.includes(&first) && !first.includes(&last));
    assert_eq!(serde_json::from_value::<Position>(serde_json::json!(last)).unwrap(), last);
}

#[test]
fn volume_that_diverges_keeps_only_the_named_capture() {
    let first = Position::root(1).at(4);
    let head = first.child(2).at(9);
    let diverged = head.diverged(Some(first.at(3).point), 3);
    assert!(diverged.includes(&first.at(3)) && !diverged.includes(&first) && diverged.follows(&head));
    let emptied = head.diverged(None, 3);
    assert!(!emptied.includes(&first.at(0)) && emptied.follows(&first) && emptied.follows(&head));
}

fn version(lineage: Lineage, second: i64) -> Version {
    Version { lineage, time: Timestamp::from_second(second).unwrap(), position: None }
}

#[test]
fn long_lineage_is_bounded_and_never_covers_lost_writes() {
    let mut history = vec![version(Lineage::default(), 10)];
    for round in 2..100 {
        // The clock is stuck in 1970.
        history.push(version(history.last().unwrap().fork(Timestamp::UNIX_EPOCH), round * 10));
    }
    let live = history.pop().unwrap();
    assert_eq!(live.lineage.0.len(), MAX_FORKS);
    for (age, old) in history.iter().rev().enumerate() {
        assert!(age >= MAX_FORKS - 1 || compare(&live, old) == Relation::Newer, "{age}");
        let lost = version(old.lineage.clone(), old.time.as_second() + 1);
        assert_eq!(
            (compare(&live, &lost), by_recency(&live, &lost)),
            (Relation::Diverged, Ordering::Greater)
        );
    }
}

#[test]
fn restored_volume_covers_only_the_copies_up_to_its_backup() {
    let [backup, standby] = [10, 20].map(|second| version(Lineage::default(), second));
    let [restored, drill] = [30, 31].map(|at| version(backup.fork(Timestamp::from_second(at).unwrap()), 40));
    assert_eq!(compare(&backup, &backup), Relation::Same);
    assert_eq!(compare(&backup, &standby), Relation::Older);
    assert_eq!(compare(&restored, &backup), Relation::Newer);
    assert_eq!(compare(&restored, &standby), Relation::Diverged);
    assert_eq!(compare(&restored, &drill), Relation::Diverged);
}
