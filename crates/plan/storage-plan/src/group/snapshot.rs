//! Selects the volumes of a GroupSnapshot, reports its state, and deletes the VolumeSnapshots of failed attempts.
//!
//! **Invariant: the VolumeSnapshots in a status come from one freeze.** Each attempt creates new ones.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::time::human_age;
use jiff::Timestamp;
use plan_core::cause::{BackupWait, StorageWait};
use plan_core::identity::object_ref;
use plan_core::objects::{
    annotation, controller_of, controller_ref, delete, guarded_patch, is_terminating, label, name, namespace,
};
use plan_core::snapshots::content_of;
use plan_core::snapshots::group::owner;
use plan_core::snapshots::types::VolumeSnapshot;
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner;
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{Action, Key, KindName, Object, Plan, Planner, World, update_hold};
use serde_json::{Value, json};

use super::{GroupSnapshot, SCHEDULE_LABEL, SKIP_TRASH_ANNOTATION, SNAPSHOT_LABEL, reasons};
use crate::backup::{API_VERSION, Phase, USER};
use crate::clock::was_written_before;
use crate::copies::Version;
use crate::placement::Location;

/// The annotation of a GroupSnapshot with the [`Version`] of each VolumeSnapshot, as JSON.
const VERSIONS_ANNOTATION: &str = "stead.dev/versions";
/// The number of GroupSnapshots of one namespace that are taken concurrently.
const MAX_CONCURRENT: usize = 2;

/// Returns the PVCs to copy for a workload, as pairs of node and name. Pending PVCs have no data and are left out.
///
/// # Errors
///
/// Returns a message if the workload is missing or has no volumes, or if any volume cannot be copied.
pub fn sources(
    world: &World,
    namespace: &str,
    workload: WorkloadRef<'_>,
) -> Result<Vec<(String, String)>, String> {
    let group = super::of_workload(world, namespace, workload).ok_or_else(|| {
        format!("{workload} does not exist in namespace {namespace}: create it, or correct the name")
    })?;
    let sources = locate(world, namespace, &group.claims)?;
    if sources.is_empty() {
        return Err(format!("{workload} has no bound PVCs, so there is nothing to copy"));
    }
    Ok(sources)
}

/// Like [`sources`], for one snapshot. Before an update, it also has the PVCs that the new template no longer mounts,
/// and none if the workload has only related databases.
///
/// # Errors
///
/// As for [`sources`].
pub fn sources_of(world: &World, snapshot: &GroupSnapshot) -> Result<Vec<(String, String)>, String> {
    let ns = namespace(&snapshot.metadata);
    if snapshot.spec.before_update
        && let Some(workload) = Workload::find(world, ns, snapshot.workload())
    {
        let found = locate(world, ns, &update_hold::claims_before_update(world, workload))?;
        if !found.is_empty() || !update_hold::databases(world, workload).is_empty() {
            return Ok(found);
        }
    }
    sources(world, ns, snapshot.workload())
}

fn locate(
    world: &World,
    namespace: &str,
    claims: &BTreeSet<String>,
) -> Result<Vec<(String, String)>, String> {
    let mut sources = Vec::new();
    for claim in claims.iter().filter_map(|claim| world.claims.get(namespace, claim)) {
        let claim_name = name(&claim.metadata);
        if crate::restore::held_by(claim).is_some() {
            return Err(format!("pvc/{claim_name} is being restored: wait until the restore has finished"));
        }
        if plan_core::phases::claim_phase(claim).is_none_or(|phase| phase == "Pending") {
            continue;
        }
        let volume = volume_of(world, claim)
            .ok_or_else(|| format!("pvc/{claim_name} has lost its volume: restore or delete the PVC"))?;
        if !provisioner::is_provisioned_by_stead(volume) {
            return Err(format!(
                "pvc/{claim_name} does not support snapshots, because stead did not provision its volume: use a backup"
            ));
        }
        // The PV may point at an older copy than the pod's other volumes do.
        if !Location::of(volume).is_confirmed() {
            return Err(format!(
                "pvc/{claim_name} has no writable copy yet: wait until `stead why` no longer lists it"
            ));
        }
        let node = plan_core::scheduling::filter_failures::node_of_volume(volume).unwrap_or_default();
        sources.push((provisioner::node_of(world, volume).unwrap_or(node).to_owned(), claim_name.to_owned()));
    }
    Ok(sources)
}

/// Returns whether a running restore reads the snapshot.
pub(crate) fn is_being_restored(world: &World, group: &GroupSnapshot) -> bool {
    // The name of a snapshot on disk ends with the uid of its VolumeSnapshot.
    let is_part = |copy: &str| {
        let mut parts = world.snapshots.owned_by(&group.metadata);
        parts.any(|part| copy.ends_with(plan_core::objects::uid(&part.metadata)))
    };
    world.restores.iter().any(|restore| {
        restore.is_running()
            && restore.source_namespace() == namespace(&group.metadata)
            && (restore.group_snapshot() == group.metadata.name.as_deref()
                || restore.spec.include.iter().any(|included| included == name(&group.metadata))
                || restore.spec.copies.values().any(|copy| is_part(copy))
                || restore
                    .status
                    .source
                    .iter()
                    .flat_map(|source| source.copies.values())
                    .any(|copy| is_part(copy))
                || restore.spec.snapshots.iter().any(|snapshot| group.status.snapshots.contains(snapshot)))
    })
}

/// Deletes a snapshot and frees its space, unless a restore is using it.
pub(crate) fn do_plan_expiry(world: &World, group: &GroupSnapshot, plan: &mut Plan) {
    if !is_being_restored(world, group) {
        plan.actions
            .extend(world.snapshots.owned_by(&group.metadata).filter_map(|member| skip_trash(world, member)));
        plan.actions.push(delete(group));
    }
}

/// Returns the write after which deleting the snapshot frees its space immediately.
fn skip_trash(world: &World, snapshot: &VolumeSnapshot) -> Option<Action> {
    let content = content_of(world, snapshot)?;
    let meta = &content.metadata;
    (label(meta, SNAPSHOT_LABEL).is_some() && annotation(meta, SKIP_TRASH_ANNOTATION).is_none()).then(|| {
        guarded_patch(content, json!({"metadata": {"annotations": {SKIP_TRASH_ANNOTATION: "true"}}}))
    })
}

/// Returns the write that records the versions that nodes have reported, by the name of the VolumeSnapshot.
pub fn record_versions(group: &GroupSnapshot, versions: &BTreeMap<String, Version>) -> Action {
    let patch = json!({"metadata": {"annotations": {VERSIONS_ANNOTATION: json!(versions).to_string()}}});
    Action::Patch { target: object_ref(group), patch }
}

/// Returns the recorded versions. Release 0.2 has none.
pub(crate) fn versions(group: &GroupSnapshot) -> BTreeMap<String, Version> {
    annotation(&group.metadata, VERSIONS_ANNOTATION)
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

/// The planner of GroupSnapshot objects. The `storage-controller` crate takes the snapshots.
pub struct GroupSnapshotPlanner;

impl Planner for GroupSnapshotPlanner {
    fn name(&self) -> &'static str {
        "group-snapshot-controller"
    }

    fn user(&self) -> &'static str {
        USER
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[(API_VERSION, "GroupSnapshot")]
    }

    fn keys(&self, _world: &World, object: &Object) -> Vec<Key> {
        let meta = object.metadata();
        match object {
            Object::GroupSnapshot(_) => vec![Key::from_meta(meta)],
            Object::VolumeSnapshot(_) => {
                Vec::from_iter(owner(meta).map(|owner| Key::new(namespace(meta), owner)))
            }
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, _now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(group) = world.group_snapshots.get(&key.namespace, &key.name) else { return plan };
        let group = &**group;
        let status = &group.status;
        for member in world.snapshots.owned_by(&group.metadata) {
            let is_current = status.snapshots.iter().any(|current| current == name(&member.metadata));
            if !is_current && !is_terminating(&member.metadata) {
                plan.actions.extend(skip_trash(world, member));
                plan.actions.push(delete(&**member));
            }
        }
        let error = status.message.clone();
        if group.has_work() && error.is_empty() {
            plan.wait(group, group, plan_core::snapshots::reasons::TAKING, StorageWait::SnapshotCopying);
        } else if group.has_work() {
            plan.wait(
                group,
                group,
                plan_core::snapshots::reasons::FAILED,
                StorageWait::SnapshotFailed { error },
            );
        } else if status.phase == Phase::Failed && !group.is_superseded(world) {
            plan.wait(group, group, reasons::FAILED, BackupWait::Failed { error });
        }
        plan
    }

    fn status_summary(&self, _world: &World, object: &Object, now: Timestamp) -> Option<String> {
        let Object::GroupSnapshot(group) = object else { return None };
        Some(match group.status.phase {
            Phase::Failed => format!("failed ({}), and a later snapshot has finished", group.status.message),
            _ => format!("is complete and {} old", human_age(group.taken_at()?, now)),
        })
    }
}

/// The methods of [`GroupSnapshot`] that planners add.
pub trait GroupSnapshotExt {
    /// Returns the VolumeSnapshot of a PVC for an attempt, counted from 1.
    fn new_member(&self, claim: &str, attempt: u32) -> Value;

    /// Returns whether the snapshot must wait for older ones in its namespace.
    fn is_queued(&self, world: &World) -> bool;

    /// Returns whether another snapshot of the set has finished after this one.
    fn is_superseded(&self, world: &World) -> bool;
}

impl GroupSnapshotExt for GroupSnapshot {
    fn new_member(&self, claim: &str, attempt: u32) -> Value {
        let meta = &self.metadata;
        let retry = if attempt > 1 { format!("-attempt{attempt}") } else { String::new() };
        let mut labels = BTreeMap::from([(SNAPSHOT_LABEL, name(meta))]);
        let schedule =
            label(meta, SCHEDULE_LABEL).or(self.spec.before_update.then_some(crate::update::SCHEDULE));
        labels.extend(schedule.map(|schedule| (SCHEDULE_LABEL, schedule)));
        json!({
            "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
            "metadata": {"name": format!("{}-{claim}{retry}", name(meta)), "namespace": namespace(meta),
                "labels": labels, "ownerReferences": [controller_ref(self)]},
            "spec": {"source": {"persistentVolumeClaimName": claim}},
        })
    }

    fn is_queued(&self, world: &World) -> bool {
        // Those of related databases have an owner, and must not make other updates time out.
        let order = |Self { metadata, .. }: &Self| {
            (controller_of(metadata).is_some(), metadata.creation_timestamp.clone(), metadata.name.clone())
        };
        let all = world.group_snapshots.unsettled();
        let all = all.filter(|other| other.metadata.namespace == self.metadata.namespace);
        all.filter(|other| other.has_work() && order(other) < order(self)).count() >= MAX_CONCURRENT
    }

    fn is_superseded(&self, world: &World) -> bool {
        let mut all = world.group_snapshots.of_workload(namespace(&self.metadata), self.workload());
        all.any(|other| {
            other.spec == self.spec
                && other.status.completion_time > self.status.completion_time
                && !was_written_before(&other.metadata, &self.metadata)
        })
    }
}
