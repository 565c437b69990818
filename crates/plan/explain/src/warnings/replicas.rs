//! Distinguishes a workload's failed replicas from those that are starting or stopping.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Container, Pod};
use plan_core::World;
use plan_core::objects::{is_terminating, namespace};
use plan_core::pods::{
    claim_names, condition, container_statuses, is_running_and_ready, is_terminal, long_running_containers,
    node_name, phase, stuck_reason, unready_since,
};
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner;
use storage_plan::{restore, volume_move};

use super::{Inputs, coverage};
use crate::{container, references};

/// The time that a running container may take to become ready, beyond the time that its probes allow.
const START_TIME: SignedDuration = SignedDuration::from_mins(2);
/// The time for which a pod or node may wait. Image pulls and the end of node pressure ignore the alert delay.
pub(super) const STUCK_TIME: SignedDuration = SignedDuration::from_mins(10);

/// Returns the reason of the set's condition, if it is `True`.
pub(super) fn true_reason<'s>(set: &'s StatefulSet, kind: &str) -> Option<&'s str> {
    let mut conditions = set.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|condition| condition.type_ == kind && condition.status == "True")?.reason.as_deref()
}

/// Returns whether the pod is unavailable for another reason than an ordinary start or stop. Slow image pulls, init
/// containers, moves and restores are left to the condition `Stalled`.
pub(super) fn has_failed(inputs: &Inputs<'_>, pod: &Pod) -> bool {
    let Inputs { world, now, .. } = *inputs;
    if let Some(deadline) = &pod.metadata.deletion_timestamp {
        return now.duration_since(deadline.0) > inputs.delay;
    }
    fails_to_run(world, pod, now)
}

/// Returns whether a pod that is not Ready yet has neither failed nor used up the time after which it is stuck.
pub(crate) fn is_starting(world: &World, pod: &Pod, now: Timestamp) -> bool {
    let has_time = unready_since(pod).is_some_and(|since| now.duration_since(since) < time_until_stuck(pod));
    has_time
        && !is_running_and_ready(pod)
        && !is_terminal(pod)
        && !is_terminating(&pod.metadata)
        && !fails_to_run(world, pod, now)
}

/// Returns the time that a pod may take for its whole start, with image pulls and init containers.
pub(super) fn time_until_stuck(pod: &Pod) -> SignedDuration {
    STUCK_TIME + long_running_containers(pod).map(probe_allowance).max().unwrap_or_default()
}

fn fails_to_run(world: &World, pod: &Pod, now: Timestamp) -> bool {
    if disk_error(world, pod).is_some() {
        return true;
    }
    if is_running_and_ready(pod) {
        return false;
    }
    let mut claims = claim_names(pod).filter_map(|claim| world.claims.get(namespace(&pod.metadata), &claim));
    if claims.any(|claim| restore::held_by(claim).is_some() || volume_move::holder(world, claim).is_some()) {
        return false;
    }
    stuck_reason(pod, now).is_some()
        || coverage::lost_node(world, pod).is_some()
        || !references::missing(world, pod).is_empty()
        || has_stopped(pod)
        || (phase(pod) == "Running" && should_be_ready(pod, now) == Some(true))
}

/// Returns whether a Job's pod cannot start. Waiting for a node with free capacity is normal for Jobs.
pub(super) fn cannot_start(inputs: &Inputs<'_>, pod: &Pod) -> bool {
    (node_name(pod).is_some() && stuck_reason(pod, inputs.now).is_some())
        || !references::missing(inputs.world, pod).is_empty()
}

/// Returns the error of an unavailable disk with one of the pod's volumes. The pod may still be Ready.
pub(super) fn disk_error(world: &World, pod: &Pod) -> Option<String> {
    let claims = claim_names(pod).filter_map(|claim| world.claims.get(namespace(&pod.metadata), &claim));
    claims
        .filter_map(|claim| volume_of(world, claim))
        .find_map(|volume| provisioner::disk_error(world, volume))
}

/// Returns whether a container is waiting for its restart, and none is running.
fn has_stopped(pod: &Pod) -> bool {
    container_statuses(pod).all(|status| status.state.as_ref().is_none_or(|state| state.running.is_none()))
        && container_statuses(pod)
            .any(|status| container::needs_start(pod, status) && container::has_run(status))
}

/// Returns whether a running pod has been Ready before, or has used up its time to start.
fn should_be_ready(pod: &Pod, now: Timestamp) -> Option<bool> {
    let starts = container_statuses(pod)
        .filter_map(|status| status.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    let started = starts.map(|time| time.0).max()?;
    let transition = |kind| Some(condition(pod, kind)?.last_transition_time.as_ref()?.0);
    // Unless it was ever true, `Ready` dates from the first status, and so is no newer than `Initialized`.
    let was_ready = transition("Ready") > transition("Initialized").max(Some(started));
    let allowed = long_running_containers(pod).map(probe_allowance).max()?;
    Some(was_ready || now.duration_since(started) > START_TIME + allowed)
}

fn probe_allowance(container: &Container) -> SignedDuration {
    let number = |field: Option<i32>| i64::from(field.unwrap_or(0));
    let probes = [&container.startup_probe, &container.readiness_probe];
    let delays = probes.into_iter().flatten().map(|probe| number(probe.initial_delay_seconds));
    let attempts =
        container.startup_probe.iter().map(|p| number(p.failure_threshold) * number(p.period_seconds));
    SignedDuration::from_secs(delays.chain(attempts).sum())
}
