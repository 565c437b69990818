//! Deployment status, summed from the status of its ReplicaSets (`calculateStatus`).

use k8s_openapi::api::apps::v1::{DeploymentStatus, ReplicaSetStatus};
use plan_core::cause::{HoldWait, WaitCause};
use plan_core::numbers::unless_zero;
use plan_core::world::to_value;
use plan_core::{Action, Plan, SuggestedFix, workload};

use super::rollout::Rollout;
use super::{conditions, revisions, waits};

/// Writes the status and the revision annotation if either has changed.
pub(super) fn do_plan_status(rollout: &Rollout<'_>, plan: &mut Plan) {
    let counts = counts(rollout);
    let available = counts.available_replicas.unwrap_or(0);
    let mut conditions = conditions::with_availability(rollout, available);
    conditions::sync_hold(&mut conditions, plan, rollout.now);
    let status = DeploymentStatus { conditions: Some(conditions), ..counts };
    let deployment = rollout.deployment;
    let revision = revisions::unrecorded_revision(rollout);
    if deployment.status.as_ref() == Some(&status) && revision.is_none() {
        return;
    }
    let mut object = deployment.clone();
    object.status = Some(status);
    if let Some(revision) = revision {
        let annotations = object.metadata.annotations.get_or_insert_default();
        annotations.insert(workload::REVISION.to_owned(), revision.to_owned());
    }
    plan.actions.push(Action::ReplaceStatus(to_value(&object)));
}

/// The status without its conditions.
pub(super) fn counts(rollout: &Rollout<'_>) -> DeploymentStatus {
    let sum = |count: fn(&ReplicaSetStatus) -> Option<i32>| -> i32 {
        rollout.replica_sets().map(|set| set.status_count(count)).fold(0, i32::saturating_add)
    };
    let available = sum(|status| status.available_replicas);
    let updated = rollout.new.as_ref().map_or(0, |new| new.status_count(|status| Some(status.replicas)));
    DeploymentStatus {
        available_replicas: unless_zero(available),
        collision_count: rollout.collision_count,
        conditions: None,
        observed_generation: match rollout.is_held {
            true => rollout.deployment.status.as_ref().and_then(|status| status.observed_generation),
            false => rollout.deployment.metadata.generation,
        },
        ready_replicas: unless_zero(sum(|status| status.ready_replicas)),
        replicas: unless_zero(sum(|status| Some(status.replicas))),
        terminating_replicas: Some(sum(|status| status.terminating_replicas)),
        unavailable_replicas: unless_zero((rollout.total_replicas() - available).max(0)),
        updated_replicas: unless_zero(updated),
    }
}

/// Reports what the rollout is waiting for.
pub(super) fn report_waits(rollout: &Rollout<'_>, plan: &mut Plan) {
    let deployment = rollout.deployment;
    let has_old = rollout.old.iter().any(|set| set.replicas() > 0);
    if rollout.is_paused() {
        if has_old || rollout.new.is_none() {
            plan.wait(deployment, deployment, waits::PAUSED, HoldWait::DeploymentPaused);
            plan.suggest_fix(SuggestedFix::ResumeDeployment);
        }
        return;
    }
    let Some((new, current)) = rollout.new.as_ref().and_then(|new| Some((new, new.current?))) else { return };
    if new.available() < new.replicas() {
        let cause = WaitCause::NewPodsUnavailable { available: new.available(), total: new.replicas() };
        plan.wait(deployment, current, waits::NEW_PODS_UNAVAILABLE, cause);
    }
}
