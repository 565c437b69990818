//! Applies a ceiling to the copies that have objects: snapshots and branches.

use jiff::Timestamp;
use plan_core::objects::{delete, guarded_patch, label, name, namespace};
use plan_core::snapshots::group::owner;
use plan_core::snapshots::live_snapshot;
use plan_core::storage::provisioner::PROVISIONER;
use plan_core::{Plan, World};
use serde_json::json;

use super::{Ceiling, Tally, logs};
use crate::copies::from_nanoseconds;
use crate::group::snapshot::{do_plan_expiry, is_being_restored};
use crate::group::{SKIP_TRASH_ANNOTATION, SNAPSHOT_LABEL};

const REMOVED: &str = "is deleted";

/// Returns the writes that delete the snapshots which have reached a ceiling. This visits all snapshots.
pub fn plan(world: &World, ceiling: &Ceiling, tally: &mut Tally) -> Plan {
    let mut plan = Plan::default();
    do_plan_groups(world, ceiling, tally, &mut plan);
    do_plan_single(world, ceiling, tally, &mut plan);
    for branch in world.branches.iter().filter(|branch| branch.status.evicted_from.is_none()) {
        let (ns, branch_name) = (namespace(&branch.metadata), name(&branch.metadata));
        match branch.status.last_refresh_time.as_ref().filter(|_| ceiling.covers(ns)) {
            // It has its users' own work, too.
            Some(time) if time.0 < ceiling.before => {
                let message = "stead removes no branch: refresh or remove it";
                let command = format!("branch refresh {branch_name} -n {ns}");
                tally.keep(format!("branch/{branch_name}"), Some(time.0), message, command);
            }
            Some(time) => tally.stays(time.0),
            None => {}
        }
    }
    plan
}

/// Returns the time of the oldest data in a snapshot of a PVC.
fn oldest_data(
    world: &World,
    ceiling: &Ceiling,
    ns: &str,
    claim: Option<&str>,
    time: Timestamp,
) -> Timestamp {
    let claim = claim.and_then(|claim| world.claims.get(ns, claim));
    let labels = claim.and_then(|claim| claim.metadata.labels.as_ref());
    labels.map_or(time, |labels| logs::oldest_data(world, ceiling, (ns, labels), time))
}

fn do_plan_groups(world: &World, ceiling: &Ceiling, tally: &mut Tally, plan: &mut Plan) {
    for (ns, workload) in world.group_snapshots.workloads().filter(|(ns, _)| ceiling.covers(ns)) {
        for group in world.group_snapshots.of_workload(ns, workload) {
            let Some(taken) = group.taken_at() else { continue };
            let members = world.snapshots.owned_by(&group.metadata);
            let claims = members.map(|member| member.spec.source.persistent_volume_claim_name.as_deref());
            let time =
                claims.map(|claim| oldest_data(world, ceiling, ns, claim, taken)).min().unwrap_or(taken);
            let copy = || format!("groupsnapshot/{} -n {ns}", name(&group.metadata));
            if time >= ceiling.before {
                tally.stays(time);
            } else if is_being_restored(world, group) {
                tally.keep(copy(), Some(time), "a restore reads it", format!("get restores -n {ns}"));
            } else {
                tally.remove(copy(), time, REMOVED);
                do_plan_expiry(world, group, plan);
            }
        }
    }
}

/// Covers the VolumeSnapshots that users have created. Those of CSI drivers are not stead's copies.
fn do_plan_single(world: &World, ceiling: &Ceiling, tally: &mut Tally, plan: &mut Plan) {
    for content in world.snapshot_contents.iter().filter(|content| content.spec.driver == PROVISIONER) {
        let ns = content.spec.volume_snapshot_ref.namespace.as_deref().unwrap_or_default();
        let taken = content.status.as_ref().and_then(|status| status.creation_time).map(from_nanoseconds);
        let snapshot = live_snapshot(world, content);
        let is_member = label(&content.metadata, SNAPSHOT_LABEL).is_some()
            || snapshot.is_some_and(|snapshot| owner(&snapshot.metadata).is_some());
        let Some(taken) = taken.filter(|_| ceiling.covers(ns) && !is_member) else { continue };
        let claim =
            snapshot.and_then(|snapshot| snapshot.spec.source.persistent_volume_claim_name.as_deref());
        let time = oldest_data(world, ceiling, ns, claim, taken);
        if time >= ceiling.before {
            tally.stays(time);
        } else if content.spec.deletion_policy != "Delete" {
            let copy = format!("volumesnapshotcontent/{}", name(&content.metadata));
            let command =
                format!("patch {copy} --type merge -p '{}'", json!({"spec": {"deletionPolicy": "Delete"}}));
            tally.keep(copy, Some(time), "its deletion policy is Retain", command);
        } else if let Some(snapshot) = snapshot {
            let copy = format!("volumesnapshot/{} -n {ns}", name(&snapshot.metadata));
            tally.remove(copy, time, REMOVED);
            let patch = json!({"metadata": {"annotations": {SKIP_TRASH_ANNOTATION: "true"}}});
            plan.actions.extend([guarded_patch(&**content, patch), delete(snapshot)]);
        } else {
            let copy = format!("volumesnapshotcontent/{}", name(&content.metadata));
            tally.keep(copy.clone(), Some(time), "its deletion has not finished", format!("describe {copy}"));
        }
    }
}
