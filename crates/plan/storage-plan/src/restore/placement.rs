//! Locates the volumes of a restore, and selects nodes for new ones.

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::objects::{annotation, name, namespace};
use plan_core::operator::Kinds;
use plan_core::pods::{is_terminal, node_name};
use plan_core::scheduling::affinity::{matches_node_affinity, untolerated};
use plan_core::scheduling::filter_failures::node_of_claim;
use plan_core::snapshots::{self, work};
use plan_core::stateful_sets::{claim_name, claim_names, claim_templates, ordinal_of_claim};
use plan_core::storage::SELECTED_NODE;
use plan_core::storage::matching::volume_of;
use plan_core::storage::new_volume::NewVolume;
use plan_core::storage::provisioner::{is_on_node, node_of};
use plan_core::workload::Workload;
use plan_core::{World, csi, host_path, nodes};

use super::capacity::SavedVolume;
use super::{Rejection, Restore};
use crate::backup::csi::{RESTORE_NODE, provisioning_driver, restore_node};

/// Selects the node for a new volume: that of the pod's other PVCs, else `original`, else the one with the fewest PVCs
/// of the namespace. `workloads` contains the PVC's StatefulSet, if it has one.
///
/// # Errors
///
/// Fails if no node is suitable.
pub fn select_node<'w>(
    world: &'w World,
    claim: &PersistentVolumeClaim,
    original: Option<&str>,
    workloads: &World,
) -> Result<&'w str, Rejection> {
    let ns = namespace(&claim.metadata);
    let claim_name = name(&claim.metadata);
    let node_for = |claim: &'w PersistentVolumeClaim| assigned_node(world, claim);
    let mut sets = workloads.stateful_sets.in_namespace(ns);
    let replica = sets.find_map(|set| Some((set, ordinal_of_claim(set, claim_name)?)));
    let mut siblings = replica.into_iter().flat_map(|(set, ordinal)| claim_names(set, ordinal));
    if let Some(node) = siblings.find_map(|sibling| node_for(world.claims.get(ns, &sibling)?)) {
        return Ok(node);
    }
    let pod =
        Pod { spec: replica.and_then(|(set, _)| set.spec.as_ref()?.template.spec.clone()), ..Pod::default() };
    let volume = NewVolume::for_claim(world, claim);
    let driver = provisioning_driver(world, claim);
    let rank = |node: &Node| {
        let here = Some(name(&node.metadata));
        let is_cordoned = node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
        (
            volume.as_ref().is_some_and(|volume| volume.check(node, 0).is_err()),
            driver.is_some_and(|driver| csi::registration(world, name(&node.metadata), driver).is_none()),
            !matches_node_affinity(&pod, node),
            is_cordoned || untolerated(&pod, node, &["NoSchedule", "NoExecute"]).is_some(),
            here != original,
            world
                .claims
                .iter()
                .filter(|other| namespace(&other.metadata) == ns && node_for(other) == here)
                .count(),
        )
    };
    let best =
        nodes::workload_nodes(world).filter(|node| nodes::is_ready(node)).min_by_key(|node| rank(node));
    best.map(|node| name(&node.metadata)).ok_or_else(|| Rejection::NoNode(claim_name.to_owned()))
}

/// Returns the node that stores a PVC's volume, or has been selected for it.
pub fn assigned_node<'w>(world: &'w World, claim: &'w PersistentVolumeClaim) -> Option<&'w str> {
    node_of_claim(world, claim).or_else(|| annotation(&claim.metadata, SELECTED_NODE))
}

/// Returns a bound PVC's PV and the node that stores it.
///
/// # Errors
///
/// Fails if there is no such PV, or not exactly one such node.
pub fn locate<'w>(
    world: &'w World,
    ns: &str,
    claim: &str,
) -> Result<(&'w PersistentVolume, &'w str), Rejection> {
    let volume = world.claims.get(ns, claim).and_then(|claim| volume_of(world, claim));
    let advice = || recreation_advice(world, ns, claim);
    let volume = volume.ok_or_else(|| Rejection::NoVolume { claim: claim.to_owned(), advice: advice() })?;
    if csi::source(volume).is_some()
        && let Some(bound) = world.claims.get(ns, claim)
    {
        let node = restore_node(world, bound, volume)
            .map_err(|reason| Rejection::Csi { claim: claim.to_owned(), reason: reason.to_string() })?;
        return Ok((volume, node));
    }
    if let Some(node) = host_path_node(world, ns, claim, volume) {
        return Ok((volume, node));
    }
    let is_anywhere = volume.spec.as_ref().is_some_and(|spec| spec.node_affinity.is_none());
    let mut nodes = world.nodes.iter().filter(|node| is_anywhere || is_on_node(volume, node));
    match (nodes.next(), nodes.next()) {
        (Some(node), None) => Ok((volume, name(&node.metadata))),
        _ => Err(Rejection::AmbiguousNode { claim: claim.to_owned(), advice: advice() }),
    }
}

/// Returns the node with the data of a `hostPath` PV, else that of a pod which waits for it, else that on which a
/// restore has staged it before it stopped that pod.
fn host_path_node<'w>(
    world: &'w World,
    ns: &str,
    claim: &str,
    volume: &'w PersistentVolume,
) -> Option<&'w str> {
    host_path::path(volume)?;
    let waiting = world.pods.mounting(ns, claim).filter(|pod| !is_terminal(pod)).filter_map(node_name);
    let staged = annotation(&volume.metadata, RESTORE_NODE);
    let mut nodes = host_path::data_node(world, volume).into_iter().chain(waiting).chain(staged);
    nodes.find(|node| world.nodes.get("", node).is_some())
}

/// Returns the steps that give a PVC a new volume. An operator rejects a scale to 0, or reverts it.
pub(super) fn recreation_advice(world: &World, ns: &str, claim: &str) -> String {
    let own = world.claims.get(ns, claim).map(|claim| &claim.metadata);
    let mut parts = own.into_iter().chain(Workload::of_claim(world, ns, claim).map(Workload::metadata));
    let kinds = Kinds::of(world);
    match parts.find_map(|part| kinds.resource_of(part)) {
        Some(resource) => format!(
            "delete {} and its PVCs, and restore it from a backup, which discards the later writes",
            resource.argument()
        ),
        None => "scale its workload to 0, delete the PVC and restore again".to_owned(),
    }
}

/// Returns the nodes that may have the data that an undo brings back, in the order in which to search them, if the
/// PVC's volume has moved since it was replaced.
pub fn trash_left_behind<'w>(world: &'w World, undo: &Restore, claim: &str) -> Option<Vec<&'w str>> {
    let undone = world.restores.get(namespace(&undo.metadata), undo.spec.undo.as_ref()?)?;
    let replaced = undone.status.volumes.iter().find(|volume| volume.claim == claim)?;
    let (volume, node) = locate(world, &undo.target_namespace(), claim).ok()?;
    let moved_at = crate::placement::Location::of(volume).moved_at;
    let has_moved = moved_at > undone.metadata.creation_timestamp.as_ref().map(|time| time.0);
    if !replaced.node.is_empty() {
        return (has_moved || replaced.node != node).then(|| vec![&*replaced.node]);
    }
    // Release 0.2.0 did not record the node, and the VolumeMoves may have been deleted.
    let had_volume = |other: &str| {
        let mut moved = world.volume_moves.iter().flat_map(|one| &one.status.volumes);
        other == node || moved.any(|one| one.volume == name(&volume.metadata) && one.source_node == other)
    };
    let mut all = Vec::from_iter(world.nodes.iter().map(|other| name(&other.metadata)));
    all.sort_by_key(|other| (check_trash_node(world, claim, other).is_err(), !had_volume(other)));
    has_moved.then_some(all)
}

/// Checks that an undo can read the trash of a node.
///
/// # Errors
///
/// Fails if the node has been removed or is not Ready.
pub fn check_trash_node(world: &World, claim: &str, node: &str) -> Result<(), Rejection> {
    let claim = claim.to_owned();
    let node = node.to_owned();
    match world.nodes.get("", &node) {
        Some(found) if nodes::is_ready(found) => Ok(()),
        Some(_) => Err(Rejection::TrashUnreachable { claim, node }),
        None => Err(Rejection::NotInTrash { claim, node }),
    }
}

/// Returns the PVC that a StatefulSet among `sets` would create under this name.
pub fn claim_from_template(sets: &World, ns: &str, claim: &str) -> Option<PersistentVolumeClaim> {
    sets.stateful_sets.in_namespace(ns).find_map(|set| {
        let ordinal = ordinal_of_claim(set, claim)?;
        let template =
            claim_templates(set).iter().find(|template| claim_name(set, template, ordinal) == claim)?;
        let mut labels = template.metadata.labels.clone().unwrap_or_default();
        labels.extend(set.spec.as_ref()?.selector.match_labels.clone().unwrap_or_default());
        let metadata = ObjectMeta {
            name: Some(claim.to_owned()),
            namespace: Some(ns.to_owned()),
            labels: Some(labels),
            annotations: template.metadata.annotations.clone(),
            ..ObjectMeta::default()
        };
        Some(PersistentVolumeClaim { metadata, spec: template.spec.clone(), status: None })
    })
}

/// The data of a VolumeSnapshot.
pub struct SnapshotSource {
    /// The PVC that it was taken of.
    pub claim: String,
    /// Its name on disk.
    pub handle: String,
    /// The node that has it.
    pub node: String,
    /// Its size.
    pub saved: SavedVolume,
}

/// Locates a snapshot for a restore.
///
/// # Errors
///
/// Fails if the PVC cannot be rolled back to the snapshot.
pub fn snapshot_source(
    world: &World,
    restore: &Restore,
    snapshot_name: &str,
) -> Result<SnapshotSource, Rejection> {
    let ns = restore.source_namespace();
    let error = |variant: fn(String) -> Rejection| variant(snapshot_name.to_owned());
    let snapshot = world.snapshots.get(ns, snapshot_name).ok_or_else(|| error(Rejection::SnapshotMissing))?;
    let content =
        snapshots::ready_content(world, snapshot).ok_or_else(|| error(Rejection::SnapshotNotReady))?;
    let claim_name = snapshot.spec.source.persistent_volume_claim_name.clone();
    let claim_name = claim_name.ok_or_else(|| error(Rejection::SnapshotWithoutClaim))?;
    let claim = world.claims.get(&restore.target_namespace(), &claim_name);
    // The restore creates the missing PVCs of a group.
    if claim.is_none() && restore.group_snapshot().is_none() {
        return Err(error(Rejection::SnapshotWithoutClaim));
    }
    // A snapshot stays on its node if the volume moves, and is copied from there.
    let home = claim.and_then(|claim| node_of(world, volume_of(world, claim)?));
    let mut candidates = home.into_iter().chain(world.nodes.iter().map(|node| name(&node.metadata)));
    let node = candidates.find(|node| work::is_managed_by_node(world, content, node));
    let node = node.ok_or_else(|| error(Rejection::SnapshotElsewhere))?.to_owned();
    if home != Some(&node) && world.nodes.get("", &node).is_some_and(|node| !nodes::is_ready(node)) {
        return Err(Rejection::SnapshotUnreachable { snapshot: snapshot_name.to_owned(), node });
    }
    let size = content.status.as_ref().and_then(|status| status.restore_size).unwrap_or(0);
    let mode =
        content.spec.source_volume_mode.as_ref().or_else(|| claim?.spec.as_ref()?.volume_mode.as_ref());
    let is_device = mode.is_some_and(|mode| mode == "Block");
    let saved = SavedVolume { capacity: size.unsigned_abs(), is_limited: false, is_device, bytes: None };
    Ok(SnapshotSource { claim: claim_name, handle: work::handle(content), node, saved })
}
