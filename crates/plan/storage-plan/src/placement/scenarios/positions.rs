//! The same volumes with positions. Every case runs with clocks that are right, ahead and behind.

use stead_api::restore::HOLD;

use super::*;
use crate::copies::{Point, Position, Version};

/// The seconds that a wrong clock shows for a standby sync.
const CLOCKS: [i64; 3] = [5, 200, 30_000];

/// Returns a capture of the original volume.
fn capture(sequence: u64) -> Position {
    Position::root(1).at(sequence)
}

fn volume(position: Position) -> LocalCopy {
    let history = History { volume_position: Some(position.open()), ..History::default() };
    LocalCopy { has_volume: true, history, ..LocalCopy::default() }
}

fn owner(node: &str, generation: u64, position: Position) -> LocalCopy {
    LocalCopy {
        placement: Some(Placement { generation, node: node.to_owned(), replica: None }),
        ..volume(position)
    }
}

fn replica(second: i64, position: Position) -> LocalCopy {
    let mut copy = standby(second);
    copy.history.replica_position = Some(position);
    copy
}

fn annotate(world: &mut World, volumes: &[&str], key: &str, value: &str) {
    for name in volumes {
        let mut volume = to_value(&**world.volumes.get("", name).unwrap());
        volume["metadata"]["annotations"][key] = value.into();
        put(world, volume);
    }
}

/// Returns a recovery from a backup of capture 7.
fn recovering(restored_on: Option<&str>) -> World {
    let mut world = world(Some(Doubt::Comparing.as_str()));
    let backup = Version { position: Some(capture(7)), ..recovered().backup };
    let recovered = Recovered { backup, restored_on: restored_on.map(str::to_owned), ..recovered() };
    annotate(&mut world, &VOLUMES, "stead.dev/recovered", &json!(recovered).to_string());
    world
}

fn restored() -> LocalCopy {
    volume(capture(7).child(2))
}

#[test]
fn recovery_ranks_the_backup_and_the_standby_whatever_their_times() {
    for second in CLOCKS {
        for (position, expected) in [
            (capture(6), "DiscardReplica"),
            (capture(8), "ForkReplica"),
            (capture(7).child(3).at(8), "ForkReplica"),
            (capture(5).promoted(3).at(6), "ForkReplica"),
            (capture(5).child(3).at(9), "Diverged([InPlace, Standby(\"b\""),
        ] {
            check(recovering(Some("a")), Some(&restored()), [Some(&replica(second, position)); 2], expected);
        }
    }
}

#[test]
fn standby_from_before_a_backup_with_excluded_paths_is_set_aside() {
    let backup = json!(Version { position: Some(capture(7)), ..recovered().backup }).to_string();
    let mut world = recovering(Some("a"));
    annotate(&mut world, &VOLUMES, RESTORED_WITHOUT_PATHS, &backup);
    let live = volume(capture(7).child(2).at(9));
    for (position, is_redundant) in [(capture(6), false), (capture(7).child(2).at(8), true)] {
        let standby = replica(200, position);
        let leftover = newest::Leftover::Replica(&standby);
        assert_eq!(leftover.is_redundant(world.volumes.get("", VOLUMES[0]).unwrap(), &live), is_redundant);
    }
    check(world, Some(&restored()), [Some(&replica(200, capture(6))); 2], "SetAside");
}

#[test]
fn one_choice_between_diverged_copies_holds_for_all_volumes_of_the_pod() {
    let diverged = replica(200, capture(5).child(3).at(9));
    for (key, value, expected) in [
        (CHOSEN_NODE, "b", "ForkReplica"),
        (CHOSEN_NODE, "elsewhere", "Diverged"),
        (UNVERIFIED, "use-newest", "Diverged"),
        (UNVERIFIED, "use-backup", "SetAside"),
    ] {
        let mut world = recovering(Some("a"));
        annotate(&mut world, &VOLUMES[1..], key, value);
        check(world, Some(&restored()), [Some(&diverged); 2], expected);
    }
}

#[test]
fn message_of_diverged_copies_names_their_nodes() {
    let copies = vec![Newest::InPlace, Newest::Volume("a".to_owned()), Newest::Standby("b".to_owned(), 0)];
    assert_eq!(diverged_nodes(&Obstacle::Diverged(copies).to_string()), ["a", "b"]);
    assert_eq!(diverged_nodes(&Obstacle::CopyLost("a".to_owned()).to_string()), [""; 0]);
}

#[test]
fn kept_node_with_a_reverted_disk_makes_way_for_the_backup() {
    for (sequence, expected) in [(5, "SetAside(\"data-db-0-superseded-0\")"), (7, "done"), (9, "done")] {
        let mut world = recovering(None);
        let mut claim = to_value(&**world.claims.get("x", VOLUMES[0]).unwrap());
        claim["metadata"]["annotations"][HOLD] = "kube-system/recover-a".into();
        put(&mut world, claim);
        check(world, Some(&volume(capture(sequence))), [Some(&LocalCopy::default()); 2], expected);
    }
}

#[test]
fn invalid_record_of_a_recovery_waits_for_the_user() {
    for (doubt, expected) in [(Doubt::Comparing, "InvalidRecovery"), (Doubt::UseNewest, "ForkReplica")] {
        let mut world = world(Some(doubt.as_str()));
        annotate(&mut world, &VOLUMES, "stead.dev/recovered", "{");
        check(
            world,
            Some(&restored()),
            [Some(&replica(200, capture(5).promoted(3).replacing(&capture(7).child(2)))); 2],
            expected,
        );
    }
}

#[test]
fn generations_of_two_owners_count_only_if_their_positions_agree() {
    let promoted = capture(5).promoted(2).at(6);
    let continued = capture(7).child(3).at(8);
    for (generation, on_a, expected) in [
        (0, volume(capture(7)), "PointAt(Placement { generation: 1, node: \"b\""),
        (1, owner("a", 1, capture(7)), "Record(Placement { generation: 2, node: \"b\""),
        (2, owner("a", 2, capture(7)), "SetAside"),
        (0, volume(continued), "Diverged"),
    ] {
        let mut world = world(Some(Doubt::Moved.as_str()));
        annotate(&mut world, &VOLUMES, "stead.dev/volume-generation", &generation.to_string());
        check(world, Some(&on_a), [Some(&owner("b", 1, promoted.clone())); 2], expected);
    }
}

#[test]
fn former_owner_waits_for_a_node_that_may_have_been_promoted() {
    let mut returned = volume(capture(7));
    returned.history.marks.sent.insert("b".to_owned(), Default::default());
    let mut world = world(None);
    annotate(&mut world, &VOLUMES, "stead.dev/provisional-location", "true");
    check(world.clone(), Some(&returned), [None; 2], "MayHaveContinued(\"b\")");
    check(world.clone(), Some(&returned), [Some(&replica(200, capture(7))); 2], "DiscardReplica");
    check(world.clone(), Some(&volume(capture(7))), [None; 2], "done");
    annotate(&mut world, &VOLUMES, CHOSEN_NODE, "a");
    check(world, Some(&returned), [None; 2], "done");
}

#[test]
fn replica_is_given_up_only_if_the_volume_provably_has_its_writes() {
    let damaged = |mut copy: LocalCopy| {
        copy.history.damaged_record = Some("replica.json".to_owned());
        copy
    };
    for second in CLOCKS {
        for (on_a, on_b, expected) in [
            (volume(capture(7)), replica(second, capture(7)), "DiscardReplica"),
            (volume(capture(7)), replica(second, capture(8)), "SetAside"),
            (volume(capture(7).child(2).at(9)), replica(second, capture(8)), "SetAside"),
            (volume(Position::root(2).at(9)), replica(second, capture(1)), "SetAside"),
            (live(Lineage::default()), replica(second, capture(1)), "SetAside"),
            (volume(capture(7)), damaged(replica(second, capture(7))), "DiscardReplica"),
            (volume(capture(7)), damaged(standby(second)), "SetAside"),
        ] {
            check(world(None), Some(&on_a), [Some(&on_b); 2], expected);
        }
    }
    for on_a in [None, Some(&LocalCopy::default())] {
        check(World::default(), on_a, [Some(&damaged(standby(0))); 2], "SetAside");
    }
}

#[test]
fn emptied_volume_and_its_sibling_leave_the_branch_of_their_replicas() {
    let with_positions = |mut copies: Copies| {
        copies.get_mut("a").unwrap().history.volume_position = Some(capture(9).open());
        copies.get_mut("b").unwrap().history.replica_position = Some(capture(8));
        copies
    };
    let emptied = with_positions(marked(Some(200), true));
    let intact = with_positions(marked(Some(200), false));
    let forks = reverts::forks(&world(None), &[(VOLUMES[0], &emptied), (VOLUMES[1], &intact)], "b", at(400));
    let first_steps: Vec<_> = forks.into_iter().map(|(index, steps)| (index, steps[0].clone())).collect();
    let before = Point { branch: 1, sequence: 7 };
    assert_eq!(first_steps, [(1, DiskStep::Diverge(Some(before))), (0, DiskStep::Diverge(None))]);
}
