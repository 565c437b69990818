//! The controller chooses the copy.

use super::check;
use crate::disk::is_volume;
use crate::report::Report;
use crate::script::Event::{self, *};
use crate::script::Fault;
use crate::script::Set::{Db, Queue};

fn restores(report: &Report) -> Vec<&str> {
    let ended = report.ended.iter().filter(|(name, _)| name.starts_with("restore-"));
    ended.map(|(_, phase)| phase.as_str()).collect()
}

fn snapshots(report: &Report) -> Vec<&str> {
    report
        .ended
        .iter()
        .map(|(name, _)| name.as_str())
        .filter(|name| name.starts_with("groupsnapshot-"))
        .collect()
}

fn after_move(events: &[Event]) -> Report {
    let setup =
        [Deploy(Queue, "c"), BackUp, Settle, Write(2), Snapshot(Queue), Settle, Move(Queue, "b"), Settle];
    check(&[&setup, events].concat())
}

#[test]
fn snapshot_on_the_old_node_is_restored() {
    let report = after_move(&[RestoreNewest(Queue), Write(2), RollBack(Queue), Settle, Undo(Queue)]);
    assert_eq!(restores(&report), ["Completed"; 3], "\n{report}");
    assert_eq!(report.chosen, snapshots(&report), "\n{report}");
    assert_eq!(report.kept, [], "\n{report}");
}

#[test]
fn snapshot_on_the_former_node_is_restored_after_a_promotion() {
    let events = [
        Deploy(Db, "b"),
        Snapshot(Db),
        Write(40),
        PowerOff("b"),
        Settle,
        Return,
        Write(10),
        RestoreNewest(Db),
    ];
    let report = check(&events);
    assert_eq!(restores(&report), ["Completed"], "\n{report}");
    assert_eq!(report.chosen, snapshots(&report), "\n{report}");
}

#[test]
fn recreated_set_gets_its_former_volume_unless_it_has_copies_of_its_own() {
    let recreated = [Deploy(Queue, "a"), BackUp, Settle, Write(2), Recreate(Queue, "b"), Write(2)];
    let report = check(&[&recreated[..], &[RestoreNewest(Queue), Write(2), RestoreNewest(Queue)]].concat());
    assert_eq!(restores(&report), ["Completed"; 2], "\n{report}");
    assert!(
        matches!(&report.chosen[..], [first, second] if is_volume(first) && first == second),
        "\n{report}"
    );
    let report = check(&[&recreated[..], &[Snapshot(Queue), RestoreNewest(Queue)]].concat());
    assert_eq!(restores(&report), ["Failed"], "\n{report}");
}

#[test]
fn former_volume_stays_the_default_after_another_restore_has_read_it() {
    let recreated = [Deploy(Queue, "a"), BackUp, Settle, Write(2), Recreate(Queue, "b"), Write(2)];
    let restore = [RestoreNewest(Queue), Write(2)];
    let report = check(&[&recreated[..], &restore, &restore, &[Undo(Queue), Settle], &restore].concat());
    assert_eq!(restores(&report), ["Completed"; 4], "\n{report}");
    assert!(report.chosen.iter().all(|copy| is_volume(copy) && *copy == report.chosen[0]), "\n{report}");
}

#[test]
fn volume_that_was_never_captured_does_not_outrank_a_later_snapshot() {
    let recreate = [Write(2), Recreate(Queue, "a"), Write(2)];
    let snapshot = [Snapshot(Queue), Settle];
    let restore = [RollBack(Queue), Settle, Write(2), RestoreNewest(Queue)];
    let report = check(&[&[Deploy(Queue, "a")][..], &recreate, &snapshot, &recreate, &restore].concat());
    assert_eq!(report.chosen, snapshots(&report), "\n{report}");
}

#[test]
#[ignore = "needs /dev/shm"]
fn nightly_snapshot_on_the_old_node_is_restored_after_a_fault_at_each_step() {
    for fault in Fault::OF_PROCESSES {
        for step in 0..50 {
            let report = after_move(&[Inject(fault, step), RollBack(Queue)]);
            assert_eq!(restores(&report), ["Completed"], "{fault:?} at {step}\n{report}");
        }
    }
}
