//! One pod: to its node, or why not.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod, PodCondition};
use serde_json::{Value, json};

use super::cluster::{Cluster, Refusals};
use super::preemption::{self, Way};
use super::volumes::{self, Obstacle, PodClaims, SELECTED_NODE};
use super::{gates, nominated_node, reasons};
use crate::Waiting;
use crate::explain::{Fix, Remedy, flag};
use crate::numbers::time;
use crate::objects::{guarded_patch, name, namespace, status_patch};
use crate::plan::{Action, EventType, ObjectRef, Plan};
use crate::pods::{UNSCHEDULABLE_PATIENCE, condition};
use crate::volume_binder::matching::volume_name;
use crate::world::{World, object_ref};

/// Finds a node for the pod, makes room for it on one, or says why there is none.
pub(super) fn schedule<'w>(cluster: &mut Cluster<'w>, pod: &'w Pod, now: Timestamp, plan: &mut Plan) {
    let gates = gates(pod);
    if !gates.is_empty() {
        let gates: Vec<&str> = gates.iter().map(|gate| gate.name.as_str()).collect();
        let message = format!("scheduling gates must be removed first: {}", gates.join(", "));
        plan.wait(pod, pod, reasons::SCHEDULING_GATED, message);
        return;
    }
    let claims = match volumes::pod_claims(cluster.world, pod) {
        Ok(claims) => claims,
        Err(obstacle) => {
            return refuse_for_claim(cluster.world, cluster.nodes.len(), pod, &obstacle, now, plan);
        }
    };
    match cluster.find(pod, &claims) {
        Ok(_) if volumes::is_given(&claims, &mut cluster.given) => {
            let message = "another pod gets its ReadWriteOncePod volume at this moment".to_owned();
            plan.wait(pod, pod, reasons::UNSCHEDULABLE, message);
        }
        Ok(index) => {
            cluster.put(pod, index);
            place(pod, cluster.node(index), &claims, plan);
        }
        Err(refusals) => make_room(cluster, pod, &claims, &refusals, now, plan),
    }
}

/// Sends pods away that are less important, or says that nothing helps.
fn make_room<'w>(
    cluster: &mut Cluster<'w>,
    pod: &'w Pod,
    claims: &PodClaims<'w>,
    refusals: &Refusals<'w>,
    now: Timestamp,
    plan: &mut Plan,
) {
    let message = refusal_message(refusals);
    // Room that is reserved may be free in a moment: then somebody looks again.
    if cluster.world.pods.sum().has_reservations() {
        plan.wait(pod, pod, reasons::UNSCHEDULABLE, message);
        return;
    }
    match preemption::way(cluster, pod, claims, refusals) {
        Way::Evict(eviction) => {
            preemption::do_plan_eviction(cluster, &eviction, pod, now, plan);
            cluster.expect(pod, eviction.node);
            let node = name(&cluster.node(eviction.node).metadata);
            if let Some(first) = eviction.pods.first() {
                plan.wait(pod, *first, reasons::PREEMPTING, making_way(eviction.pods.len(), node));
            }
            refuse(pod, message, Some(node), None, now, plan);
        }
        Way::Begun(going) => {
            let node = nominated_node(pod);
            plan.wait(pod, going, reasons::PREEMPTING, making_way(1, node.unwrap_or_default()));
            refuse(pod, message, node, None, now, plan);
        }
        Way::None => {
            cluster.forget(pod);
            plan.wait(pod, pod, reasons::UNSCHEDULABLE, message.clone());
            refuse(pod, message, None, None, now, plan);
        }
    }
}

fn making_way(pods: usize, node: &str) -> String {
    match pods {
        1 => format!("a pod of lower priority has to end first on node {node}"),
        pods => format!("{pods} pods of lower priority have to end first on node {node}"),
    }
}

/// Binds the pod, or asks for its volumes on the node first.
fn place(pod: &Pod, node: &Node, claims: &PodClaims<'_>, plan: &mut Plan) {
    let node_name = name(&node.metadata);
    for claim in volumes::unselected(claims, node) {
        let patch = json!({"metadata": {"annotations": {SELECTED_NODE: node_name}}});
        plan.actions.push(guarded_patch(claim, patch));
    }
    if let Some(claim) = claims.awaited() {
        let claim_name = name(&claim.metadata);
        let message = match volume_name(claim) {
            Some(volume) => format!("PVC {claim_name} has volume {volume}, and is not said to be Bound yet"),
            None => format!("PVC {claim_name} gets its volume on node {node_name} before the pod goes there"),
        };
        plan.wait(pod, claim, reasons::VOLUME_BINDING, message);
        return;
    }
    plan.actions.push(Action::Bind { pod: object_ref(pod), node: node_name.to_owned() });
    let pod = object_ref(pod);
    plan.record(&pod, EventType::Normal, SCHEDULED, assignment(&pod, node_name));
}

/// The reason of the event that tells of a pod's node.
pub const SCHEDULED: &str = "Scheduled";

/// What that event says.
pub fn assignment(pod: &ObjectRef, node: &str) -> String {
    format!("Successfully assigned {}/{} to {node}", pod.namespace, pod.name)
}

/// `0/1 nodes are available: 1 Insufficient memory.`
fn refusal_message(refusals: &Refusals<'_>) -> String {
    let nodes = refusals.len();
    if nodes == 0 {
        return "no nodes available to schedule pods".to_owned();
    }
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for reasons in refusals {
        // One node counts once, however many of the pod's claims it will not do for.
        for reason in reasons.iter().map(ToString::to_string).collect::<BTreeSet<_>>() {
            *counts.entry(reason).or_default() += 1;
        }
    }
    let reasons: Vec<String> = counts.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    format!("0/{nodes} nodes are available: {}.", reasons.join(", "))
}

fn refuse_for_claim(
    world: &World,
    nodes: usize,
    pod: &Pod,
    obstacle: &Obstacle,
    now: Timestamp,
    plan: &mut Plan,
) {
    let message = format!("0/{nodes} nodes are available: {}.", obstacle.message());
    let mut fix = None;
    let claim = world.claims.get(namespace(&pod.metadata), obstacle.claim());
    let on = claim.map_or_else(
        || ObjectRef {
            api_version: "v1".to_owned(),
            kind: "PersistentVolumeClaim".to_owned(),
            namespace: namespace(&pod.metadata).to_owned(),
            name: obstacle.claim().to_owned(),
            uid: String::new(),
        },
        |claim| object_ref(&**claim),
    );
    let why = match obstacle {
        Obstacle::Unbound(claim) => format!("PVC {claim} has no volume yet"),
        Obstacle::Unmade(claim) => format!("PVC {claim} is to be created for it"),
        Obstacle::Taken(claim, why) => {
            let command = format!("stead delete pvc {claim}{}", flag(namespace(&pod.metadata)));
            let text = "rename the pod or its volume, or delete that PVC";
            fix = Some(Fix::run(Remedy::DeleteConflictingClaim, text, command));
            why.clone()
        }
        other => other.message(),
    };
    let absent = matches!(obstacle, Obstacle::Missing(_)).then(|| on.clone());
    let reason = reasons::CLAIM_NOT_READY;
    plan.waiting_on.push(Waiting { who: object_ref(pod), on, reason, message: why, since: None, fix });
    // That takes a moment for every new pod, and is no news.
    if matches!(obstacle, Obstacle::Unmade(_))
        && let Some(rest) = patience(pod, now)
    {
        return plan.requeue(rest);
    }
    refuse(pod, message, None, absent, now, plan);
}

/// How much longer what a new pod waits for may be on its way.
fn patience(pod: &Pod, now: Timestamp) -> Option<SignedDuration> {
    let made = pod.metadata.creation_timestamp.as_ref()?.0;
    Some(UNSCHEDULABLE_PATIENCE - now.duration_since(made)).filter(|rest| rest.is_positive())
}

/// Says on the pod why it has no node, and on which one room is made for it. Only news becomes an event, and that
/// something is missing only where the API has no such object (`absent`) either: the world may not have heard of it
/// yet.
fn refuse(
    pod: &Pod,
    message: String,
    nominated: Option<&str>,
    absent: Option<ObjectRef>,
    now: Timestamp,
    plan: &mut Plan,
) {
    let held = condition(pod, "PodScheduled");
    let told = held.is_some_and(|held| {
        held.status == "False"
            && held.reason.as_deref() == Some("Unschedulable")
            && held.message.as_deref() == Some(message.as_str())
    });
    let mut status = json!({});
    if nominated_node(pod) != nominated {
        status["nominatedNodeName"] = nominated.into();
    }
    if !told || held.and_then(|held| held.observed_generation) != pod.metadata.generation {
        status["conditions"] = conditions(pod, held, &message, now);
    }
    if status != json!({}) {
        plan.actions.push(status_patch(pod, &status));
    }
    if !told {
        // An event is not told when the action before it has failed.
        plan.actions.extend(absent.map(Action::ExpectGone));
        plan.record(&object_ref(pod), EventType::Warning, "FailedScheduling", message);
    }
}

/// The pod's conditions with the one that says that it has no node.
fn conditions(pod: &Pod, held: Option<&PodCondition>, message: &str, now: Timestamp) -> Value {
    let since =
        held.filter(|held| held.status == "False").and_then(|held| held.last_transition_time.as_ref());
    let others = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let others = others.filter(|condition| condition.type_ != "PodScheduled").cloned();
    let refused = PodCondition {
        type_: "PodScheduled".to_owned(),
        status: "False".to_owned(),
        reason: Some("Unschedulable".to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(time(since.map_or(now, |time| time.0))),
        observed_generation: pod.metadata.generation,
        last_probe_time: None,
    };
    json!(others.chain([refused]).collect::<Vec<PodCondition>>())
}
