//! Failover of pods from a self-fencing node (`--fence-after`). It is safe because both sides follow this protocol. All
//! times are measured on monotonic clocks, whose rates must be accurate to within 10%.
//!
//! 1. The node declares a timeout in its lease ([`FENCE_AFTER`]). That long after it *sent* its last successful
//!    renewal, none of its pods' processes are running. Shims enforce this even if stead itself has died.
//! 2. If [`failover_timeout`] passes after the controller *observed* the last renewal, it marks the lease
//!    ([`FENCED_ANNOTATION`]). The write is conditional on the observed version, so a renewal that is not yet observed
//!    prevents it.
//! 3. While the mark is present, renewals do not extend the deadline. The node removes the mark once its pods have
//!    stopped, and never restarts a pod that was bound before.
//! 4. A pod is force-deleted only after the API server confirms that the mark is still present, which proves that the
//!    pod was bound before its removal.
//!
//! With several servers, [`witnesses`] extends steps 1 and 2.

pub mod contacts;
pub mod witnesses;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use serde_json::json;

use self::witnesses::FencePolicy;
use crate::nodes::{
    CLOCK_SKEW, VOTER, is_out_of_service, is_ready, is_rebooting, is_unreachable, is_witness, taints,
};
use crate::objects::{annotation, guarded_patch, name};
use crate::plan::Action;
use crate::world::World;

/// The namespace of node leases.
pub const LEASE_NAMESPACE: &str = "kube-node-lease";
/// The lease annotation with the node's [`FencePolicy`].
pub const FENCE_AFTER: &str = "stead.dev/fence-after";
/// The lease annotation with the time at which the node was declared fenced.
pub const FENCED_ANNOTATION: &str = "stead.dev/given-up";

/// The lease annotation with the latest time at which the node may have been in contact without renewing its lease:
/// with a witness, or with the servers that a reset has replaced.
pub const LAST_CONTACT: &str = "stead.dev/last-contact";
/// The annotation of a witness that joined with `--auto-failover`.
pub const AUTO_FAILOVER: &str = "stead.dev/auto-failover";
/// The annotation of such a witness that extends automatic promotions to Deployments. Release 0.4 did not set it.
pub const AUTO_FAILOVER_DEPLOYMENTS: &str = "stead.dev/auto-failover-deployments";
/// The fence timeout that [`AUTO_FAILOVER`] gives to nodes without `--fence-after`.
pub const AUTO_FENCE_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

/// The time allowed for a busy node to kill processes and for them to exit.
const KILL_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(5);

/// Returns how long the controller waits for a renewal. Either clock may drift by 10% while it is being slewed.
pub fn failover_timeout(fence_after: SignedDuration) -> SignedDuration {
    fence_after + fence_after / 4 + KILL_GRACE_PERIOD
}

/// Returns whether all nodes fence themselves, and standby copies are promoted by default. That ends when the witness
/// stops voting, because one of two servers could then no longer keep its pods.
pub fn has_auto_failover(world: &World) -> bool {
    failover_witnesses(world).next().is_some()
}

/// Like [`has_auto_failover`], for the workloads that mount their PVCs by name.
pub fn has_auto_failover_of_deployments(world: &World) -> bool {
    failover_witnesses(world)
        .any(|node| annotation(&node.metadata, AUTO_FAILOVER_DEPLOYMENTS) == Some("true"))
}

fn failover_witnesses(world: &World) -> impl Iterator<Item = &Node> {
    world.nodes.iter().map(|node| &**node).filter(|node| {
        is_witness(node)
            && annotation(&node.metadata, VOTER).is_some()
            && annotation(&node.metadata, AUTO_FAILOVER) == Some("true")
    })
}

/// Returns the time at which the named node was last known to run, or `None` if that is unknown.
pub fn last_seen(world: &World, node: &str) -> Option<Timestamp> {
    // The time of a renewal comes from the node's own clock.
    if annotation(&world.nodes.get("", node)?.metadata, CLOCK_SKEW).is_some() {
        return None;
    }
    let lease = world.leases.get(LEASE_NAMESPACE, node)?;
    last_renewal(lease).max(last_contact(lease))
}

/// Returns whether the lease's node may have run since its last renewal, according to [`LAST_CONTACT`].
pub fn has_later_contact(lease: &Lease) -> bool {
    last_contact(lease) > last_renewal(lease)
}

fn last_renewal(lease: &Lease) -> Option<Timestamp> {
    Some(lease.spec.as_ref()?.renew_time.as_ref()?.0)
}

fn last_contact(lease: &Lease) -> Option<Timestamp> {
    annotation(&lease.metadata, LAST_CONTACT).and_then(apimachinery::time::parse)
}

/// Returns the fence timeout that the named node has declared.
pub fn fence_timeout_of(world: &World, node: &str) -> Option<SignedDuration> {
    world.leases.get(LEASE_NAMESPACE, node).and_then(|lease| fence_timeout(lease))
}

/// Returns the fence timeout declared in a node's lease.
pub fn fence_timeout(lease: &Lease) -> Option<SignedDuration> {
    Some(fence_policy(lease)?.timeout)
}

/// Returns the policy declared in a node's lease.
pub fn fence_policy(lease: &Lease) -> Option<FencePolicy> {
    FencePolicy::parse(annotation(&lease.metadata, FENCE_AFTER)?)
}

/// Returns whether the lease's node has been declared fenced.
pub fn is_fenced(lease: &Lease) -> bool {
    annotation(&lease.metadata, FENCED_ANNOTATION).is_some()
}

/// Returns the node's lease if the node has been declared fenced.
pub fn fenced_lease<'w>(world: &'w World, node: &str) -> Option<&'w Lease> {
    world.leases.get(LEASE_NAMESPACE, node).map(|lease| &**lease).filter(|lease| is_fenced(lease))
}

/// Returns the out-of-service and fenced nodes, whose pods are known to have stopped.
pub fn lost_nodes(world: &World) -> impl Iterator<Item = &Node> {
    world.nodes.iter().map(|node| &**node).filter(|node| has_stopped(world, node))
}

/// Returns whether the named node is out of service, fenced outside a planned reboot, or no longer in the cluster.
pub fn is_lost(world: &World, node: &str) -> bool {
    world.nodes.get("", node).is_none_or(|node| has_stopped(world, node))
}

fn has_stopped(world: &World, node: &Node) -> bool {
    let is_fenced = || is_unreachable(node) && fenced_lease(world, name(&node.metadata)).is_some();
    // Most nodes have no taint at all.
    !taints(node).is_empty()
        && !is_ready(node)
        && (is_out_of_service(node) || is_fenced() && !is_rebooting(node))
}

/// Returns a no-op patch whose precondition fails if the lost node has come back.
pub fn confirm_lost(world: &World, node: &Node) -> Action {
    match fenced_lease(world, name(&node.metadata)) {
        Some(lease) if !is_out_of_service(node) => guarded_patch(lease, json!({})),
        _ => guarded_patch(node, json!({})),
    }
}
