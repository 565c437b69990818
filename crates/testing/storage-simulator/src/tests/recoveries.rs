//! Takeovers and disaster recoveries that must continue with a backup.

use plan_core::nodes::DECLARED_OFF;

use super::check;
use crate::script::Event::{self, *};
use crate::script::Set::{Db, Queue};

const START: [Event; 2] = [MakeWitness("c"), KeepBackupsOn("c")];
const BACK_UP: [Event; 4] = [Write(5), BackUp, Settle, Write(2)];

fn count(events: &[&[Event]], text: &str) -> usize {
    check(&events.concat()).lines.iter().filter(|line| line.contains(text)).count()
}

#[test]
fn survivor_that_was_off_continues_with_the_backup_instead_of_its_standby_copy() {
    let end = [TakeOver, Settle, ExpectBackedUp(Db, 1), Return, Write(40)];
    assert_eq!(count(&[&START, &[Deploy(Db, "a"), PowerOff("b")], &BACK_UP, &end], "Some(Err("), 0);
}

#[test]
fn survivor_that_was_off_continues_with_the_backup_instead_of_its_own_volume() {
    let promoted = [Deploy(Db, "b"), Write(5), PowerOff("b"), Write(70), Settle];
    let end = [TakeOver, Settle, ExpectBackedUp(Db, 2), ExpectHeldInTrash(2)];
    assert_eq!(count(&[&START, &promoted, &BACK_UP, &end], "Some(Err("), 0);
}

#[test]
fn no_pod_starts_on_the_older_copy_while_a_takeover_is_interrupted() {
    // After the reset, the comparison and the promotion.
    for text in ["kube-system/takeover", "stead.dev/newer-backup", r#""promote":true"#] {
        let end = [InterruptTakeOver(text), Settle, ExpectBackedUp(Db, 1)];
        check(&[&START[..], &[Deploy(Db, "a"), PowerOff("b")], &BACK_UP, &end].concat());
    }
}

#[test]
fn pod_starts_on_the_returned_node_after_an_abandoned_takeover() {
    // After the reset and the comparison.
    for text in ["kube-system/takeover", "stead.dev/newer-backup"] {
        let end = [AbandonTakeOver(text), Return];
        let report = check(&[&START[..], &[Deploy(Db, "a"), PowerOff("b")], &BACK_UP, &end].concat());
        assert_eq!(report.running, [(Db, "a")], "\n{report}");
    }
}

#[test]
fn copy_of_a_volume_that_the_survivor_has_lost_track_of_is_compared_before_its_promotion() {
    let promoted = [KeepBackupsOn("c"), Deploy(Db, "a"), Write(5), TakeOver, Write(40)];
    let end = [InterruptTakeOver(DECLARED_OFF), Settle, ExpectBackedUp(Db, 2)];
    check(&[&promoted[..], &BACK_UP, &end].concat());
}

#[test]
fn running_survivor_continues_with_a_backup_that_is_later_than_the_last_sync() {
    let end = [Write(2), BackUp, Write(3), TakeOver, Settle, ExpectBackedUp(Db, 1)];
    assert_eq!(count(&[&START, &[Deploy(Db, "a")], &end], "Some(Err("), 0);
}

#[test]
fn repository_on_the_lost_node_stops_only_a_survivor_that_may_have_missed_a_backup() {
    let start = [MakeWitness("c"), Deploy(Db, "a"), BackUp, Settle, Write(40)];
    assert_eq!(count(&[&start, &[TakeOver]], "--skip-backups"), 0);
    for advice in ["`stead takeover a --skip-backups`", "first run: stead patch backuprepository"] {
        assert_eq!(count(&[&start, &[PowerOff("b"), Write(5), TakeOver]], advice), 1);
    }
}

#[test]
fn recovery_from_a_partial_backup_gives_each_group_its_newest_data() {
    let deployed = [MakeWitness("c"), Deploy(Queue, "a"), Deploy(Db, "b"), DisableFailover];
    let partial = [Lose("b"), Write(5), BackUp, Write(120)];
    let recovered = [LoseServer, Reinstall("b"), Settle, ExpectBackedUp(Queue, 1), ExpectBackedUp(Db, 1)];
    let report = check(&[&deployed[..], &BACK_UP, &partial, &recovered].concat());
    assert!(report.ended.iter().any(|(_, phase)| phase == "Partial"), "\n{report}");
    assert_eq!(report.running, [(Queue, "a"), (Db, "b")], "\n{report}");
}

#[test]
fn recovery_takes_the_later_backup_after_a_boot_with_the_clock_ahead() {
    let ahead = [Deploy(Queue, "a"), SetClock("a", 8)];
    let recovered = [LoseServer, Settle, ExpectBackedUp(Queue, 1)];
    check(&[&ahead[..], &BACK_UP, &[SetClock("a", 0)], &BACK_UP, &recovered].concat());
}
