//! The snapshots of related databases. The snapshot before an update owns them, so they expire with it.
//!
//! They follow that snapshot, which has the annotation [`AWAITS_RELATED`] until each of them has ended.
//!
//! **Invariant: one that is not complete by then is deleted first**, because it may contain the migration.

use jiff::Timestamp;
use plan_core::identity::object_ref;
use plan_core::objects::{controller_of, controller_ref, is_terminating, namespace, uid};
use plan_core::update_hold::{self, SNAPSHOT_TIMEOUT, reasons};
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{Action, EventType, Plan, World, template};
use serde_json::json;

use super::history::{self, Entry};
use super::{has_come, new_snapshot};
use crate::backup::Phase;
use crate::group::snapshot::do_plan_expiry;
use crate::group::{self, AWAITS_RELATED, GroupSnapshot};

/// The part of a database's name that fits into the name of its snapshot.
const MAX_PREFIX_LEN: usize = 30;

/// Returns the snapshots of related databases that belong to a snapshot before an update.
pub(super) fn owned<'w>(
    world: &'w World,
    owner: &'w GroupSnapshot,
) -> impl Iterator<Item = &'w GroupSnapshot> {
    let all = world.group_snapshots.owned_by(&owner.metadata).map(|snapshot| &**snapshot);
    all.filter(|snapshot| !is_terminating(&snapshot.metadata))
}

/// Returns the snapshot before an update to which that of a related database belongs.
pub(super) fn owner<'w>(world: &'w World, snapshot: &GroupSnapshot) -> Option<&'w GroupSnapshot> {
    let reference = controller_of(&snapshot.metadata).filter(|owner| owner.kind == "GroupSnapshot")?;
    Some(world.group_snapshots.get(namespace(&snapshot.metadata), &reference.name)?)
}

/// Returns one snapshot of each related database from before the update that has replaced the revision of `entry`. One
/// from before the migration hooks is preferred.
pub fn before_update<'w>(
    world: &'w World,
    entries: &[Entry<'w>],
    entry: &Entry<'w>,
) -> Vec<&'w GroupSnapshot> {
    let mut found: Vec<&GroupSnapshot> = Vec::new();
    let owners = history::all_of_revision(entries, entry.revision.number);
    for snapshot in owners.iter().flat_map(|owner| owned(world, owner.snapshot)) {
        let ns = namespace(&snapshot.metadata);
        let Some(group) = group::of_workload(world, ns, snapshot.workload()) else { continue };
        if snapshot.taken_at().is_some() && !found.iter().any(|other| group.contains(other.workload())) {
            let requested = history::before_hooks(world, &group, entries, entry);
            found.push(requested.map_or(snapshot, |requested| requested.snapshot));
        }
    }
    found
}

/// Returns the snapshots that [`before_update`] leaves out, because their databases no longer exist.
pub fn of_deleted<'w>(world: &'w World, entries: &[Entry<'w>], entry: &Entry<'w>) -> Vec<&'w GroupSnapshot> {
    let owners = history::all_of_revision(entries, entry.revision.number);
    let is_deleted = |snapshot: &GroupSnapshot| {
        group::of_workload(world, namespace(&snapshot.metadata), snapshot.workload()).is_none()
    };
    let snapshots = owners.iter().flat_map(|owner| owned(world, owner.snapshot));
    let mut found: Vec<_> = snapshots.filter(|one| one.taken_at().is_some() && is_deleted(one)).collect();
    found.sort_by_key(|snapshot| snapshot.workload());
    found.dedup_by_key(|snapshot| snapshot.workload().argument());
    found
}

/// Takes the snapshots that `owner` waits for, and releases it once they have ended or are late, but not before
/// `optional_from`.
pub(super) fn do_plan(
    world: &World,
    workload: Workload<'_>,
    owner: &GroupSnapshot,
    optional_from: Timestamp,
    now: Timestamp,
    plan: &mut Plan,
) {
    let missing = missing(world, workload, owner);
    let started = owner.status.completion_time.as_ref().map_or(now, |time| time.0);
    let remaining = SNAPSHOT_TIMEOUT - now.duration_since(started).abs();
    let is_waiting = !missing.is_empty() || owned(world, owner).any(GroupSnapshot::has_work);
    if (!is_waiting || !remaining.is_positive()) && has_come(optional_from, now, plan) {
        let cause = format!("timed out after {} s", SNAPSHOT_TIMEOUT.as_secs());
        return do_plan_release(world, workload, owner, &cause, plan);
    }
    for database in missing {
        // A retry has another owner, whose snapshots must not collide with those that are being deleted.
        let hash = template::hash(format!("{}/{database}", uid(&owner.metadata)).as_bytes());
        let name = format!("{:.MAX_PREFIX_LEN$}-related-{hash}", database.name().replace('.', "-"));
        let mut snapshot = new_snapshot(workload.namespace(), &name, database);
        snapshot["metadata"]["ownerReferences"] = json!([controller_ref(owner)]);
        plan.actions.push(Action::Create(snapshot));
    }
    if remaining.is_positive() {
        plan.requeue(remaining);
    }
}

fn missing<'w>(world: &'w World, workload: Workload<'w>, owner: &'w GroupSnapshot) -> Vec<WorkloadRef<'w>> {
    let databases = update_hold::databases(world, workload).into_iter().map(|one| one.workload.reference());
    databases
        .filter(|database| owned(world, owner).all(|snapshot| snapshot.workload() != *database))
        .collect()
}

/// Lets the update begin. `cause` applies to the snapshots that have neither completed nor failed.
pub(super) fn do_plan_release(
    world: &World,
    workload: Workload<'_>,
    owner: &GroupSnapshot,
    cause: &str,
    plan: &mut Plan,
) {
    let mut skipped =
        Vec::from_iter(missing(world, workload, owner).into_iter().map(|database| (database, cause)));
    for snapshot in owned(world, owner).filter(|snapshot| snapshot.taken_at().is_none()) {
        let has_failed = snapshot.status.phase == Phase::Failed;
        skipped.push((snapshot.workload(), if has_failed { &snapshot.status.message } else { cause }));
        do_plan_expiry(world, snapshot, plan);
    }
    let patch = json!({"metadata": {"uid": uid(&owner.metadata), "annotations": {AWAITS_RELATED: null}}});
    plan.actions.push(Action::Patch { target: object_ref(owner), patch });
    for (database, cause) in skipped {
        let message = format!("Updating without a snapshot of {database}: {cause}");
        plan.record(&workload.object_ref(), EventType::Warning, reasons::SNAPSHOT_FAILED, message);
    }
}
