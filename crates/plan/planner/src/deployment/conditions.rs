//! The `Progressing`, `Available` and `ReplicaFailure` conditions, which users and `kubectl rollout status` read to
//! follow a rollout (`progress.go`, `deployment_util.go`).

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{DeploymentCondition, DeploymentStatus};
use plan_core::Plan;
use plan_core::numbers::time;
use plan_core::objects::name;
use plan_core::update_hold::{self, HELD};

use super::rollout::Rollout;
use super::{reasons, status};
use crate::replica_set::REPLICA_FAILURE;

const PROGRESSING: &str = "Progressing";
const AVAILABLE: &str = "Available";

/// Returns the progress deadline, or `None` if it is disabled.
fn deadline(rollout: &Rollout<'_>) -> Option<SignedDuration> {
    let seconds = rollout.spec.progress_deadline_seconds.filter(|seconds| *seconds != i32::MAX)?;
    Some(SignedDuration::from_secs(seconds.into()))
}

fn progressing_condition<'r>(rollout: &'r Rollout<'_>) -> Option<&'r DeploymentCondition> {
    rollout.conditions.iter().find(|condition| condition.type_ == PROGRESSING)
}

fn reason(condition: &DeploymentCondition) -> &str {
    condition.reason.as_deref().unwrap_or_default()
}

/// Returns whether the `Progressing` condition exists or is not needed because there is no deadline.
pub(super) fn has_progress(rollout: &Rollout<'_>) -> bool {
    deadline(rollout).is_none() || progressing_condition(rollout).is_some()
}

/// Sets the `Progressing` condition if the Deployment has a progress deadline.
pub(super) fn set_progressing(rollout: &mut Rollout<'_>, status: &str, reason: &str, message: String) {
    if deadline(rollout).is_some() {
        let condition = condition(PROGRESSING, status, reason, message, rollout.now);
        set_condition(&mut rollout.conditions, condition);
    }
}

fn condition(kind: &str, status: &str, reason: &str, message: String, now: Timestamp) -> DeploymentCondition {
    DeploymentCondition {
        last_transition_time: Some(time(now)),
        last_update_time: Some(time(now)),
        message: Some(message),
        reason: Some(reason.to_owned()),
        status: status.to_owned(),
        type_: kind.to_owned(),
    }
}

/// Replaces the condition of the same type, unless its status and reason are unchanged (`SetDeploymentCondition`).
fn set_condition(conditions: &mut Vec<DeploymentCondition>, mut condition: DeploymentCondition) {
    if let Some(index) = conditions.iter().position(|existing| existing.type_ == condition.type_) {
        let existing = &conditions[index];
        if existing.status == condition.status && existing.reason == condition.reason {
            return;
        }
        if existing.status == condition.status {
            condition.last_transition_time.clone_from(&existing.last_transition_time);
        }
        conditions.remove(index);
    }
    conditions.push(condition);
}

/// Suspends the progress deadline on pause and restarts it on resume (`checkPausedConditions`).
pub(super) fn sync_paused(rollout: &mut Rollout<'_>) {
    let existing = progressing_condition(rollout).map(|existing| reason(existing).to_owned());
    let was_paused = existing.as_deref() == Some(reasons::DEPLOYMENT_PAUSED);
    if existing.as_deref() == Some(reasons::PROGRESS_DEADLINE_EXCEEDED) {
        return;
    }
    match (rollout.is_paused(), was_paused) {
        (true, false) => {
            let message = "Deployment is paused".to_owned();
            set_progressing(rollout, "Unknown", reasons::DEPLOYMENT_PAUSED, message);
        }
        (false, true) => {
            let message = "Deployment is resumed".to_owned();
            set_progressing(rollout, "Unknown", reasons::DEPLOYMENT_RESUMED, message);
        }
        _ => {}
    }
}

/// Updates the `Progressing` condition (`syncRolloutStatus`).
pub(super) fn sync_progress(rollout: &mut Rollout<'_>) {
    let Some(deadline) = deadline(rollout) else {
        rollout.conditions.retain(|condition| condition.type_ != PROGRESSING);
        return;
    };
    let new = status::counts(rollout);
    let existing = progressing_condition(rollout).cloned();
    let was_available = existing.as_ref().is_some_and(|h| reason(h) == reasons::NEW_REPLICA_SET_AVAILABLE);
    if was_available && new.replicas == new.updated_replicas {
        return;
    }
    let subject = rollout.new.as_ref().map_or_else(
        || format!("Deployment {:?}", name(&rollout.deployment.metadata)),
        |set| format!("ReplicaSet {:?}", set.name()),
    );
    if is_complete(rollout, &new) {
        let message = format!("{subject} has successfully progressed.");
        set_progressing(rollout, "True", reasons::NEW_REPLICA_SET_AVAILABLE, message);
    } else if has_progressed(rollout, &new) {
        // Replace the condition even if it is unchanged, to restart the deadline.
        let message = format!("{subject} is progressing.");
        let mut updated = condition(PROGRESSING, "True", reasons::REPLICA_SET_UPDATED, message, rollout.now);
        if let Some(existing) = existing.filter(|existing| existing.status == "True") {
            updated.last_transition_time = existing.last_transition_time;
        }
        rollout.conditions.retain(|condition| condition.type_ != PROGRESSING);
        rollout.conditions.push(updated);
    } else if existing.is_some_and(|existing| has_timed_out(&existing, deadline, rollout.now)) {
        let message = format!("{subject} has timed out progressing.");
        set_progressing(rollout, "False", reasons::PROGRESS_DEADLINE_EXCEEDED, message);
    }
}

fn is_complete(rollout: &Rollout<'_>, new: &DeploymentStatus) -> bool {
    let is_desired = |count: Option<i32>| count.unwrap_or(0) == rollout.replicas();
    is_desired(new.updated_replicas) && is_desired(new.replicas) && is_desired(new.available_replicas)
}

/// Returns whether the rollout has progressed since the status was last written (`DeploymentProgressing`).
fn has_progressed(rollout: &Rollout<'_>, new: &DeploymentStatus) -> bool {
    let before = rollout.deployment.status.clone().unwrap_or_default();
    let increased = |count: fn(&DeploymentStatus) -> Option<i32>| count(new) > count(&before);
    let old_pods =
        |status: &DeploymentStatus| status.replicas.unwrap_or(0) - status.updated_replicas.unwrap_or(0);
    increased(|status| status.updated_replicas)
        || increased(|status| status.ready_replicas)
        || increased(|status| status.available_replicas)
        || old_pods(new) < old_pods(&before)
}

/// Returns when the rollout times out, or `None` if it is complete or has already timed out.
fn times_out_at(existing: &DeploymentCondition, deadline: SignedDuration) -> Option<Timestamp> {
    let is_settled =
        [reasons::NEW_REPLICA_SET_AVAILABLE, reasons::PROGRESS_DEADLINE_EXCEEDED].contains(&reason(existing));
    let from = existing.last_update_time.as_ref().filter(|_| !is_settled)?;
    from.0.checked_add(deadline).ok()
}

fn has_timed_out(existing: &DeploymentCondition, deadline: SignedDuration, now: Timestamp) -> bool {
    times_out_at(existing, deadline).is_some_and(|at| at < now)
}

/// Requeues for when the progress deadline expires.
pub(super) fn requeue_for_deadline(rollout: &Rollout<'_>, plan: &mut Plan) {
    if rollout.is_paused() {
        return;
    }
    let at = deadline(rollout).and_then(|deadline| times_out_at(progressing_condition(rollout)?, deadline));
    // Add a second, because timestamps have second precision and the deadline must have passed.
    let remaining = at.map(|at| at.duration_since(rollout.now) + SignedDuration::from_secs(1));
    if let Some(remaining) = remaining.filter(SignedDuration::is_positive) {
        plan.requeue(remaining);
    }
}

/// Copies the `ReplicaFailure` condition from the new ReplicaSet, or else from an old one (`getReplicaFailures`).
pub(super) fn sync_replica_failure(rollout: &mut Rollout<'_>) {
    let failure = rollout.new.iter().chain(&rollout.old).find_map(|member| {
        let conditions = member.current?.status.as_ref()?.conditions.as_ref()?;
        conditions.iter().find(|condition| condition.type_ == REPLICA_FAILURE)
    });
    let Some(failure) = failure else {
        return rollout.conditions.retain(|condition| condition.type_ != REPLICA_FAILURE);
    };
    let condition = DeploymentCondition {
        last_transition_time: failure.last_transition_time.clone(),
        last_update_time: failure.last_transition_time.clone(),
        message: failure.message.clone(),
        reason: failure.reason.clone(),
        status: failure.status.clone(),
        type_: REPLICA_FAILURE.to_owned(),
    };
    set_condition(&mut rollout.conditions, condition);
}

/// Sets the condition [`HELD`] from the plan's waits, or removes it.
pub(super) fn sync_hold(conditions: &mut Vec<DeploymentCondition>, plan: &Plan, now: Timestamp) {
    let Some(waiting) = update_hold::reported_wait(plan) else {
        return conditions.retain(|condition| condition.type_ != HELD);
    };
    let message = waiting.condition_message().unwrap_or_default();
    conditions.retain(|condition| condition.type_ != HELD || condition.message.as_ref() == Some(&message));
    set_condition(conditions, condition(HELD, "True", waiting.reason, message, now));
}

/// Returns the conditions with `Available` set from the replica count (`calculateStatus`).
pub(super) fn with_availability(rollout: &Rollout<'_>, available: i32) -> Vec<DeploymentCondition> {
    let mut conditions = rollout.conditions.clone();
    let (status, reason, verb) = match available >= rollout.min_available() {
        true => ("True", reasons::MINIMUM_REPLICAS_AVAILABLE, "has"),
        false => ("False", reasons::MINIMUM_REPLICAS_UNAVAILABLE, "does not have"),
    };
    let message = format!("Deployment {verb} minimum availability.");
    set_condition(&mut conditions, condition(AVAILABLE, status, reason, message, rollout.now));
    conditions
}
