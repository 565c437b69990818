//! Snapshots before updates, from which an update can be undone together with its data.
//!
//! `plan_core::update_hold` keeps the update waiting. This planner creates the GroupSnapshot, lets the update pass if
//! an optional one fails, and expires old ones. [`databases`] adds the snapshots of related databases. [`baseline`] and
//! [`saved`] keep the objects that belong to the data, and [`record`] does so for all other snapshots.
//!
//! **Invariant: a snapshot that an update did not wait for is deleted**, because it may contain the migration.

pub mod baseline;
pub mod databases;
pub mod history;
pub mod preparation;
pub mod record;
pub mod saved;

use std::collections::BTreeSet;

use apimachinery::annotations::{SKIP_SNAPSHOT, SNAPSHOT_BEFORE_UPDATE};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::objects::{annotation, is_terminating, label, name, namespace};
use plan_core::replacement::order::Unprepared;
use plan_core::update_hold::{self, PendingUpdate, SNAPSHOT_TIMEOUT};
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{Action, EventType, Key, Object, Plan, Planner, RejectedWrite, World};
use serde_json::{Value, json};

use crate::backup::{API_VERSION, Phase};
use crate::group::snapshot::{do_plan_expiry, is_being_restored};
use crate::group::{AWAITS_RELATED, GroupSnapshot, SCHEDULE_LABEL};

const USER: &str = "system:serviceaccount:kube-system:update-snapshot-controller";
/// The value of [`SCHEDULE_LABEL`] for these snapshots, which no schedule can have as its name. Like scheduled ones,
/// they leave a reserve on the disk, and backups omit them.
pub(crate) const SCHEDULE: &str = "before_update";

/// Returns whether the snapshot was taken at the change of the template, and not on request before it.
pub fn is_automatic(snapshot: &GroupSnapshot) -> bool {
    is_before_update(&snapshot.metadata)
}

/// Returns whether an automatic GroupSnapshot, or any VolumeSnapshot, was taken for an update.
pub fn is_before_update(snapshot: &ObjectMeta) -> bool {
    label(snapshot, SCHEDULE_LABEL) == Some(SCHEDULE)
}

fn key_of(namespace: &str, workload: WorkloadRef<'_>) -> Key {
    Key::new(namespace, &workload.argument())
}

fn find<'w>(world: &'w World, key: &Key) -> Option<Workload<'w>> {
    Workload::find(world, &key.namespace, WorkloadRef::parse(&key.name)?)
}

/// Returns the keys of the workloads that `object` is, or that it protects.
fn workload_keys(world: &World, object: &Object) -> Vec<Key> {
    let workload = match object {
        Object::StatefulSet(set) => Workload::StatefulSet(set),
        Object::Deployment(deployment) => Workload::Deployment(deployment),
        Object::BackupSchedule(schedule) => {
            // An application without volumes has no entry, but follows the protection of its database.
            let namespaces =
                BTreeSet::from_iter(schedule.status.protected.iter().map(|entry| &entry.namespace));
            let workloads = namespaces.into_iter().flat_map(|ns| Workload::in_namespace(world, ns));
            return workloads.map(|workload| key_of(workload.namespace(), workload.reference())).collect();
        }
        _ => return Vec::new(),
    };
    let is_relevant = annotation(workload.metadata(), SNAPSHOT_BEFORE_UPDATE).is_some()
        || update_hold::policy(world, workload).is_some()
        || PendingUpdate::of(world, workload).is_some();
    Vec::from_iter(is_relevant.then(|| key_of(workload.namespace(), workload.reference())))
}

/// Returns the keys of the updates that wait for related databases, if `object` is a workload and so may be one.
fn held_beside(world: &World, object: &Object) -> Vec<Key> {
    let ns = namespace(object.metadata());
    let is_workload = matches!(object, Object::StatefulSet(_) | Object::Deployment(_));
    if !is_workload || world.group_snapshots.in_namespace(ns).next().is_none() {
        return Vec::new();
    }
    let unobserved = Workload::in_namespace(world, ns).filter(|workload| !workload.is_observed());
    let held =
        unobserved.filter(|workload| history::all(world, *workload).any(GroupSnapshot::awaits_related));
    held.map(|workload| key_of(ns, workload.reference())).collect()
}

/// Returns the time from which `snapshot` need not wait for related databases. No update waits for a requested one.
fn optional_from(pending: Option<&PendingUpdate<'_>>, snapshot: &GroupSnapshot) -> Timestamp {
    let update = pending.filter(|update| update.snapshot_name == name(&snapshot.metadata));
    update.map_or(Timestamp::MIN, |update| update.optional_from)
}

/// Returns whether `time` has come, and requeues for it otherwise. The maximum never comes.
fn has_come(time: Timestamp, now: Timestamp, plan: &mut Plan) -> bool {
    if now < time && time < Timestamp::MAX {
        plan.requeue(time.duration_since(now));
    }
    time <= now
}

/// The planner. A key names a workload, such as `sts/db`.
pub struct UpdateSnapshotPlanner;

impl Planner for UpdateSnapshotPlanner {
    fn name(&self) -> &'static str {
        "update-snapshot-controller"
    }

    fn user(&self) -> &'static str {
        USER
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let key = |snapshot: &GroupSnapshot| {
            snapshot.spec.before_update.then(|| key_of(namespace(&snapshot.metadata), snapshot.workload()))
        };
        match object {
            Object::GroupSnapshot(snapshot) => {
                Vec::from_iter(key(databases::owner(world, snapshot).unwrap_or(snapshot)))
            }
            Object::Restore(restore) => world
                .group_snapshots
                .in_namespace(restore.source_namespace())
                .filter_map(|found| key(found))
                .collect(),
            _ => {
                let mut keys = workload_keys(world, object);
                keys.extend(held_beside(world, object));
                keys
            }
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(workload) = find(world, key) else { return plan };
        let pending = PendingUpdate::of(world, workload);
        let skipped = annotation(workload.metadata(), SKIP_SNAPSHOT);
        let is_abandoned = |snapshot: &GroupSnapshot| {
            let name = name(&snapshot.metadata);
            is_automatic(snapshot)
                && pending.as_ref().is_none_or(|update| update.snapshot_name != name)
                && (snapshot.taken_at().is_none() || snapshot.awaits_related() || skipped == Some(name))
        };
        for snapshot in history::all(world, workload).filter(|snapshot| !is_terminating(&snapshot.metadata)) {
            if is_abandoned(snapshot) {
                do_plan_removal(world, snapshot, &mut plan);
            } else if snapshot.awaits_related() && snapshot.taken_at().is_some() {
                let from = optional_from(pending.as_ref(), snapshot);
                databases::do_plan(world, workload, snapshot, from, now, &mut plan);
            }
        }
        for snapshot in history::expired(world, workload) {
            do_plan_removal(world, snapshot, &mut plan);
        }
        if let Some(update) = pending {
            do_plan_snapshot(world, &update, now, &mut plan);
        }
        plan
    }

    /// A quota or an admission rule must not hold an update for an optional snapshot.
    fn plan_after_rejection(
        &self,
        rejection: &RejectedWrite,
        world: &World,
        key: &Key,
        now: Timestamp,
    ) -> Plan {
        let mut plan = Plan::default();
        let Some(workload) = find(world, key) else { return plan };
        let held = PendingUpdate::held(world, workload);
        let mut complete = history::all(world, workload).filter(|snapshot| snapshot.taken_at().is_some());
        match (complete.find(|snapshot| snapshot.awaits_related()), &held) {
            (Some(owner), _) if optional_from(held.as_ref(), owner) <= now => {
                databases::do_plan_release(world, workload, owner, &rejection.message, &mut plan);
            }
            (_, Some(update)) if update.optional_from <= now => {
                do_plan_skip(update, &rejection.message, &mut plan);
            }
            (_, Some(_)) => {
                let reason = update_hold::reasons::SNAPSHOT_FAILED;
                plan.record(&workload.object_ref(), EventType::Warning, reason, rejection.message.clone());
            }
            (_, None) => {}
        }
        plan
    }
}

/// Deletes a snapshot together with those of the related databases, unless a restore reads any of them.
fn do_plan_removal(world: &World, snapshot: &GroupSnapshot, plan: &mut Plan) {
    let all = Vec::from_iter(databases::owned(world, snapshot).chain([snapshot]));
    if !all.iter().any(|one| is_being_restored(world, one)) {
        all.into_iter().for_each(|one| do_plan_expiry(world, one, plan));
    }
}

fn new_snapshot(namespace: &str, name: &str, workload: WorkloadRef<'_>) -> Value {
    let metadata = json!({"name": name, "namespace": namespace, "labels": {SCHEDULE_LABEL: SCHEDULE}});
    json!({"apiVersion": API_VERSION, "kind": "GroupSnapshot", "metadata": metadata, "spec": workload.to_spec()})
}

fn do_plan_snapshot(world: &World, update: &PendingUpdate<'_>, now: Timestamp, plan: &mut Plan) {
    let Some(snapshot) = update.snapshot else {
        let workload = update.workload;
        // The old pod keeps writing until the new one could start, and an undo would lose those writes.
        if Unprepared::of(world, workload).is_some() {
            return;
        }
        let mut snapshot = new_snapshot(workload.namespace(), &update.snapshot_name, workload.reference());
        snapshot["spec"]["beforeUpdate"] = true.into();
        if !update_hold::databases(world, workload).is_empty() {
            snapshot["metadata"]["annotations"][AWAITS_RELATED] = "true".into();
        }
        return plan.actions.push(Action::Create(snapshot));
    };
    if snapshot.taken_at().is_some() || !has_come(update.optional_from, now, plan) {
        return;
    }
    let created = snapshot.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
    let remaining = SNAPSHOT_TIMEOUT - now.duration_since(created).abs();
    if snapshot.status.phase == Phase::Failed {
        do_plan_skip(update, &snapshot.status.message, plan);
    } else if remaining.is_positive() {
        plan.requeue(remaining);
    } else {
        do_plan_skip(update, &format!("timed out after {} s", SNAPSHOT_TIMEOUT.as_secs()), plan);
    }
}

fn do_plan_skip(update: &PendingUpdate<'_>, cause: &str, plan: &mut Plan) {
    let target = update.workload.object_ref();
    let patch =
        json!({"metadata": {"uid": target.uid, "annotations": {SKIP_SNAPSHOT: update.snapshot_name}}});
    plan.actions.push(Action::Patch { target: target.clone(), patch });
    let message = format!("Updating without a snapshot: {cause}");
    plan.record(&target, EventType::Warning, update_hold::reasons::SNAPSHOT_FAILED, message);
}
