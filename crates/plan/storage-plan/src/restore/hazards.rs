//! The consequences of a restore that only the user can accept.

mod groups;
mod retained;
#[cfg(test)]
mod tests;
mod versions;

use k8s_openapi::api::core::v1::Pod;
use plan_core::World;
use plan_core::inventory::{self, Storage};
use plan_core::objects::name;
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::storage::inventory::pods_using_claim;
use plan_core::workload::Workload;
pub use stead_api::change::{ChangePlan, Hazard};

use super::check::Selected;
use super::{Restore, RestoreSpec};
use crate::backup::excluded_paths;
use crate::failover::{promotes, replication_warning};
use crate::volume_move::VolumeMoveSpec;
pub use versions::{
    kept_resource, migrated_databases, not_reverted, other_version, outdated_objects, stop_if_chosen,
};

/// Only some of the PVCs that must be consistent with each other get other data.
pub const PARTIAL_GROUP: &str = "PartialGroup";
/// Another workload loses its own data, because it shares a PVC with the selected one.
pub const OTHER_WORKLOAD: &str = "OtherWorkload";
/// Another workload gets the old values of a Secret or ConfigMap that it shares with the selected one.
pub const SHARED_OBJECT: &str = "SharedObject";
/// A member of the group cannot be stopped.
pub const RUNNING_MEMBER: &str = "RunningMember";
/// The data is started with another version than the one that wrote it.
pub const OTHER_VERSION: &str = "OtherVersion";
/// An older version would start beside a database that keeps its data.
pub const MIGRATED_DATABASE: &str = "MigratedDatabase";
/// A newer copy exists of lost volumes, or in a repository that does not respond.
pub const NEWER_COPY: &str = "NewerCopy";
/// The PV of a deleted PVC is not stead's, and may still have newer data.
pub const RETAINED_VOLUME: &str = "RetainedVolume";
/// A pod loses data that is in no PVC.
pub const DATA_OUTSIDE_VOLUMES: &str = "DataOutsideVolumes";
/// A GitOps tool in another cluster would apply the reverted objects again.
pub const EXTERNAL_MANAGER: &str = "ExternalManager";

/// The hazards that a takeover accepts. It continues from a backup that is newer than the data, so it has no
/// alternative.
pub const OF_TAKEOVER: [&str; 7] = [
    PARTIAL_GROUP,
    SHARED_OBJECT,
    OTHER_WORKLOAD,
    RUNNING_MEMBER,
    MIGRATED_DATABASE,
    DATA_OUTSIDE_VOLUMES,
    EXTERNAL_MANAGER,
];

/// Returns a hazard whose only choice is to accept it, with this result.
pub fn new(reason: &str, message: impl Into<String>, result: &str) -> Hazard {
    acceptable(Hazard::new(reason, message), result)
}

/// Adds the choice that puts the hazard's reason into `spec.accept`.
pub fn acceptable(hazard: Hazard, result: &str) -> Hazard {
    let reason = hazard.reason.clone();
    hazard.with_choice(&["--accept", &reason], result)
}

/// Returns the hazards that stop a restore. Rehearsals and branches have none, because they change only copies.
pub fn unaccepted(spec: &RestoreSpec, mut hazards: Vec<Hazard>) -> Vec<Hazard> {
    let is_disposable = spec.rehearsal.is_some() || spec.branch.is_some();
    hazards.retain(|hazard| !is_disposable && !spec.accept.contains(&hazard.reason));
    let mut distinct = Vec::new();
    for hazard in hazards {
        // An undo reverses exactly the part that the user has accepted.
        let is_reversal = spec.undo.is_some() && hazard.reason == PARTIAL_GROUP;
        if !is_reversal && !distinct.contains(&hazard) {
            distinct.push(hazard);
        }
    }
    distinct
}

/// Returns the message of a Restore or VolumeMove that fails because of these hazards, if there are any.
pub fn refusal(hazards: &[Hazard]) -> Option<String> {
    let sentence =
        |hazard: &Hazard| format!("{} (to continue, add {} to spec.accept)", hazard.message, hazard.reason);
    (!hazards.is_empty()).then(|| Vec::from_iter(hazards.iter().map(sentence)).join("; "))
}

/// Returns the changes and the hazards that a Restore has reported.
pub fn plan(restore: &Restore) -> ChangePlan {
    let status = &restore.status;
    let mut plan = ChangePlan { hazards: status.hazards.clone(), ..ChangePlan::default() };
    for volume in &status.volumes {
        let replaced = "its pods are stopped, and its current data moves to the trash";
        let effect = match (volume.had_data, &*excluded_paths::list(&volume.excluded_paths)) {
            (true, "") => replaced.to_owned(),
            (false, "") => "new volume".to_owned(),
            (true, paths) if !restore.is_copy() => {
                format!("{replaced}; excluded from the backup and left alone: {paths}")
            }
            (true, paths) => format!("{replaced}; excluded from the backup: {paths}"),
            (false, paths) => format!("new volume; excluded from the backup: {paths}"),
        };
        plan.add_effect(format!("pvc/{}", volume.claim), effect);
    }
    for object in &status.reverted {
        plan.add_effect(object, "reverted");
    }
    for workload in status.stopped.iter().filter(|one| !status.reverted.contains(one)) {
        plan.add_effect(workload, "stopped during the restore");
    }
    plan
}

/// Returns the hazards of replacing the data of the selected PVCs.
pub fn of_volumes(world: &World, restore: &Restore, source: &Selected<'_>) -> Vec<Hazard> {
    if restore.is_copy() {
        return Vec::new();
    }
    let mut hazards = groups::partial(world, restore, source);
    hazards.extend(retained::passed_over(world, restore.source_namespace(), source));
    let pods =
        source.claims.iter().flat_map(|claim| pods_using_claim(world, restore.source_namespace(), claim));
    hazards.extend(pods.filter_map(of_restart));
    hazards
}

/// Returns the hazard of restarting a pod that has data in its containers.
pub fn of_restart(pod: &Pod) -> Option<Hazard> {
    let paths = inventory::of_pod(pod);
    let list = inventory::list(paths.iter().filter(|path| path.storage == Storage::Container));
    let pod = name(&pod.metadata);
    let message =
        format!("pod/{pod} has data that no copy has and no undo returns: {list}; save it with `stead cp`");
    (!list.is_empty()).then(|| new(DATA_OUTSIDE_VOLUMES, message, "deletes that data"))
}

/// Returns the hazards of moving a PVC's pods to another node, except for those that the request accepts.
pub fn of_move(world: &World, namespace: &str, spec: &VolumeMoveSpec) -> Vec<Hazard> {
    if spec.accept.iter().any(|reason| reason == DATA_OUTSIDE_VOLUMES) {
        return Vec::new();
    }
    let messages = pods_using_claim(world, namespace, &spec.claim_name).filter_map(inventory::move_warning);
    messages.map(|message| new(DATA_OUTSIDE_VOLUMES, message, "starts the pod without that data")).collect()
}

/// Returns the hazard of promoting the standby copy of one replica, unless its set has opted in.
pub fn of_promotion(world: &World, namespace: &str, claim: &str) -> Option<Hazard> {
    let set =
        world.stateful_sets.in_namespace(namespace).find(|set| ordinal_of_claim(set, claim).is_some())?;
    let message = replication_warning(set).filter(|_| !promotes(world, Workload::StatefulSet(set)))?;
    Some(new(PARTIAL_GROUP, message, "promotes this replica"))
}
