//! Rollbacks whose pods stop slowly, and undos after the volume has moved.

use super::check;
use crate::report::Report;
use crate::script::Event::{self, *};
use crate::script::Fault;
use crate::script::Set::Queue;

fn after_move(events: &[Event]) -> Report {
    let setup =
        [Deploy(Queue, "c"), Snapshot(Queue), Settle, RollBack(Queue), Settle, Move(Queue, "b"), Settle];
    check(&[&setup, events].concat())
}

/// Cancels an undo that has a fault at `step`. Returns whether the old node's entry was outside the trash.
fn cancel(step: u64) -> bool {
    let report = after_move(&[Write(1), Inject(Fault::LeaderCrash, step), Undo(Queue), CancelRestores]);
    report.lines.iter().any(|line| line.ends_with("data is staged on c"))
}

#[test]
fn commit_waits_for_a_sandbox_and_is_refused_if_that_stays() {
    let [at_once, awaited, refused] = [0, 1, 10].map(|seconds| {
        let delay = DelaySandboxes("c", seconds);
        let report = check(&[Deploy(Queue, "c"), Snapshot(Queue), Settle, delay, RollBack(Queue), Settle]);
        assert!(report.ended.last().is_some_and(|(_, phase)| phase == "Completed"), "\n{report}");
        report.replace_steps
    });
    assert!(awaited == at_once && refused > at_once, "{at_once}, {awaited}, {refused}");
}

#[test]
fn undo_finds_data_whose_node_was_not_recorded() {
    let report = after_move(&[CancelMoves, ForgetNodes(Queue), Undo(Queue)]);
    assert_eq!(report.ended[3].1, "Completed", "\n{report}");
}

#[test]
fn cancelled_undo_returns_data_to_trash_of_old_node() {
    assert!((8..40).step_by(4).any(cancel));
}

#[test]
#[ignore = "needs /dev/shm"]
fn nightly_undo_is_cancelled_at_each_step() {
    assert_ne!((0..30).filter(|step| cancel(*step)).count(), 0);
}
