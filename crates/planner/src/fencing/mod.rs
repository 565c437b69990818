//! Pods of a node that cuts itself off (`--fence-after`): they are given up after a silence, because both sides keep to
//! this. Times are elapsed ones, each on a clock that nobody sets; only their rates must agree, within a tenth.
//!
//! 1. The node promises in its lease ([`FENCE_AFTER`]): so long after it has *asked* for a renewal that was granted, no
//!    process of its pods runs. Shims see to that, whether its stead lives or not.
//! 2. Whoever has heard no renewal for [`failover_timeout`] since it *heard* of the last one marks the lease
//!    ([`FENCED_ANNOTATION`]), on condition that it is still as it was heard of. So a renewal that is not heard of yet
//!    keeps the node.
//! 3. While the mark is there, the node's renewals extend nothing. The node takes the mark away itself, when its pods
//!    have ended, and never runs one of those again that were bound to it before.
//! 4. A pod is given up only after the API has said that the mark is still there: it was bound before, then.

mod lease_observations;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use serde_json::json;

use crate::Planner;
use crate::nodes::{is_unreachable, pods_on};
use crate::objects::{annotation, guarded_patch, name, namespace};
use crate::plan::Plan;
use crate::pod_gc::fail_and_force_delete;
use crate::pods::node_name;
use crate::world::{Key, KindName, Object, World};

pub use lease_observations::LeaseObservations;

/// Where nodes renew their leases.
pub const LEASE_NAMESPACE: &str = "kube-node-lease";
/// On a node's lease: after how many seconds without a renewal its pods have ended.
pub const FENCE_AFTER: &str = "stead.dev/fence-after";
/// On a node's lease: since when its pods are given up.
pub const FENCED_ANNOTATION: &str = "stead.dev/given-up";

/// How long killed processes may take to be gone, and a machine that is busy to kill them.
const KILL_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(5);

/// How long others wait for a renewal. A clock that is being corrected may be a tenth off, on either side.
pub fn failover_timeout(fence_after: SignedDuration) -> SignedDuration {
    fence_after + fence_after / 4 + KILL_GRACE_PERIOD
}

/// What the node has promised, by its name.
pub(crate) fn fence_timeout_of(world: &World, node: &str) -> Option<SignedDuration> {
    world.leases.get(LEASE_NAMESPACE, node).and_then(|lease| fence_timeout(lease))
}

/// What the node has promised.
pub(crate) fn fence_timeout(lease: &Lease) -> Option<SignedDuration> {
    let seconds = annotation(&lease.metadata, FENCE_AFTER)?.parse::<u32>().ok()?;
    Some(SignedDuration::from_secs(seconds.into()))
}

/// Whether the pods of the node whose lease this is are given up.
pub(crate) fn is_fenced(lease: &Lease) -> bool {
    annotation(&lease.metadata, FENCED_ANNOTATION).is_some()
}

/// The lease of a node whose pods are given up.
pub(crate) fn fenced_lease<'w>(world: &'w World, node: &str) -> Option<&'w Lease> {
    world.leases.get(LEASE_NAMESPACE, node).map(|lease| &**lease).filter(|lease| is_fenced(lease))
}

/// Gives up the pods of nodes that have cut themselves off.
pub struct Fencing;

impl Planner for Fencing {
    fn name(&self) -> &'static str {
        "node-fencing-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:pod-garbage-collector"
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[("v1", "Pod")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let node = match object {
            Object::Lease(lease) if is_fenced(lease) && namespace(&lease.metadata) == LEASE_NAMESPACE => {
                name(&lease.metadata)
            }
            Object::Node(node) if fenced_lease(world, name(&node.metadata)).is_some() => name(&node.metadata),
            // Somebody may have sent it there who had not heard.
            Object::Pod(pod) if node_name(pod).is_some_and(|node| fenced_lease(world, node).is_some()) => {
                node_name(pod).unwrap_or_default()
            }
            _ => return Vec::new(),
        };
        vec![Key::new("", node)]
    }

    fn plan(&self, world: &World, key: &Key, _now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(lease) = fenced_lease(world, &key.name) else { return plan };
        // Successors are not to be sent there, too.
        if world.nodes.get("", &key.name).is_some_and(|node| !rejects_new_pods(node)) {
            return plan;
        }
        let since = annotation(&lease.metadata, FENCED_ANNOTATION);
        pods_on(world, &key.name).for_each(|pod| fail_and_force_delete(pod, &mut plan));
        if !plan.actions.is_empty() {
            // Changes nothing, and fails when anything has changed.
            let mark = json!({"metadata": {"annotations": {FENCED_ANNOTATION: since}}});
            plan.actions.insert(0, guarded_patch(lease, mark));
        }
        plan
    }
}

/// Whether nothing new is bound to the node.
fn rejects_new_pods(node: &Node) -> bool {
    is_unreachable(node)
}

#[cfg(test)]
mod tests;
