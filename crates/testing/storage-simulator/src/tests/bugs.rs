//! Each check detects a deliberate bug.

use crate::disk::Role;
use crate::report::Rule;
use crate::script::Event::{self, *};
use crate::script::Set::{Db, Queue};
use crate::script::{Bug, Harm, Script};
use crate::sim;

#[track_caller]
fn check(bug: Bug, events: &[Event], expected: Rule) {
    let report = sim::run(Script { events: events.to_vec(), bug: Some(bug), ..Script::default() });
    assert_eq!(report.violation.as_ref().map(|(rule, _)| *rule), Some(expected), "\n{report}");
}

#[test]
fn deleted_copy_is_detected() {
    let events = [Deploy(Db, "b"), Write(5), PowerOff("b"), Settle, Return, Write(10)];
    check(Bug::SupersededCopyIsDeleted, &events, Rule::Destroyed);
}

#[test]
fn deleted_backup_is_detected() {
    check(Bug::PruneRemovesEverything, &[Deploy(Queue, "a"), BackUp, Settle, Prune], Rule::Destroyed);
}

#[test]
fn start_on_outdated_copy_is_detected() {
    let events =
        [Deploy(Db, "b"), Write(5), SaveState, PowerOff("b"), Settle, RestoreState, Write(5), Return];
    check(Bug::NodeIgnoresPlacement, &events, Rule::PassedOver);
}

#[test]
fn state_that_is_not_verified_after_its_restore_is_detected() {
    let events =
        [Deploy(Db, "b"), Write(5), SaveState, PowerOff("b"), Settle, RestoreState, Write(5), Return];
    check(Bug::RestoreIsNotVerified, &events, Rule::PassedOver);
}

#[test]
fn write_during_a_handoff_is_detected() {
    let events = [Deploy(Queue, "b"), BypassScheduler(Queue), Move(Queue, "c")];
    check(Bug::SourceIsNotLocked, &events, Rule::PassedOver);
}

#[test]
fn damage_that_is_passed_on_is_detected() {
    let events = [Deploy(Db, "b"), Write(2), PowerOff("b"), Damage(Db, Role::Standby, Harm::FlippedBit)];
    check(Bug::ChecksumsAreLost, &events, Rule::Corrupted);
}

#[test]
fn second_writer_is_detected() {
    check(Bug::NodeIgnoresFence, &[Deploy(Db, "b"), Write(5), Disconnect("b"), Write(90)], Rule::TwoWriters);
}

#[test]
fn false_success_is_detected() {
    let events = [Deploy(Queue, "a"), Snapshot(Queue), Settle, RollBack(Queue)];
    check(Bug::CommitIsSkipped, &events, Rule::FalseSuccess);
}

#[test]
fn volumes_from_two_instants_are_detected() {
    check(
        Bug::CommitSkipsOneVolume,
        &[Deploy(Db, "a"), Snapshot(Db), Settle, RollBack(Db)],
        Rule::Inconsistent,
    );
}

#[test]
fn endless_operation_is_detected() {
    let events = [Deploy(Queue, "a"), Snapshot(Queue), Settle, DeleteSnapshot(Queue)];
    check(Bug::SnapshotIsNeverDeleted, &events, Rule::Stuck);
}

#[test]
fn sync_over_newer_standby_is_detected() {
    let events = [Deploy(Db, "b"), Write(35), Empty(Db), Write(70)];
    check(Bug::SyncLeavesNoMark, &events, Rule::Destroyed);
}

#[test]
fn positions_alone_detect_a_reverted_disk() {
    let events = vec![Deploy(Db, "b"), Write(2), SaveDisk("b"), Write(35), RevertDisk("b"), Write(70)];
    let report = sim::run(Script { events, bug: Some(Bug::SyncLeavesNoMark), ..Script::default() });
    assert_eq!((&report.violation, report.kept.len()), (&None, Db.claims().len()), "\n{report}");
}
