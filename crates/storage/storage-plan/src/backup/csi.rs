//! Chooses the node through which a backup or restore accesses a CSI volume.

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use planner::csi::{external_class, is_registered, registration, source};
use planner::node_restriction::is_worker;
use planner::objects::{annotation, name, namespace};
use planner::pods::{address, node_name};
use planner::scheduler::untolerated;
use planner::volume_binder::inventory::pods_using_claim;
use planner::volume_binder::provisioner::is_on_node;
use planner::{World, nodes};

/// The PV annotation that names the node with the staged and the replaced data of restores.
pub const RESTORE_NODE: &str = "stead.dev/restore-node";

/// Returns the node of a pod that uses the PVC, preferably a started one.
pub fn consumer_node<'w>(world: &'w World, claim: &'w PersistentVolumeClaim) -> Option<&'w str> {
    let pods = pods_using_claim(world, namespace(&claim.metadata), name(&claim.metadata));
    let candidates = pods.filter_map(|pod| Some((address(pod).is_none(), node_name(pod)?)));
    candidates.min().map(|(_, node)| node)
}

/// Returns a Ready node that can mount the volume. It gets the data and the PV's Secrets, so servers come first, and a
/// cordoned or tainted worker qualifies only if the PV's affinity allows no other node.
fn eligible_node<'w>(world: &'w World, volume: &PersistentVolume) -> Option<&'w str> {
    let driver = &source(volume)?.driver;
    let is_anywhere = volume.spec.as_ref()?.node_affinity.is_none();
    let is_schedulable = |node: &Node| {
        node.spec.as_ref().is_none_or(|spec| spec.unschedulable != Some(true))
            && untolerated(&Pod::default(), node, &["NoSchedule", "NoExecute"]).is_none()
    };
    let mut candidates: Vec<&Node> = world.nodes.iter().map(|node| &**node).collect();
    candidates.retain(|node| is_anywhere || is_on_node(volume, node));
    if candidates.len() > 1 {
        candidates.retain(|node| !is_worker(node) || is_schedulable(node));
    }
    candidates
        .retain(|node| nodes::is_ready(node) && registration(world, name(&node.metadata), driver).is_some());
    candidates.into_iter().min_by_key(|node| is_worker(node)).map(|node| name(&node.metadata))
}

/// Returns the node that reads the volume for a backup, or the reason why there is none.
pub(crate) fn backup_node<'w>(
    world: &'w World,
    claim: &'w PersistentVolumeClaim,
    volume: &'w PersistentVolume,
) -> Result<&'w str, String> {
    consumer_node(world, claim).or_else(|| eligible_node(world, volume)).ok_or_else(|| {
        let driver = source(volume).map_or("", |source| &source.driver);
        format!(
            "CSI driver {driver} is not registered on a Ready, schedulable node that can mount the volume"
        )
    })
}

/// Like [`backup_node`], but keeps the node of the current or last restore.
pub(crate) fn restore_node<'w>(
    world: &'w World,
    claim: &'w PersistentVolumeClaim,
    volume: &'w PersistentVolume,
) -> Result<&'w str, String> {
    let node = annotation(&volume.metadata, RESTORE_NODE).filter(|node| world.nodes.get("", node).is_some());
    node.map_or_else(|| backup_node(world, claim, volume), Ok)
}

/// Returns the driver that provisions the PVC, if any node has registered it.
pub fn provisioning_driver<'w>(world: &'w World, claim: &PersistentVolumeClaim) -> Option<&'w str> {
    Some(external_class(world, claim)?.provisioner.as_str()).filter(|driver| is_registered(world, driver))
}
