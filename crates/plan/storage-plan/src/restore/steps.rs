//! Chooses the next step of a restore.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use plan_core::holds::is_stopped_by;
use plan_core::identity::object_ref;
use plan_core::objects::{annotation, controller_of, delete, guarded_patch, is_terminating, name};
use plan_core::pods::{address, container_statuses, is_terminal, node_name};
use plan_core::storage::SELECTED_NODE;
use plan_core::storage::inventory::{pod_uses_claim, pods_using_claim};
use plan_core::storage::matching::{is_bound, volume_of};
use plan_core::workload::Workload;
use plan_core::{Action, Key, ObjectRef, World, jobs};
use serde_json::json;

use super::{HOLD, Restore, RestorePhase, RestoreWait, held_by, placement, promoted};

/// The number of restarts at which the rehearsal of an update fails.
const FATAL_RESTARTS: i32 = 2;

/// A step of a restore. Every step can be repeated.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Check the request and record the planned changes.
    Resolve,
    /// Create this PVC, already held.
    CreateClaim(String),
    /// Stage the data of all volumes.
    Stage,
    /// Exchange the data of all volumes.
    Replace,
    /// Restore the objects and release the PVCs.
    Start,
    /// Run the rehearsal's command.
    Test,
    /// Remove the leftovers of a finished or deleted restore.
    CleanUp,
    /// Execute these writes.
    Write(Vec<Action>),
    /// Wait for this object.
    Wait(ObjectRef, RestoreWait),
    /// Enter this phase.
    Enter(RestorePhase),
    /// Fail with this message.
    Fail(String),
}

/// Returns the next step of a running restore.
pub fn next_step(world: &World, restore: &Restore) -> Step {
    let namespace = restore.target_namespace();
    let phase = restore.status.phase;
    let step = match phase {
        RestorePhase::Pending => return Step::Resolve,
        RestorePhase::Provisioning => Step::Enter(RestorePhase::Staging),
        RestorePhase::Staging => Step::Stage,
        RestorePhase::Stopping => Step::Enter(RestorePhase::Replacing),
        RestorePhase::Replacing => Step::Replace,
        RestorePhase::Starting => return Step::Start,
        RestorePhase::Testing => {
            let failure =
                restore.spec.group_snapshot.as_ref().and_then(|_| failed_container(world, &namespace));
            return failure.or_else(|| wait_for_workloads(world, &namespace)).unwrap_or(Step::Test);
        }
        RestorePhase::Completed | RestorePhase::Failed => return Step::CleanUp,
    };
    // The checks are repeated before every step, so that no data is exchanged after a hold was removed or while a pod
    // still writes.
    promoted::left_staged_data(world, restore, &namespace)
        .map(Step::Fail)
        .or_else(|| prepare_claims(world, restore, &namespace))
        .or_else(|| stop_pods(world, restore, &namespace))
        .unwrap_or(step)
}

/// Returns a step unless all PVCs exist, are bound, and are held if they must be.
fn prepare_claims(world: &World, restore: &Restore, namespace: &str) -> Option<Step> {
    let phase = restore.status.phase;
    let mut wait = None;
    for volume in &restore.status.volumes {
        let claim = match world.claims.get(namespace, &volume.claim) {
            Some(claim) if !is_terminating(&claim.metadata) => &**claim,
            None if volume.created && phase == RestorePhase::Provisioning => {
                return Some(Step::CreateClaim(volume.claim.clone()));
            }
            // Restoring only the other PVCs would leave the group with data from different instants.
            _ => return Some(Step::Fail(format!("pvc/{} was deleted during the restore", volume.claim))),
        };
        // A move would continue with its copy of the old data, and leave the restored data on the source.
        if let Some(moving) = crate::volume_move::holder(world, claim) {
            return Some(Step::Wait(object_ref(moving), RestoreWait::ClaimMoving));
        }
        // A PVC without valid data is held at once, or a pod would initialize an empty database in it. The others are
        // held only once the data is staged, so that a failure until then causes no downtime.
        if !holds(restore, claim) && (volume.incomplete || phase >= RestorePhase::Stopping) {
            return Some(hold(world, restore, claim));
        }
        if volume_of(world, claim).is_none() {
            wait.get_or_insert_with(|| Step::Wait(object_ref(claim), RestoreWait::ClaimUnbound));
        }
    }
    wait
}

fn holds(restore: &Restore, claim: &PersistentVolumeClaim) -> bool {
    held_by(claim) == Some(Key::from_meta(&restore.metadata))
}

fn hold(world: &World, restore: &Restore, claim: &PersistentVolumeClaim) -> Step {
    let holder = held_by(claim).and_then(|key| world.restores.get(&key.namespace, &key.name));
    // Two restores could each exchange some of the volumes, and mix their instants.
    if let Some(other) = holder.filter(|other| other.is_running()) {
        let claim = name(&claim.metadata);
        let other = name(&other.metadata);
        return Step::Fail(format!("restore/{other} is restoring pvc/{claim}: wait for it, or delete it"));
    }
    let mut annotations = json!({HOLD: restore.hold_value()});
    // The scheduler selects no node for a held PVC.
    if !is_bound(claim) && annotation(&claim.metadata, SELECTED_NODE).is_none() {
        match placement::select_node(world, claim, None, world) {
            Ok(node) => annotations[SELECTED_NODE] = node.into(),
            Err(rejection) => return Step::Fail(rejection.to_string()),
        }
    }
    Step::Write(vec![guarded_patch(claim, json!({"metadata": {"annotations": annotations}}))])
}

/// Deletes all pods at once, so that no replica takes over from another.
fn stop_pods(world: &World, restore: &Restore, namespace: &str) -> Option<Step> {
    if restore.status.phase < RestorePhase::Stopping {
        return None;
    }
    let mut volumes = restore.status.volumes.iter();
    // Nothing would recreate such a pod. Once the exchange has begun, failing would leave the group half restored.
    if restore.status.phase == RestorePhase::Stopping
        && let Some(message) = volumes.find_map(|volume| unmanaged_pod(world, namespace, &volume.claim))
    {
        return Some(Step::Fail(message));
    }
    let users: Vec<&Pod> =
        pods(world, restore, namespace).filter(|pod| may_be_running(pod, restore)).collect();
    let deletes: Vec<Action> =
        users.iter().filter(|pod| !is_terminating(&pod.metadata)).map(|pod| delete(*pod)).collect();
    let first = object_ref(*users.first()?);
    Some(if deletes.is_empty() {
        Step::Wait(first, RestoreWait::PodTerminating)
    } else {
        Step::Write(deletes)
    })
}

/// A replacement pod with `nodeName` in its template has a node at once, but gets no sandbox and so no address.
/// Deleting it would never end.
fn may_be_running(pod: &Pod, restore: &Restore) -> bool {
    let predates_hold = restore.status.phase == RestorePhase::Stopping
        && pod.metadata.creation_timestamp <= restore.status.last_transition_time;
    node_name(pod).is_some()
        && (predates_hold || address(pod).is_some())
        && pod.metadata.deletion_grace_period_seconds != Some(0)
}

fn pods<'w>(world: &'w World, restore: &'w Restore, namespace: &'w str) -> impl Iterator<Item = &'w Pod> {
    let pods = world.pods.in_namespace(namespace).map(|pod| &**pod).filter(|pod| !is_terminal(pod));
    pods.filter(|pod| {
        restore.status.volumes.iter().any(|volume| pod_uses_claim(pod, &volume.claim))
            || is_stopped_by(world, pod, restore)
    })
}

/// Returns an error message if a pod that uses the PVC would not be recreated.
pub fn unmanaged_pod(world: &World, namespace: &str, claim: &str) -> Option<String> {
    let pod = pods_using_claim(world, namespace, claim)
        .find(|pod| controller_of(&pod.metadata).is_none() && !is_terminating(&pod.metadata))?;
    Some(format!(
        "pod/{} uses pvc/{claim} and has no controller that would recreate it: delete the pod first",
        name(&pod.metadata)
    ))
}

/// Returns whether the PVC is deleted together with a pod.
pub fn is_ephemeral_claim(claim: &PersistentVolumeClaim) -> bool {
    controller_of(&claim.metadata).is_some_and(|owner| owner.kind == "Pod")
}

/// Deletes the pods that are waiting for the restore, because they may predate a reverted template. The same holds for
/// the unfinished Jobs of a reverted CronJob, which would create such pods again.
pub fn replace_waiting_pods(world: &World, restore: &Restore) -> Vec<Action> {
    let namespace = restore.target_namespace();
    let mut actions = Vec::new();
    let cron_jobs = restore.status.reverted.iter().filter_map(|object| object.strip_prefix("cronjob/"));
    for cron_job in cron_jobs.filter_map(|cron_job| world.cron_jobs.get(&namespace, cron_job)) {
        let unfinished = world.jobs.owned_by(&cron_job.metadata).filter(|job| jobs::finished(job).is_none());
        actions.extend(unfinished.map(|job| delete(&**job)));
    }
    let waiting = pods(world, restore, &namespace).filter(|pod| address(pod).is_none());
    actions.extend(waiting.filter(|pod| controller_of(&pod.metadata).is_some()).map(delete));
    actions
}

/// Releases the PVCs whose data is complete.
pub fn release(world: &World, restore: &Restore) -> Vec<Action> {
    let namespace = restore.target_namespace();
    let complete = restore.status.volumes.iter().filter(|volume| !volume.incomplete);
    complete
        .filter_map(|volume| world.claims.get(&namespace, &volume.claim))
        .filter(|claim| holds(restore, claim))
        .map(|claim| release_claim(claim))
        .collect()
}

/// Returns the write that lets pods use a held PVC.
pub fn release_claim(claim: &PersistentVolumeClaim) -> Action {
    guarded_patch(claim, json!({"metadata": {"annotations": {HOLD: null}}}))
}

/// Ends the rehearsal of an update early, because a user is waiting for its result.
fn failed_container(world: &World, namespace: &str) -> Option<Step> {
    world.pods.in_namespace(namespace).find_map(|pod| lasting_failure(pod, FATAL_RESTARTS)).map(Step::Fail)
}

/// Describes a container that cannot get its image, or that keeps crashing after so many restarts.
pub fn lasting_failure(pod: &Pod, restarts: i32) -> Option<String> {
    container_statuses(pod).filter(|status| !status.ready).find_map(|status| {
        let problem = match status.state.as_ref()?.waiting.as_ref()?.reason.as_deref()? {
            "ImagePullBackOff" | "ErrImageNeverPull" | "InvalidImageName" => "cannot get its image",
            "CrashLoopBackOff" if status.restart_count >= restarts => "keeps crashing",
            _ => return None,
        };
        Some(format!("container {} {problem}", status.name))
    })
}

fn wait_for_workloads(world: &World, namespace: &str) -> Option<Step> {
    let workload = Workload::in_namespace(world, namespace).find(|workload| !workload.is_ready())?;
    let wait = match workload {
        Workload::StatefulSet(_) => RestoreWait::SetNotReady,
        Workload::Deployment(_) => RestoreWait::DeploymentNotReady,
    };
    Some(Step::Wait(workload.object_ref(), wait))
}
