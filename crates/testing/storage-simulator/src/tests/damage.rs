//! Disks that return wrong data, fail reads, or lack space.

use super::check;
use crate::disk::Role::{self, Live, Standby};
use crate::script::Event::{self, *};
use crate::script::Harm::{self, FlippedBit, LostBlock};
use crate::script::Set::{Db, Queue};

/// Checks the final phases of a script's operations, and that its set runs.
#[track_caller]
fn check_phases(expected: &[&str], events: &[Event]) {
    let report = check(events);
    let phases: Vec<&str> = report.ended.iter().map(|(_, phase)| &**phase).collect();
    assert_eq!((&phases[..], report.running.len()), (expected, 1), "\n{report}");
}

#[test]
fn rollback_repairs_a_snapshot_from_the_volume() {
    let mut events = vec![Deploy(Queue, "a")];
    for harm in Harm::ALL {
        events.extend([
            Snapshot(Queue),
            Settle,
            Damage(Queue, Role::Snapshot, harm),
            RollBack(Queue),
            Settle,
        ]);
    }
    check_phases(&["Completed"; 6], &events);
}

#[test]
fn rollback_to_a_damaged_snapshot_fails_and_changes_nothing() {
    for space in [Write(0), LimitSpace("a")] {
        let damaged = [Damage(Queue, Role::Snapshot, LostBlock), Damage(Queue, Live, FlippedBit)];
        let events =
            [&[Deploy(Queue, "a"), Snapshot(Queue), Settle, space], &damaged[..], &[RollBack(Queue)]];
        check_phases(&["Completed", "Failed"], &events.concat());
    }
}

#[test]
fn rollback_without_space_for_a_copy_repairs_the_volume_and_is_undone() {
    let events = [
        Deploy(Queue, "a"),
        Snapshot(Queue),
        Settle,
        Write(2),
        LimitSpace("a"),
        Damage(Queue, Live, LostBlock),
    ];
    check_phases(&["Completed"; 3], &[&events[..], &[RollBack(Queue), Settle, Undo(Queue)]].concat());
}

#[test]
fn move_repairs_its_standby_copy() {
    let mut events = vec![Deploy(Db, "b")];
    for harm in Harm::ALL {
        events.extend([Write(5), Damage(Db, Standby, harm), MoveToStandby(Db), Settle]);
    }
    check_phases(&["Completed"; 3], &events);
}

#[test]
fn damaged_standby_copy_is_not_promoted() {
    let events = [Deploy(Db, "b"), Write(2), PowerOff("b"), Damage(Db, Standby, FlippedBit), Settle];
    let report = check(&events);
    assert_eq!(report.running, [], "\n{report}");
    check_phases(&[], &[&events[..], &[Return]].concat());
}
