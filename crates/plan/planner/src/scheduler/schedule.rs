//! The scheduling cycle for one pod.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod, PodCondition};
use plan_core::cause::{SchedulingWait, WaitCause};
use plan_core::identity::object_ref;
use plan_core::numbers::time;
use plan_core::objects::{name, namespace, status_patch};
use plan_core::pods::{UNSCHEDULABLE_GRACE_PERIOD, condition};
use plan_core::scheduling::cluster::{Cluster, FailuresByNode};
use plan_core::scheduling::volumes::{self, ClaimProblem, PodClaims};
use plan_core::scheduling::{SCHEDULED, gates, nominated_node, scheduled_message};
use plan_core::storage::matching::volume_name;
use plan_core::{Action, EventType, ObjectRef, Plan, SuggestedFix, Waiting, World};
use serde_json::{Value, json};

use super::preemption::{self, PreemptionResult};
use super::{reasons, selected_node};

/// Binds the pod to a node, preempts other pods for it, or reports why it is unschedulable.
pub(super) fn schedule<'w>(cluster: &mut Cluster<'w>, pod: &'w Pod, now: Timestamp, plan: &mut Plan) {
    let gates = gates(pod);
    if !gates.is_empty() {
        let cause = SchedulingWait::Gated { gates: gates.iter().map(|gate| gate.name.clone()).collect() };
        plan.wait(pod, pod, reasons::SCHEDULING_GATED, cause);
        return;
    }
    let claims = match volumes::pod_claims(cluster.world, pod) {
        Ok(claims) => claims,
        Err(problem) => {
            return report_claim_problem(cluster.world, cluster.nodes.len(), pod, &problem, now, plan);
        }
    };
    if let Some(restore) = plan_core::holds::stopping_restore(cluster.world, pod) {
        return plan.wait(pod, restore, storage_plan::restore::reasons::RESTORING, SchedulingWait::Restoring);
    }
    match cluster.select_node(pod, &claims) {
        Ok(_) if selected_node::is_already_assigned(&claims, &mut cluster.assigned_claims) => {
            plan.wait(pod, pod, reasons::UNSCHEDULABLE, SchedulingWait::ClaimContended);
        }
        Ok(index) => {
            cluster.assume(pod, index);
            let node = cluster.node(index);
            for claim in selected_node::unselected(&claims, node) {
                plan.actions.push(selected_node::select(cluster.world, claim, name(&node.metadata), now));
            }
            bind(pod, node, &claims, plan);
        }
        Err(failures) => {
            selected_node::do_plan_retry(&claims, now, plan);
            try_preemption(cluster, pod, &claims, &failures, now, plan);
        }
    }
}

/// Preempts lower-priority pods, or marks the pod unschedulable.
fn try_preemption<'w>(
    cluster: &mut Cluster<'w>,
    pod: &'w Pod,
    claims: &PodClaims<'w>,
    failures: &FailuresByNode<'w>,
    now: Timestamp,
    plan: &mut Plan,
) {
    let message = unschedulable_message(failures);
    let no_node_fits = |message| SchedulingWait::NoNodeFits { nodes: failures.len(), message };
    let preempting = |count, node: &str| SchedulingWait::Preempting { count, node: node.to_owned() };
    // Reserved capacity may be released shortly, which requeues the scheduler.
    if cluster.world.pods.aggregate().has_reservations() {
        plan.wait(pod, pod, reasons::UNSCHEDULABLE, no_node_fits(message));
        return;
    }
    match preemption::preempt(cluster, pod, claims, failures) {
        PreemptionResult::Evict(victims) => {
            preemption::do_plan_eviction(cluster, &victims, pod, now, plan);
            cluster.nominate(pod, victims.node);
            let node = name(&cluster.node(victims.node).metadata);
            if let Some(first) = victims.pods.first() {
                plan.wait(pod, *first, reasons::PREEMPTING, preempting(victims.pods.len(), node));
            }
            mark_unschedulable(pod, message, Some(node), None, now, plan);
        }
        PreemptionResult::InProgress(victim) => {
            let node = nominated_node(pod);
            plan.wait(pod, victim, reasons::PREEMPTING, preempting(1, node.unwrap_or_default()));
            mark_unschedulable(pod, message, node, None, now, plan);
        }
        PreemptionResult::None => {
            cluster.clear_nomination(pod);
            plan.wait(pod, pod, reasons::UNSCHEDULABLE, no_node_fits(message.clone()));
            mark_unschedulable(pod, message, None, None, now, plan);
        }
    }
}

/// Binds the pod, or waits for its volumes on the node.
fn bind(pod: &Pod, node: &Node, claims: &PodClaims<'_>, plan: &mut Plan) {
    let node_name = name(&node.metadata);
    if let Some(claim) = claims.pending_claim() {
        let cause = match volume_name(claim) {
            Some(volume) => SchedulingWait::ClaimBinding { volume: volume.to_owned() },
            None => SchedulingWait::ClaimProvisioning { node: node_name.to_owned() },
        };
        plan.wait(pod, claim, reasons::VOLUME_BINDING, cause);
        return;
    }
    plan.actions.push(Action::Bind { pod: object_ref(pod), node: node_name.to_owned() });
    let pod = object_ref(pod);
    plan.record(&pod, EventType::Normal, SCHEDULED, scheduled_message(&pod, node_name));
}

/// Summarises the failures, such as `0/1 nodes are available: 1 Insufficient memory.`
fn unschedulable_message(failures: &FailuresByNode<'_>) -> String {
    let nodes = failures.len();
    if nodes == 0 {
        return "no nodes available to schedule pods".to_owned();
    }
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for reasons in failures {
        // Count a node once per reason, even if several PVCs fail for it.
        for reason in reasons.iter().map(ToString::to_string).collect::<BTreeSet<_>>() {
            *counts.entry(reason).or_default() += 1;
        }
    }
    let reasons: Vec<String> = counts.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    format!("0/{nodes} nodes are available: {}.", reasons.join(", "))
}

fn report_claim_problem(
    world: &World,
    nodes: usize,
    pod: &Pod,
    problem: &ClaimProblem,
    now: Timestamp,
    plan: &mut Plan,
) {
    let message = format!("0/{nodes} nodes are available: {}.", problem.message());
    let fix = matches!(problem, ClaimProblem::NotOwned(..)).then_some(SuggestedFix::DeleteConflictingClaim);
    let claim = world.claims.get(namespace(&pod.metadata), problem.claim());
    let blocker = claim.map_or_else(
        || ObjectRef {
            api_version: "v1".to_owned(),
            kind: "PersistentVolumeClaim".to_owned(),
            namespace: namespace(&pod.metadata).to_owned(),
            name: problem.claim().to_owned(),
            uid: String::new(),
        },
        |claim| object_ref(&**claim),
    );
    let cause = match problem {
        ClaimProblem::Unbound(_) => SchedulingWait::ClaimUnbound.into(),
        ClaimProblem::NotCreated(_) => SchedulingWait::ClaimNotCreated.into(),
        other => WaitCause::Reported { message: other.message() },
    };
    let absent = matches!(problem, ClaimProblem::Missing(_)).then(|| blocker.clone());
    let reason = reasons::CLAIM_NOT_READY;
    plan.waiting_on.push(Waiting { waiter: object_ref(pod), blocker, reason, cause, since: None, fix });
    // This briefly applies to every new pod, so do not report it yet.
    if matches!(problem, ClaimProblem::NotCreated(_) | ClaimProblem::Moving(_))
        && let Some(remaining) = grace_remaining(pod, now)
    {
        return plan.requeue(remaining);
    }
    mark_unschedulable(pod, message, None, absent, now, plan);
}

/// Returns the time left before a new pod is reported as unschedulable.
fn grace_remaining(pod: &Pod, now: Timestamp) -> Option<SignedDuration> {
    let created = pod.metadata.creation_timestamp.as_ref()?.0;
    Some(UNSCHEDULABLE_GRACE_PERIOD - now.duration_since(created)).filter(|remaining| remaining.is_positive())
}

/// Sets the pod's `PodScheduled` condition and nominated node. Records an event only on a change and, because the cache
/// may be stale, only after the API server confirms that `absent` is missing.
fn mark_unschedulable(
    pod: &Pod,
    message: String,
    nominated: Option<&str>,
    absent: Option<ObjectRef>,
    now: Timestamp,
    plan: &mut Plan,
) {
    let existing = condition(pod, "PodScheduled");
    let is_reported = existing.is_some_and(|existing| {
        existing.status == "False"
            && existing.reason.as_deref() == Some("Unschedulable")
            && existing.message.as_deref() == Some(message.as_str())
    });
    let mut status = json!({});
    if nominated_node(pod) != nominated {
        status["nominatedNodeName"] = nominated.into();
    }
    if !is_reported || existing.and_then(|existing| existing.observed_generation) != pod.metadata.generation {
        status["conditions"] = conditions(pod, existing, &message, now);
    }
    if status != json!({}) {
        plan.actions.push(status_patch(pod, &status));
    }
    if !is_reported {
        // An event is skipped if the preceding action fails.
        plan.actions.extend(absent.map(Action::ExpectGone));
        plan.record(&object_ref(pod), EventType::Warning, "FailedScheduling", message);
    }
}

/// Returns the pod's conditions with `PodScheduled=False`.
fn conditions(pod: &Pod, existing: Option<&PodCondition>, message: &str, now: Timestamp) -> Value {
    let since = existing
        .filter(|existing| existing.status == "False")
        .and_then(|existing| existing.last_transition_time.as_ref());
    let others = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let others = others.filter(|condition| condition.type_ != "PodScheduled").cloned();
    let unschedulable = PodCondition {
        type_: "PodScheduled".to_owned(),
        status: "False".to_owned(),
        reason: Some("Unschedulable".to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(time(since.map_or(now, |time| time.0))),
        observed_generation: pod.metadata.generation,
        last_probe_time: None,
    };
    json!(others.chain([unschedulable]).collect::<Vec<PodCondition>>())
}
