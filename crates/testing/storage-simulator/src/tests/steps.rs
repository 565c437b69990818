//! Injects each fault at each step of each operation.

use super::check;
use crate::disk::Role;
use crate::script::Event::{self, *};
use crate::script::Set::Db;
use crate::script::{Fault, Harm};

/// The number of rounds that share a cluster.
const ROUNDS: usize = 6;
/// The distance between the steps that the default tier tries.
const STRIDE: usize = 23;

/// Repeats `before` and `operation` with a fault at every `stride`-th step, until the operation has no such step.
/// A stride above 1 stops after two steps.
fn sweep([setup, before, operation]: [&[Event]; 3], faults: &[Fault], stride: usize) {
    let mut injections = (stride as u64 / 2..).step_by(stride).zip(faults.iter().cycle());
    let (rounds, mut total) = (if stride == 1 { ROUNDS } else { 2 }, 0);
    loop {
        let mut events = [&[Deploy(Db, "b")], setup, &[Settle]].concat();
        for (step, fault) in injections.by_ref().take(rounds) {
            events.extend([before, &[Inject(*fault, step)], operation, &[Settle, Return]].concat());
        }
        let report = check(&events);
        assert_eq!(report.running.len(), 1, "\n{report}");
        total += report.faults;
        if report.faults == 0 || stride > 1 {
            println!("{faults:?}: {total} steps");
            return assert!(total > 0, "no fault was injected:\n{report}");
        }
    }
}

macro_rules! sweeps {
    ($($name:ident: $setup:expr, $before:expr, $operation:expr;)*) => {$(
        mod $name {
            use super::*;

            #[test]
            fn survives_faults_at_some_steps() {
                sweep([&$setup, &$before, &$operation], &[Fault::LostResponse, Fault::LeaderCrash], STRIDE);
            }

            #[test]
            #[ignore = "needs /dev/shm"]
            fn nightly_survives_each_fault_at_each_step() {
                for fault in Fault::OF_PROCESSES.into_iter().chain([Fault::FullDisk]) {
                    sweep([&$setup, &$before, &$operation], &[fault], 1);
                }
            }
        }
    )*};
}

sweeps! {
    backup_and_prune: [], [], [BackUp, Write(5), Prune];
    snapshot: [], [DeleteSnapshot(Db)], [Snapshot(Db)];
    rollback: [Snapshot(Db)], [], [RollBack(Db)];
    patch: [Snapshot(Db), Settle, LimitSpace("b")], [], [RollBack(Db)];
    undo: [Snapshot(Db)], [RollBack(Db), Settle], [Undo(Db)];
    restore: [BackUp], [], [Restore(Db)];
    patch_from_backup: [Snapshot(Db), Settle, BackUp, Settle, LimitSpace("b")], [], [Restore(Db)];
    drain: [], [], [Drain("db")];
    sync_and_promotion: [], [Write(2), Move(Db, "b"), Settle, Write(5)], [Write(30), PowerOff("b")];
    reverted_disk: [], [SaveDisk("b"), Write(35)], [RevertDisk("b"), Write(10)];
    state_restore: [], [SaveState, Drain("db")], [RestoreState, Write(5)];
    recovery: [], [Move(Db, "a"), Settle, BackUp, Write(35)], [LoseServer];
}

#[test]
#[ignore = "needs /dev/shm"]
fn nightly_damage_at_each_step_is_not_passed_on() {
    sweep(
        [&[], &[Snapshot(Db), Settle], &[RollBack(Db)]],
        &Harm::ALL.map(|harm| Fault::Damage(Role::Snapshot, harm)),
        1,
    );
    sweep(
        [&[], &[Write(5)], &[MoveToStandby(Db)]],
        &Harm::ALL.map(|harm| Fault::Damage(Role::Standby, harm)),
        1,
    );
}
