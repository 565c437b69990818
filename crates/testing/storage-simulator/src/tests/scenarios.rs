//! Sequences in which two features meet.

use super::check;
use crate::script::Event::{self, *};
use crate::script::Set::{Db, Queue};

/// Checks that a script completes this many operations, fails none, and leaves its set running.
#[track_caller]
fn check_completes(operations: usize, events: &[Event]) {
    let report = check(events);
    let phases: Vec<&str> = report.ended.iter().map(|(_, phase)| &**phase).collect();
    assert_eq!((phases, report.running.len()), (vec!["Completed"; operations], 1), "\n{report}");
}

#[test]
fn every_operation_completes_without_faults() {
    let operations =
        [BackUp, Snapshot(Db), RollBack(Db), Undo(Db), Move(Db, "c"), BackUp, Prune, Restore(Db), Drain("c")];
    let events = [Deploy(Db, "b")].into_iter().chain(operations).flat_map(|event| [event, Settle]);
    check_completes(operations.len(), &events.collect::<Vec<_>>());
}

#[test]
fn promotion_survives_state_restore() {
    let events =
        [Deploy(Db, "b"), Write(5), SaveState, PowerOff("b"), Settle, RestoreState, Write(5), Return];
    check_completes(0, &events);
}

#[test]
fn recovery_keeps_newer_standby() {
    check_completes(1, &[Deploy(Db, "a"), BackUp, Write(40), LoseServer, Write(40)]);
}

#[test]
fn recovery_finds_volume_that_moved_after_backup() {
    check_completes(2, &[Deploy(Queue, "a"), BackUp, Settle, Move(Queue, "b"), Settle, LoseServer]);
}

#[test]
fn prune_keeps_only_backup_of_newer_set() {
    check(&[
        Deploy(Db, "b"),
        Snapshot(Db),
        Settle,
        BackUp,
        Settle,
        PowerOff("b"),
        Settle,
        Deploy(Queue, "c"),
        BackUp,
        Settle,
        Lose("c"),
        BackUp,
        Write(30),
        Prune,
    ]);
}

#[test]
fn long_reboot_loses_no_write() {
    check_completes(0, &[Deploy(Db, "b"), Write(5), ShutDown("b"), Write(90), Return]);
}

#[test]
fn restore_ignores_backup_of_drill() {
    check_completes(3, &[Deploy(Queue, "a"), BackUp, Drill, Restore(Queue)]);
}

#[test]
fn rollback_is_undone_after_move() {
    check_completes(
        4,
        &[
            Deploy(Queue, "a"),
            Snapshot(Queue),
            Settle,
            RollBack(Queue),
            Settle,
            Move(Queue, "b"),
            Settle,
            Undo(Queue),
        ],
    );
}

#[test]
fn snapshot_on_removed_node_is_deleted() {
    check_completes(2, &[Deploy(Queue, "b"), Snapshot(Queue), Settle, Remove("b"), DeleteSnapshot(Queue)]);
}

#[test]
fn state_from_before_node_removal_is_restored() {
    check_completes(1, &[Deploy(Queue, "b"), SaveState, Remove("b"), RestoreState, Write(5)]);
}

#[test]
fn standby_that_returns_after_recovery_is_kept() {
    check_completes(
        1,
        &[
            Deploy(Db, "a"),
            BackUp,
            Write(40),
            PowerOff("b"),
            LoseServer,
            Write(5),
            DeclareOff,
            Write(20),
            Return,
            Write(40),
        ],
    );
}

#[test]
fn recovery_ignores_volume_that_was_superseded_after_backup() {
    check_completes(
        1,
        &[Deploy(Db, "b"), BackUp, Settle, PowerOff("b"), Settle, Write(35), LoseServer, Return],
    );
}

#[test]
fn recovery_does_not_revert_completed_restore() {
    check(&[
        Deploy(Queue, "a"),
        BackUp,
        Settle,
        Move(Queue, "b"),
        Settle,
        PowerOff("c"),
        LoseServer,
        Write(5),
        Restore(Queue),
        Write(15),
        Return,
    ]);
}

#[test]
fn recovery_that_waits_for_node_does_not_block_prune() {
    let report = check(&[Deploy(Queue, "b"), BackUp, Settle, Lose("c"), LoseServer, Write(5), Prune]);
    assert_eq!(report.ended.len(), 2, "\n{report}");
}

/// Checks that a script sets this many copies aside, that `stead why` names them, and that its set runs.
#[track_caller]
fn check_keeps(copies: usize, events: &[Event]) {
    let report = check(events);
    let named: Vec<bool> = report.kept.iter().map(|(_, is_named)| *is_named).collect();
    assert_eq!((named, report.running.len()), (vec![true; copies], 1), "{:?}\n{report}", report.kept);
}

#[test]
fn standby_of_reverted_disk_is_kept() {
    check_keeps(2, &[Deploy(Db, "b"), Write(2), SaveDisk("b"), Write(35), RevertDisk("b"), Write(70)]);
}

#[test]
fn standby_of_emptied_volume_is_kept() {
    check_keeps(2, &[Deploy(Db, "b"), Write(35), Empty(Db), Write(70)]);
}

#[test]
fn standby_is_kept_if_a_rollback_precedes_the_sync_that_would_detect_the_loss() {
    let start = [Deploy(Db, "b"), Snapshot(Db), Settle, SaveDisk("b"), Write(35), PowerOff("c")];
    let end = [RollBack(Db), Settle, Return, Write(70)];
    check_keeps(2, &[&start[..], &[RevertDisk("b")], &end].concat());
    check_keeps(0, &[&start[..], &end].concat());
}

#[test]
fn move_of_emptied_volume_keeps_its_standby() {
    check_keeps(2, &[Deploy(Db, "b"), Write(35), Empty(Db), Drain("b"), Write(5)]);
}

#[test]
fn moves_and_reboots_keep_no_copy() {
    check_keeps(0, &[Deploy(Db, "b"), Move(Db, "c"), Write(40), PowerOff("c"), Return, Write(40)]);
}

#[test]
fn shutdown_that_reaches_no_server_keeps_the_last_writes() {
    check_keeps(2, &[Deploy(Db, "b"), Disconnect("b"), Write(5), ShutDown("b"), Settle, Return, Write(40)]);
}

#[test]
fn deletion_of_snapshot_on_lost_node_names_a_way_out() {
    check(&[Deploy(Queue, "b"), Snapshot(Queue), Settle, Lose("b"), DeleteSnapshot(Queue)]);
}

#[test]
fn restore_waits_until_restored_state_has_located_the_volume() {
    let moved = [Deploy(Queue, "b"), BackUp, Settle, SaveState, Move(Queue, "a"), Settle];
    check_completes(
        3,
        &[&moved[..], &[PowerOff("c"), RestoreState, Restore(Queue), Write(15), Return]].concat(),
    );
}

#[test]
fn recovery_of_node_that_is_lost_again_names_a_way_out() {
    let report = crate::sim::run(crate::script::Script::random(171));
    assert!(report.violation.is_none(), "\n{report}");
}

#[test]
fn move_loses_no_write_of_a_pod_that_bypasses_the_scheduler() {
    check_completes(1, &[Deploy(Queue, "b"), BypassScheduler(Queue), Move(Queue, "c")]);
}

#[test]
fn restore_names_the_node_that_is_lost_before_the_exchange() {
    let staged = [Deploy(Queue, "b"), BackUp, Settle, DelaySandboxes("b", 20), Restore(Queue), Write(4)];
    let report = check(&[&staged[..], &[Lose("b"), Write(60)]].concat());
    assert!(report.lines.iter().any(|line| line.contains("is waiting for node b")), "\n{report}");
}
