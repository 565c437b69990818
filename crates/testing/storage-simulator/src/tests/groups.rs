//! Volumes that must continue from one instant: those of a consistency group, and those of an interrupted restore.

use super::check;
use crate::report::Report;
use crate::script::Event::{self, *};
use crate::script::Fault::Outage;
use crate::script::Set::{Db, Orders, Uploads};

/// The members begin their syncs at different times.
const GROUP_ON_C: [Event; 4] = [Deploy(Orders, "c"), Write(13), Deploy(Uploads, "c"), Write(15)];

/// Checks that both members end on node b, which has their copies. The oracle compares their instants.
#[track_caller]
fn check_promoted(events: &[Event]) -> Report {
    let report = check(&[&[MakeWitness("a")], &GROUP_ON_C[..], events].concat());
    assert_eq!(report.running, [(Orders, "b"), (Uploads, "b")], "\n{report}");
    report
}

#[test]
fn group_fails_over_to_one_node_at_one_instant() {
    let report = check(&[&GROUP_ON_C[..], &[Write(10), PowerOff("c")]].concat());
    let [(_, orders), (_, uploads)] = report.running[..] else { panic!("\n{report}") };
    assert_eq!(orders, uploads, "\n{report}");
}

#[test]
fn group_has_one_instant_if_its_node_is_lost_during_a_commit() {
    for (message, earlier) in [(r#""Prepare""#, 1), (r#""Commit""#, 0), (r#""Commit""#, 1)] {
        let report = check_promoted(&[Inject(Outage("c", message), earlier), Write(35)]);
        assert_eq!(report.faults, 1, "\n{report}");
    }
}

#[test]
fn takeover_promotes_the_group() {
    check_promoted(&[PowerOff("c"), TakeOver]);
}

#[test]
fn member_that_has_moved_away_keeps_running() {
    let report = check(&[&GROUP_ON_C[..], &[Move(Uploads, "a"), Settle, Write(35), PowerOff("c")]].concat());
    assert!(matches!(report.running[..], [(Orders, "a" | "b"), (Uploads, "a")]), "\n{report}");
}

#[test]
#[ignore = "needs /dev/shm"]
fn nightly_group_has_one_instant_if_its_node_is_lost_at_any_step_of_a_sync() {
    for step in 0.. {
        if check_promoted(&[Inject(Outage("c", ""), step), Write(30), PowerOff("c")]).faults == 0 {
            return assert!(step > 0, "no fault was injected");
        }
    }
}

/// Loses node c after a rollback has staged both volumes, and exchanged the first.
#[track_caller]
fn check_interrupted_restore(events: &[Event], node: &str, phase: Option<&str>) {
    let setup = [MakeWitness("a"), Deploy(Db, "c"), Snapshot(Db), Settle, Write(35)];
    let interrupted = [Inject(Outage("c", "replace-volume"), 3), RollBack(Db), Write(70)];
    let report =
        check(&[&setup[..], &interrupted, &[ExpectWhy("before its volume was restored")], events].concat());
    assert_eq!(report.running, [(Db, node)], "\n{report}");
    let restore = report.ended.iter().find(|(name, _)| name.starts_with("restore"));
    assert_eq!(restore.map(|(_, phase)| phase.as_str()), phase, "\n{report}");
}

#[test]
fn restore_that_lost_its_node_between_two_exchanges_completes_when_that_returns() {
    check_interrupted_restore(&[Return], "c", Some("Completed"));
}

#[test]
fn promotion_ends_a_restore_that_lost_its_node_between_two_exchanges() {
    check_interrupted_restore(&[Promote(Db), Settle, Return, Write(10)], "b", Some("Failed"));
}

#[test]
fn takeover_ends_a_restore_that_lost_its_node_between_two_exchanges() {
    // The operator follows no operation across a takeover, but it waits for the restore to end.
    check_interrupted_restore(&[TakeOver], "b", None);
}
