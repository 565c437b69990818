//! Decides which finished rehearsals of a schedule are kept, and which failures still count.
//!
//! **Invariant: a schedule keeps at most one Restore for each existing workload, and [`HISTORY_LIMIT`] more.**

use std::collections::BTreeSet;

use jiff::Timestamp;
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{World, pods};

use crate::restore::{Restore, RestorePhase};

/// The number of recent rehearsals that are kept although they are no workload's last.
const HISTORY_LIMIT: usize = 3;

fn workloads(restore: &Restore) -> impl Iterator<Item = WorkloadRef<'_>> {
    restore.spec.only.iter().filter_map(|entry| WorkloadRef::parse(entry))
}

/// Returns whether each workload of a rehearsal has a later result, which may be that of a manual rehearsal.
pub(in crate::restore) fn is_repeated(world: &World, restore: &Restore) -> bool {
    let later = world.restores.iter().filter(|other| {
        other.source_namespace() == restore.source_namespace()
            && other.metadata.creation_timestamp > restore.metadata.creation_timestamp
            && other.status.phase >= RestorePhase::Completed
            && other.spec.rehearses_backup()
            && !other.spec.dry_run
    });
    let repeated: BTreeSet<_> = later.flat_map(|other| workloads(other)).collect();
    !repeated.is_empty()
        && workloads(restore).all(|workload| repeated.contains(&workload) || has_passed(restore, workload))
}

/// Returns whether a workload has passed a finished rehearsal, even if another has failed it.
pub fn has_passed(restore: &Restore, workload: WorkloadRef<'_>) -> bool {
    restore.status.phase == RestorePhase::Completed
        || restore.status.passed.iter().any(|entry| WorkloadRef::parse(entry) == Some(workload))
}

/// Returns the value of `status.passed` for a failed rehearsal whose copy still exists.
pub fn passed(world: &World, restore: &Restore, now: Timestamp) -> Vec<String> {
    let Some(rehearsal) = &restore.spec.rehearsal else { return Vec::new() };
    let seconds = i32::try_from(rehearsal.min_ready_seconds.unwrap_or(0)).unwrap_or(i32::MAX);
    let ns = restore.target_namespace();
    // The command has not tested the first one.
    let untested = workloads(restore).skip(usize::from(!rehearsal.command.is_empty()));
    let ready = untested.filter_map(|one| Workload::find(world, &ns, one)).filter(|copy| {
        copy.replicas() > 0
            && copy.is_ready()
            && copy.pods(world).into_iter().all(|pod| pods::is_available(pod, seconds, now))
    });
    ready.map(|copy| copy.reference().argument()).collect()
}

/// Returns the finished rehearsals to delete.
pub(super) fn expired<'w>(world: &World, oldest_first: &[&'w Restore]) -> Vec<&'w Restore> {
    let mut seen = BTreeSet::new();
    let mut expired = Vec::new();
    for (age, &restore) in oldest_first.iter().rev().enumerate() {
        let namespace = restore.source_namespace();
        // The newest one stays in any case: it may have failed because its workload does not exist.
        let mut is_last_result = age == 0;
        for workload in workloads(restore) {
            let is_last = seen.insert((namespace, workload));
            is_last_result |= is_last && Workload::find(world, namespace, workload).is_some();
        }
        // The failure of a workload that has been deleted would otherwise be reported without an end.
        let is_history = age < HISTORY_LIMIT
            && (restore.status.phase != RestorePhase::Failed || is_repeated(world, restore));
        if !is_last_result && !is_history {
            expired.push(restore);
        }
    }
    expired
}
