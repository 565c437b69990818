//! ReplicaSet status: pod counts and the `ReplicaFailure` condition (`calculateStatus`).

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ReplicaSetCondition, ReplicaSetStatus};
use k8s_openapi::api::core::v1::Pod;
use plan_core::numbers::{self, time, unless_zero};
use plan_core::objects::{is_terminating, label};
use plan_core::pods::{is_ready, is_terminal};
use plan_core::replacement::order::PREPARED;
use plan_core::world::to_value;
use plan_core::{Action, Plan, RejectedWrite};

use super::{REPLICA_FAILURE, ReplicaSetView, Replicated, replicas};

/// Computes the status and writes it if it has changed.
pub(super) fn do_plan_status(view: &ReplicaSetView<'_, impl Replicated>, plan: &mut Plan) {
    let status = status(view);
    replace(&**view.set, status, plan);
}

/// Sets `ReplicaFailure` after a rejected create or delete. An existing message is kept, because the pod name in the
/// API error changes with every attempt.
pub(super) fn do_plan_failure(
    set: &impl Replicated,
    rejection: &RejectedWrite,
    now: Timestamp,
    plan: &mut Plan,
) {
    let reason = match rejection.verb {
        "create" => "FailedCreate",
        "delete" => "FailedDelete",
        _ => return,
    };
    let mut status = set.status().unwrap_or_default();
    let conditions = status.conditions.get_or_insert_default();
    if conditions.iter().any(|existing| is_failure(existing) && existing.reason.as_deref() == Some(reason)) {
        return;
    }
    conditions.retain(|existing| !is_failure(existing));
    conditions.push(ReplicaSetCondition {
        last_transition_time: Some(time(now)),
        message: Some(rejection.message.clone()),
        reason: Some(reason.to_owned()),
        status: "True".to_owned(),
        type_: REPLICA_FAILURE.to_owned(),
    });
    replace(set, status, plan);
}

fn is_failure(condition: &ReplicaSetCondition) -> bool {
    condition.type_ == REPLICA_FAILURE
}

/// Writes `status` if it differs from the stored one.
fn replace(set: &impl Replicated, status: ReplicaSetStatus, plan: &mut Plan) {
    let object = set.with_status(status);
    if object.status() != set.status() {
        plan.actions.push(Action::ReplaceStatus(to_value(&object)));
    }
}

fn status(view: &ReplicaSetView<'_, impl Replicated>) -> ReplicaSetStatus {
    let count =
        |predicate: &dyn Fn(&Pod) -> bool| numbers::count(view.active().filter(|pod| predicate(pod)).count());
    let labels = view.set.template().and_then(|template| template.metadata.as_ref()?.labels.as_ref());
    let is_fully_labeled =
        |pod: &Pod| labels.into_iter().flatten().all(|(key, value)| label(&pod.metadata, key) == Some(value));
    let mut conditions = view.set.status().and_then(|status| status.conditions);
    if view.is_complete() {
        conditions = conditions
            .map(|existing| existing.into_iter().filter(|existing| !is_failure(existing)).collect());
    }
    // The check is only about a pod that has not been created.
    if let Some(existing) = conditions.as_mut().filter(|_| replicas(&**view.set) > 0) {
        existing.retain(|existing| existing.type_ != PREPARED);
    }
    let terminating = view.pods.iter().filter(|pod| is_terminating(&pod.metadata) && !is_terminal(pod));
    ReplicaSetStatus {
        available_replicas: unless_zero(count(&|pod| view.is_available(pod))),
        conditions: conditions.filter(|existing: &Vec<_>| !existing.is_empty()),
        fully_labeled_replicas: unless_zero(count(&is_fully_labeled)),
        observed_generation: view.set.metadata().generation,
        ready_replicas: unless_zero(count(&is_ready)),
        replicas: count(&|_| true),
        terminating_replicas: Some(numbers::count(terminating.count())),
    }
}
