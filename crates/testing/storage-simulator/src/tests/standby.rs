//! Standby copies that lose their space or their objects. The volumes are on node c, and their copies on node b.

use super::check;
use crate::script::Event::{self, *};
use crate::script::Set::Db;

/// Checks that the set ends on the node of its copies.
#[track_caller]
fn check_promoted(events: &[Event]) {
    let report = check(&[&[MakeWitness("a"), Deploy(Db, "c"), Write(2)], events].concat());
    assert_eq!(report.running, [(Db, "b")], "\n{report}");
}

#[test]
fn full_disk_pauses_the_syncs_and_keeps_the_copy() {
    let paused = [FillDisk("b"), ExpectWhy("its syncs are paused until the changes fit on node b")];
    let resumed = [FreeDisk("b"), ExpectWhy("is on node b, and is ")];
    check_promoted(
        &[&paused[..], &resumed, &paused, &[Write(100), Lose("c"), ExpectWhy("volume promote"), Promote(Db)]]
            .concat(),
    );
}

#[test]
fn copy_that_is_withdrawn_just_after_its_source_died_is_promoted() {
    check_promoted(&[PowerOff("c"), WithdrawStandby, ExpectWhy("was found on a disk"), Promote(Db)]);
}

#[test]
fn takeover_promotes_a_copy_whose_object_was_deleted() {
    check_promoted(&[PowerOff("c"), DeleteStandby, TakeOver]);
}
