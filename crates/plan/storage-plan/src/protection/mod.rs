//! Gives workloads the snapshots, standby copies and rehearsals that `spec.protection` of a BackupSchedule requests.
//!
//! The plan depends on measured sizes, so `storage-controller` executes it after each measurement. It creates
//! SnapshotSchedules, marks PVs and deletes periodic snapshots; the usual controllers make the copies.
//!
//! **Invariant: no copy is started that would leave no room to run or to restore, and periodic snapshots are deleted
//! before that room runs out.**
//!
//! **Invariant: a standby copy is withdrawn only with its protection, and while its volume's node and disk are
//! available.**

pub mod branches;
mod decide;
mod groups;
mod other_data;
mod periodic;
mod report;
mod space;
mod thin;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::objects::{annotation, delete, guarded_patch, is_terminating, label, name, namespace};
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{Action, EventType, Key, Plan, World};
use serde_json::{Value, json};

pub use self::decide::{OPERATOR_LIMIT, has_own_replication, is_candidate};
pub use self::other_data::OtherData;
pub use self::report::record_errors;
use self::space::Budget;
pub use self::space::{Disk, Usage};
use self::thin::Snapshots;
use crate::backup::{API_VERSION, BackupSchedule, LastBackup, ProtectedWorkload};
use crate::group::GroupSnapshot;
use crate::group::snapshot::do_plan_expiry;

/// The label of the SnapshotSchedules and GroupSnapshots, and the annotation of the PVs, that a protection has added.
pub const LABEL: &str = "stead.dev/protected";
/// The interval of the standby syncs.
pub const STANDBY_INTERVAL: Duration = Duration::from_secs(30);
/// The interval of the snapshots, in minutes.
pub const SNAPSHOT_MINUTES: u32 = 15;
/// The time for which they are kept.
pub const SNAPSHOT_RETENTION: &str = "24h";
/// The part of a workload's name that fits into the name of its SnapshotSchedule.
const MAX_PREFIX_LEN: usize = 32;
/// The part of a custom resource's name that fits there beside a hash.
const MAX_RESOURCE_PREFIX_LEN: usize = 24;

/// The copies that all protections request together.
#[derive(Default)]
struct Desired<'w> {
    /// The field of each SnapshotSchedule's spec that names its workload.
    schedules: BTreeMap<Key, Value>,
    /// The PVs that have standby copies.
    standby: BTreeSet<&'w str>,
    entries: Vec<Entry>,
}

/// The protection of one workload.
struct Entry {
    status: ProtectedWorkload,
    /// A disk of its group on which snapshots are thinned.
    short_disk: Option<usize>,
}

/// The writes of one round.
#[derive(Debug, Default, PartialEq)]
pub struct Round {
    /// The snapshots to delete. They come first, because the workloads may be waiting for their space.
    pub deletions: Vec<Deletion>,
    /// The changes of SnapshotSchedules, PVs and statuses, which are independent of each other.
    pub actions: Vec<Action>,
}

/// The deletion of a periodic snapshot.
#[derive(Debug, PartialEq)]
pub struct Deletion {
    /// The GroupSnapshot.
    pub snapshot: Key,
    /// The reason, for the log.
    pub reason: String,
    /// The writes.
    pub plan: Plan,
}

impl Deletion {
    fn new(world: &World, snapshot: &GroupSnapshot, reason: String) -> Self {
        let mut plan = Plan::default();
        do_plan_expiry(world, snapshot, &mut plan);
        Self { snapshot: Key::from_meta(&snapshot.metadata), reason, plan }
    }
}

/// Returns the sync interval of a volume that has a standby copy regardless of its StorageClass.
pub(crate) fn standby_interval(volume: &PersistentVolume) -> Option<Duration> {
    annotation(&volume.metadata, LABEL).map(|_| STANDBY_INTERVAL)
}

/// Returns whether a schedule protects a workload.
pub fn protects(schedule: &BackupSchedule, workload: Workload<'_>) -> bool {
    selects(schedule, workload.namespace(), workload.reference())
}

/// Like [`protects`], for any kind of workload.
pub fn selects(schedule: &BackupSchedule, namespace: &str, workload: WorkloadRef<'_>) -> bool {
    schedule.covers(namespace)
        && !is_terminating(&schedule.metadata)
        && schedule.spec.protection.as_ref().is_some_and(|protection| protection.selects(workload))
}

/// Returns the last backup that was made of a workload, whether or not it [still counts](crate::backup::coverage).
///
/// A Deployment's is recorded on its PVCs, because a change of its own annotations counts as a new generation.
pub fn recorded_backup(world: &World, workload: Workload<'_>) -> Option<LastBackup> {
    match workload {
        Workload::StatefulSet(set) => LastBackup::of(&set.metadata),
        Workload::Deployment(_) => {
            let claims = workload.claims(world).filter(|claim| !decide::is_excluded(claim));
            claims
                .map(|claim| LastBackup::of(&claim.metadata))
                .min_by_key(|last| last.as_ref().map(|last| last.time))?
        }
    }
}

/// Returns the key of a workload's SnapshotSchedule. A successor with the same name continues its retention.
fn schedule_key(world: &World, namespace: &str, workload: WorkloadRef<'_>) -> Key {
    let name = match Workload::find(world, namespace, workload) {
        Some(found) if workload.name().len() > MAX_PREFIX_LEN => plan_core::update_hold::name_prefix(found),
        _ => short_schedule_name(workload),
    };
    Key::new(namespace, &name)
}

fn short_schedule_name(workload: WorkloadRef<'_>) -> String {
    let argument = workload.argument();
    match workload {
        WorkloadRef::Custom(resource) => {
            let hash = plan_core::template::hash(argument.as_bytes());
            format!("protect-{:.MAX_RESOURCE_PREFIX_LEN$}-{hash}", resource.name.replace('.', "-"))
        }
        _ => format!("protect-{}", argument.replace('/', "-")),
    }
}

/// Returns the writes for all protections of the cluster. `steady_for` is the time for which the clock is known not to
/// have stepped.
pub fn plan(world: &World, usage: &Usage, now: Timestamp, steady_for: SignedDuration) -> Round {
    let snapshots = Snapshots::new(world, usage);
    let mut budget = Budget::new(usage);
    let mut desired = Desired::default();
    if world.backup_schedules.iter().any(|schedule| schedule.spec.protection.is_some()) {
        let groups = groups::protected(world, usage, &snapshots, &mut budget);
        desired = decide::decide(world, &groups, &mut budget, now);
    }
    let mut plan = Plan::default();
    do_plan_schedules(world, &desired, &mut plan);
    for volume in world.volumes.iter() {
        let is_wanted = desired.standby.contains(name(&volume.metadata));
        if is_wanted != standby_interval(volume).is_some() && crate::standby::is_available(world, volume) {
            let patch = json!({"metadata": {"annotations": {LABEL: is_wanted.then_some("true")}}});
            plan.actions.push(guarded_patch(&**volume, patch));
        }
    }
    plan.actions.extend(branches::evictions(world, usage, now));
    plan.actions.extend(report::record_entries(world, usage, &snapshots, &desired.entries));
    Round { deletions: deletions(world, usage, &snapshots, &budget, now, steady_for), actions: plan.actions }
}

fn deletions(
    world: &World,
    usage: &Usage,
    snapshots: &Snapshots<'_>,
    budget: &Budget<'_>,
    now: Timestamp,
    steady_for: SignedDuration,
) -> Vec<Deletion> {
    let expired = periodic::expired(world, now, steady_for).into_iter();
    let mut deletions: Vec<_> =
        expired.map(|snapshot| Deletion::new(world, snapshot, "it has expired".to_owned())).collect();
    for (index, disk) in usage.disks.iter().enumerate() {
        // An old measurement would not show the space that earlier rounds have freed, and all snapshots would go.
        if disk.is_stale || !budget.is_short(index) {
            continue;
        }
        let reason = format!("node {} is short of space", disk.node);
        for snapshot in snapshots.select(index, budget.threshold(index), now) {
            let mut deletion = Deletion::new(world, snapshot, reason.clone());
            if let Some(workload) = Workload::find(world, namespace(&snapshot.metadata), snapshot.workload())
            {
                let message = format!("Deleted a periodic snapshot early: {reason}");
                deletion.plan.record(&workload.object_ref(), EventType::Normal, "SnapshotsThinned", message);
            }
            deletions.push(deletion);
        }
    }
    let mut seen = BTreeSet::new();
    deletions.retain(|deletion| seen.insert(deletion.snapshot.clone()));
    deletions
}

fn do_plan_schedules(world: &World, desired: &Desired<'_>, plan: &mut Plan) {
    for schedule in world.snapshot_schedules.iter().map(|schedule| &**schedule) {
        let meta = &schedule.metadata;
        if label(meta, LABEL).is_some()
            && !is_terminating(meta)
            && !desired.schedules.contains_key(&Key::from_meta(meta))
        {
            plan.actions.push(delete(schedule));
        }
    }
    for (key, workload) in &desired.schedules {
        if world.snapshot_schedules.get(&key.namespace, &key.name).is_none() {
            let mut spec = workload.clone();
            spec["schedule"] = format!("*/{SNAPSHOT_MINUTES} * * * *").into();
            spec["retention"]["keepWithin"] = SNAPSHOT_RETENTION.into();
            let metadata = json!({"name": key.name, "namespace": key.namespace, "labels": {LABEL: "true"}});
            plan.actions.push(Action::Create(
                json!({"apiVersion": API_VERSION, "kind": "SnapshotSchedule", "metadata": metadata, "spec": spec}),
            ));
        }
    }
}
