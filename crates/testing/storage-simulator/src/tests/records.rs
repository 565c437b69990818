//! Records that are damaged or cannot be read.

use super::check;
use crate::script::Event::*;
use crate::script::RECORDS;
use crate::script::Set::{Db, Orders, Queue};

#[test]
fn last_copy_with_a_damaged_record_is_kept_named_and_promoted_on_request() {
    for record in ["volume.json", "replica.json"] {
        let lost = [Deploy(Db, "b"), Write(2), PowerOff("b"), DamageRecord(Db, record), Lose("b"), Settle];
        let report = check(&[&lost[..], &[Promote(Db)]].concat());
        assert!(report.lines.iter().any(|line| line.contains(&format!("{record} is damaged"))), "\n{report}");
        assert_eq!(report.running.len(), 1, "\n{report}");
    }
}

#[test]
fn sync_repairs_a_damaged_record_only_if_the_position_has_survived() {
    for (record, kept) in [("volume.json", 0), ("replica.json", 1)] {
        let report = check(&[Deploy(Db, "b"), Write(2), DamageRecord(Db, record), Write(70), PowerOff("b")]);
        assert_eq!((report.kept.len(), report.running.len()), (kept, 1), "\n{report}");
    }
}

#[test]
fn unreadable_record_holds_up_only_its_own_volume() {
    let deployed = [MakeWitness("c"), Deploy(Db, "a"), Deploy(Queue, "b"), Deploy(Orders, "a"), Write(5)];
    let report = check(&[&deployed[..], &[FailStandbyReads(Db, "replica.json"), TakeOver]].concat());
    assert_eq!(report.running, [(Queue, "b"), (Orders, "b")], "\n{report}");
    let is_named =
        |line: &String| line.contains("Some(Err(") && line.contains("`stead why pvc/data-db-0 -n default`");
    assert!(report.lines.iter().any(is_named), "\n{report}");
    assert!(report.lines.iter().any(|line| line.contains("replica.json: Input/output error")), "\n{report}");
}

#[test]
fn full_size_failed_read_of_any_record_costs_no_copy() {
    for record in RECORDS {
        let mut events = vec![Deploy(Db, "b"), Write(2), SaveState];
        for node in ["a", "b", "c"] {
            events.extend([FailReads(node, record), RestoreState, Write(35), RepairDisks, Settle]);
        }
        let report = check(&events);
        assert_eq!((&report.running[..], report.kept.len()), (&[(Db, "b")][..], 0), "\n{report}");
    }
}
