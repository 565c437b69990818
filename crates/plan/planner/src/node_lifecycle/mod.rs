//! Handles nodes that stop sending heartbeats (`pkg/controller/nodelifecycle`).
//!
//! After the grace period, the node's conditions become `Unknown`, its pods are marked not Ready, and it is tainted
//! ([`taints`]). Heartbeat times are in [`World::heartbeats`]. Missing heartbeats do not prove that the pods' processes
//! have stopped, so this controller never deletes a pod. The pods of a deleted Node are also marked not Ready.

mod reboot;
mod taints;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, NodeCondition, Pod};
use plan_core::identity::object_ref;
use plan_core::nodes::{
    condition, conditions, event_ref, is_marked_not_ready, pods_on, status_change_message,
};
use plan_core::numbers::time;
use plan_core::objects::{is_terminating, name, uid};
use plan_core::pods::{self, status_with_condition};
use plan_core::{Action, EventType, Key, KindName, Object, Plan, Planner, World, fencing};
use serde_json::json;

pub use taints::is_condition_taint;

/// The time without heartbeats after which a node is unhealthy (`--node-monitor-grace-period`).
pub const NODE_MONITOR_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(50);
/// The grace period for a node that has never posted its status (`--node-startup-grace-period`).
pub const NODE_STARTUP_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(60);

/// The conditions that become `Unknown` when heartbeats stop.
const KUBELET_CONDITIONS: &[&str] = &["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];

/// Event reasons.
pub mod reasons {
    /// The node is no longer Ready. Recorded on the node and its pods.
    pub const NODE_NOT_READY: &str = "NodeNotReady";
    /// Event on a node: it was cordoned, and accepts no new pods.
    pub const NODE_NOT_SCHEDULABLE: &str = "NodeNotSchedulable";
    /// The node was uncordoned.
    pub const NODE_SCHEDULABLE: &str = "NodeSchedulable";
}

/// The node lifecycle controller.
pub struct NodeLifecycle;

impl Planner for NodeLifecycle {
    fn name(&self) -> &'static str {
        "node-lifecycle-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:node-controller"
    }

    /// Eviction from one node depends on the health of the others. Lease renewals trigger no reconcile, because each
    /// plan requeues for the end of the grace period. The exception is a Lease with a self-fencing timeout.
    fn acts_on(&self) -> &'static [KindName] {
        &[("v1", "Node"), ("coordination.k8s.io/v1", "Lease")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::Node(changed) => {
                let others = world.nodes.iter().filter(|node| node.metadata.name != changed.metadata.name);
                others.chain([changed]).map(|node| Key::from_meta(&node.metadata)).collect()
            }
            Object::Pod(pod) if pods::is_ready(pod) => {
                let missing = pods::node_name(pod).filter(|node| world.nodes.get("", node).is_none());
                Vec::from_iter(missing.map(|node| Key::new("", node)))
            }
            Object::Lease(lease) if fencing::fence_timeout(lease).is_some() => {
                vec![Key::new("", name(&lease.metadata))]
            }
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan { independent: true, ..Plan::default() };
        let Some(node) = world.nodes.get("", &key.name) else {
            for pod in pods_on(world, &key.name).filter(|pod| pods::is_ready(pod)) {
                do_plan_unready_pod(pod, now, &mut plan);
            }
            return plan;
        };
        if is_terminating(&node.metadata) || do_plan_unknown_conditions(world, node, now, &mut plan) {
            return plan;
        }
        taints::do_plan_taints(world, node, now, &mut plan);
        // The taints must be up to date first, and two guarded writes of the Node would conflict.
        if plan.actions.is_empty() {
            reboot::do_plan_end(node, now, &mut plan);
        }
        do_plan_unready_pods(world, node, now, &mut plan);
        plan
    }
}

/// Sets the node's conditions to `Unknown` once the grace period has expired. Returns whether it planned that update.
fn do_plan_unknown_conditions(world: &World, node: &Node, now: Timestamp, plan: &mut Plan) -> bool {
    let is_unknown = |kind: &&str| condition(node, kind).is_some_and(|entry| entry.status == "Unknown");
    let Some(last_heartbeat) = world.heartbeats.last(name(&node.metadata)) else { return false };
    if KUBELET_CONDITIONS.iter().all(is_unknown) {
        return false;
    }
    let ready = condition(node, "Ready");
    let grace = if ready.is_some() { NODE_MONITOR_GRACE_PERIOD } else { NODE_STARTUP_GRACE_PERIOD };
    // A self-fencing node has stopped its pods by the end of its fencing timeout.
    let grace =
        fencing::fence_timeout_of(world, name(&node.metadata)).map_or(grace, |after| grace.min(after));
    let is_given_up = fencing::fenced_lease(world, name(&node.metadata)).is_some();
    let grace = if is_given_up { SignedDuration::ZERO } else { grace };
    let remaining = grace - now.duration_since(last_heartbeat);
    if remaining.is_positive() {
        plan.requeue(remaining);
        return false;
    }
    let mut updated: Vec<NodeCondition> = conditions(node).to_vec();
    for kind in KUBELET_CONDITIONS {
        match updated.iter_mut().find(|entry| entry.type_ == *kind) {
            Some(entry) if entry.status == "Unknown" => {}
            Some(entry) => {
                let message = "Kubelet stopped posting node status.";
                set_unknown(entry, "NodeStatusUnknown", message, now);
            }
            None => {
                let mut entry = NodeCondition { type_: (*kind).to_owned(), ..NodeCondition::default() };
                entry.last_heartbeat_time.clone_from(&node.metadata.creation_timestamp);
                set_unknown(&mut entry, "NodeStatusNeverUpdated", "Kubelet never posted node status.", now);
                updated.push(entry);
            }
        }
    }
    let meta = json!({"uid": uid(&node.metadata), "resourceVersion": node.metadata.resource_version});
    let patch = json!({"metadata": meta, "status": {"conditions": updated}});
    plan.independent = false;
    plan.actions.push(Action::PatchStatus { target: object_ref(node), patch });
    if ready.is_some_and(|ready| ready.status == "True") {
        record_status_change(node, reasons::NODE_NOT_READY, plan);
    }
    true
}

/// Records an event for a node status change.
fn record_status_change(node: &Node, reason: &'static str, plan: &mut Plan) {
    let name = name(&node.metadata);
    plan.record(&event_ref(name), EventType::Normal, reason, status_change_message(name, reason));
}

fn set_unknown(entry: &mut NodeCondition, reason: &str, message: &str, now: Timestamp) {
    entry.status = "Unknown".to_owned();
    entry.reason = Some(reason.to_owned());
    entry.message = Some(message.to_owned());
    entry.last_transition_time = Some(time(now));
}

/// Marks pods not Ready if they were Ready when their node stopped being Ready (`MarkPodsNotReady`). Readiness that the
/// node agent reports later is kept.
fn do_plan_unready_pods(world: &World, node: &Node, now: Timestamp, plan: &mut Plan) {
    let Some(not_ready) = condition(node, "Ready").filter(|_| is_marked_not_ready(node)) else { return };
    let since = not_ready.last_transition_time.as_ref().map_or(now, |time| time.0);
    let is_stale = |pod: &&Pod| pods::ready_since(pod).is_some_and(|ready| ready <= since);
    for pod in pods_on(world, name(&node.metadata)).map(|pod| &**pod).filter(is_stale) {
        do_plan_unready_pod(pod, now, plan);
    }
}

fn do_plan_unready_pod(pod: &Pod, now: Timestamp, plan: &mut Plan) {
    let unready = pods::condition(pod, "Ready").cloned().map(|mut ready| {
        ready.status = "False".to_owned();
        ready.last_transition_time = Some(time(now));
        ready
    });
    plan.actions.extend(unready.map(|unready| status_with_condition(pod, unready)));
    let message = "Node is not ready".to_owned();
    plan.record(&object_ref(pod), EventType::Warning, reasons::NODE_NOT_READY, message);
}
