//! Failovers after several faults in a row.

use super::check;
use crate::script::Event::{self, *};
use crate::script::Set::{Db, Queue};
use crate::script::{Bug, Script};
use crate::sim;

/// Checks the node on which the only set runs at the end, and the number of copies that are set aside.
#[track_caller]
fn check_ends(node: &str, kept: usize, events: &[Event]) {
    let report = check(events);
    let nodes: Vec<&str> = report.running.iter().map(|(_, node)| *node).collect();
    assert_eq!((nodes, report.kept.len()), (vec![node], kept), "\n{report}");
}

#[test]
fn survivor_promotes_its_copy_and_the_former_leader_keeps_the_last_writes() {
    check_ends("b", 2, &[MakeWitness("c"), Deploy(Db, "a"), Write(5), TakeOver, Settle, Return, Write(40)]);
}

#[test]
fn node_that_does_not_connect_after_the_reset_does_not_block_the_takeover() {
    check_ends("b", 0, &[MakeWitness("c"), Deploy(Db, "a"), Write(5), TakeOverWithout("c")]);
}

#[test]
fn survivor_that_missed_the_move_to_the_lost_server_promotes_its_copy() {
    let moved = [MakeWitness("c"), Deploy(Db, "b"), SaveState, Move(Db, "a"), Settle, Write(5)];
    check_ends("b", 2, &[&moved[..], &[TakeOverFromSavedState, Settle, Return, Write(40)]].concat());
}

#[test]
fn takeover_waits_until_it_knows_the_volumes_that_had_moved_to_the_lost_server() {
    let moved = [Deploy(Db, "c"), DisableFailover, TakeOver, Move(Db, "b"), Settle, Write(40)];
    check_ends("c", 0, &[&moved[..], &[TakeOver]].concat());
}

#[test]
fn volume_that_moved_while_the_survivor_was_off_is_not_rolled_back() {
    for set in [Db, Queue] {
        let events = vec![Deploy(set, "a"), PowerOff("b"), Move(set, "c"), Settle, Write(5), TakeOver];
        check_ends("c", 0, &events);
        let report = sim::run(Script { events, bug: Some(Bug::TakeoverTrustsItsState), ..Script::default() });
        assert!(report.violation.is_some() || report.running.is_empty(), "\n{report}");
    }
}

#[test]
fn former_owner_that_returns_after_a_takeover_yields_to_the_promoted_node() {
    let promoted = [Deploy(Db, "c"), Write(15), PowerOff("c"), Write(2), ShutDown("b"), Write(70)];
    check_ends("a", 2, &[&promoted[..], &[TakeOver, Boot("a"), Write(10), Return, Write(40)]].concat());
}

#[test]
fn takeover_ends_only_after_the_promotion_of_a_volume_that_the_survivor_has_lost_track_of() {
    check_ends(
        "c",
        4,
        &[Deploy(Db, "a"), Write(5), TakeOver, Write(50), TakeOver, Write(1), Return, Write(40)],
    );
}

#[test]
fn promotion_of_only_one_volume_is_not_followed_after_a_takeover() {
    // The third takeover cuts off a promotion between its two volumes, and the fourth resumes it.
    let report = sim::run(Script::random(1060));
    assert!(report.violation.is_none() && report.running.len() == 2, "\n{report}");
}

#[test]
fn copy_is_promoted_automatically_only_while_it_is_recent() {
    let outage = |standby_off_for| {
        let start = [MakeWitness("a"), Deploy(Db, "b"), PowerOff("c"), Write(standby_off_for)];
        let power_failure = [PowerOff("a"), PowerOff("b"), Write(200), Boot("a"), Boot("c"), Write(70)];
        [&start[..], &power_failure, &[Return, Write(40)]].concat()
    };
    check_ends("c", 2, &outage(5));
    check_ends("b", 0, &outage(150));
}
