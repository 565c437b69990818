//! Disks that become read-only. The volumes are on node c, and their copies on node b.

use risks::{Extent, Mode};

use super::check;
use crate::report::Report;
use crate::script::Event::{self, *};
use crate::script::Fault;
use crate::script::Set::Db;

const SETUP: [Event; 3] = [MakeWitness("a"), Deploy(Db, "c"), Write(2)];

/// Checks that the set ends on `node`.
#[track_caller]
fn check_ends_on(node: &str, events: &[Event]) -> Report {
    let report = check(&[&SETUP, events].concat());
    assert_eq!(report.running, [(Db, node)], "\n{report}");
    report
}

#[test]
fn copy_is_promoted_as_predicted_and_the_old_volume_is_kept_after_the_repair() {
    let report = check_ends_on("b", &[PredictFailedDisk("c"), RepairDisks, Write(15)]);
    assert_eq!(report.predicted, [(Extent::Bounded, Mode::Automatic)]);
    assert_eq!(report.kept.len(), 2, "\n{report}");
}

#[test]
fn pod_without_automatic_promotion_is_stopped_only_for_a_manual_one() {
    let failure = [DisableFailover, FailDisk("c"), ExpectWhy("is no longer synced"), Write(10)];
    check_ends_on("c", &failure);
    check_ends_on("b", &[&failure[..], &[Promote(Db)]].concat());
}

#[test]
fn copy_is_not_too_old_after_a_late_power_off() {
    let blocked = [CordonAll, FailDisk("c"), ExpectWhy("but it is cordoned"), Write(130), PowerOff("c")];
    check_ends_on("b", &[&blocked[..], &[Write(50), UncordonAll]].concat());
}

/// Repairs the disk and reboots its machine at each of these seconds after the failure.
fn check_repairs(seconds: impl Iterator<Item = u64>) {
    for second in seconds {
        let reboot = [FailDisk("c"), Write(second), PowerOff("c"), RepairDisks, Return, Write(10)];
        let report = check(&[&SETUP[..], &reboot].concat());
        assert_eq!(report.running.len(), 1, "after {second} s:\n{report}");
    }
}

#[test]
fn full_size_reboot_with_a_repaired_disk_leaves_one_writable_copy() {
    check_repairs(3..9);
}

#[test]
#[ignore = "needs /dev/shm"]
fn nightly_failover_survives_each_fault_at_each_step() {
    for fault in Fault::OF_PROCESSES {
        for step in 0.. {
            let events = [FailDisk("c"), Write(2), Inject(fault, step), Write(20), Settle, Return];
            if check_ends_on("b", &events).faults == 0 {
                assert!(step > 0, "no fault was injected");
                break;
            }
        }
    }
}
