//! Chooses the node through which a backup or restore accesses a CSI volume.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};

use crate::csi::{external_class, is_registered, registration, source};
use crate::objects::{annotation, name, namespace};
use crate::pods::{address, node_name};
use crate::volume_binder::inventory::pods_using_claim;
use crate::volume_binder::provisioner::is_on_node;
use crate::{World, nodes};

/// The PV annotation that names the node with the staged and the replaced data of restores.
pub const RESTORE_NODE: &str = "stead.dev/restore-node";

/// Returns the node of a pod that uses the PVC, preferably a started one.
pub fn consumer_node<'w>(world: &'w World, claim: &'w PersistentVolumeClaim) -> Option<&'w str> {
    let pods = pods_using_claim(world, namespace(&claim.metadata), name(&claim.metadata));
    let candidates = pods.filter_map(|pod| Some((address(pod).is_none(), node_name(pod)?)));
    candidates.min().map(|(_, node)| node)
}

/// Returns the Ready nodes that can mount the volume.
fn eligible_nodes<'w>(world: &'w World, volume: &'w PersistentVolume) -> impl Iterator<Item = &'w str> {
    let is_anywhere = volume.spec.as_ref().is_some_and(|spec| spec.node_affinity.is_none());
    let nodes = world
        .nodes
        .iter()
        .filter(move |node| nodes::is_ready(node) && (is_anywhere || is_on_node(volume, node)));
    let has_driver = move |node: &&str| {
        source(volume).is_some_and(|source| registration(world, node, &source.driver).is_some())
    };
    nodes.map(|node| name(&node.metadata)).filter(has_driver)
}

/// Returns the node that reads the volume for a backup, or the reason why there is none.
pub(crate) fn backup_node<'w>(
    world: &'w World,
    claim: &'w PersistentVolumeClaim,
    volume: &'w PersistentVolume,
) -> Result<&'w str, String> {
    consumer_node(world, claim).or_else(|| eligible_nodes(world, volume).next()).ok_or_else(|| {
        let driver = source(volume).map_or("", |source| &source.driver);
        format!("CSI driver {driver} is not registered on a Ready node that can mount the volume")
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
