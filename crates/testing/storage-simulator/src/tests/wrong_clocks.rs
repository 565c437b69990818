//! Machines whose clocks step. The oracle reads no clock, so it requires the same copy as with right ones.

use super::check;
use crate::script::Event::*;
use crate::script::Set::{Db, Queue};

#[test]
fn recovery_uses_the_standby_copy_although_the_backup_is_dated_later() {
    let backed_up = [Deploy(Db, "a"), SetClock("a", 2), BackUp, Settle, SetClock("a", 0)];
    let report = check(&[&backed_up[..], &[Write(40), LoseServer]].concat());
    assert!(matches!(report.running[..], [(Db, "b" | "c")]), "\n{report}");
}

#[test]
fn restore_takes_the_later_snapshot_after_a_boot_with_a_wrong_clock() {
    for hours in [8, -8] {
        let mut events = vec![Deploy(Queue, "a")];
        for error in [0, hours, 0] {
            events.extend([PowerOff("a"), SetClock("a", error), Return, Settle, Snapshot(Queue), Settle]);
            events.extend([Write(2), RestoreNewest(Queue), Settle]);
        }
        let report = check(&events);
        assert!(report.ended.iter().all(|(_, phase)| phase == "Completed"), "\n{report}");
    }
}

#[test]
fn steps_of_the_clocks_set_no_copy_aside() {
    let mut events = vec![Deploy(Db, "b")];
    for (hours, target) in [(-72, "c"), (72, "b")] {
        events.extend([SetClock("a", hours), SetClock(target, -hours), Write(35), Move(Db, target), Settle]);
    }
    let report = check(&events);
    assert_eq!((&report.running[..], report.kept.len()), (&[(Db, "b")][..], 0), "\n{report}");
}

#[test]
fn restore_ends_although_the_clock_steps_back_meanwhile() {
    let report = check(&[Deploy(Queue, "a"), Snapshot(Queue), Settle, RollBack(Queue), SetClock("a", -72)]);
    assert_eq!(report.ended.last().map(|(_, phase)| &**phase), Some("Completed"), "\n{report}");
}
