//! Checks the request of a move, and selects its volumes and its target.

use std::cmp::Reverse;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use planner::fencing::is_lost;
use planner::objects::{name, namespace};
use planner::volume_binder::parameters::{Parameters, unsupported_reason};
use planner::volume_binder::provisioner::{self, PROVISIONER};
use planner::volume_binder::{capacity, matching, volume_of};
use planner::world::object_ref;
use planner::{World, nodes};
use serde_json::json;

use super::unit::BoundVolume;
use super::{MovePhase, MoveWait, MovedVolume, Step, Unit, VolumeMove, blockers, enter};
use crate::placement::{self, home};
use crate::restore::is_ephemeral_claim;
use crate::standby;

/// Returns the first step of a move, or the message with which it fails.
pub(super) fn start(
    world: &World,
    current: &VolumeMove,
    unit: &Unit<'_>,
    now: Timestamp,
) -> Result<Step, String> {
    let (_, volume) = named_volume(world, current, unit)?;
    if let Some(earlier) = blockers::earlier_move(world, current, unit) {
        return Ok(Step::Wait(object_ref(earlier), MoveWait::Queued));
    }
    if let Some((_, volume)) = unit.volumes.values().find(|(_, volume)| placement::is_unsettled(volume)) {
        return Ok(Step::Wait(object_ref(*volume), MoveWait::LocationUnconfirmed));
    }
    let (spec, source) = (&current.spec, home(world, volume));
    let target = match (&spec.to_node, &spec.from_node) {
        (Some(node), _) => node,
        (None, Some(node)) if node == source => select_target(world, current, unit, volume)?,
        _ => source,
    };
    let volumes = moved_volumes(world, current, unit, target);
    if volumes.is_empty() {
        return Ok(Step::Write(enter(current, MovePhase::Completed, json!({"targetNode": target}), now)));
    }
    let is_up = |node: &str| world.nodes.get("", node).is_some_and(|node| nodes::is_ready(node));
    if let Some(MovedVolume { claim, source_node, .. }) =
        volumes.iter().find(|moved| !is_up(&moved.source_node))
    {
        let state = if is_lost(world, source_node) { "lost" } else { "not Ready" };
        return Err(format!(
            "pvc/{claim} is on node {source_node}, which is {state}: start that node, promote a standby copy, or restore \
             a backup"
        ));
    }
    let node = check_pods(world, unit, target)?;
    check_storage(world, current, &volumes, node)
        .map_err(|problem| format!("cannot move to node {target}: {problem}"))?;
    Ok(Step::Write(enter(
        current,
        MovePhase::Copying,
        json!({"targetNode": target, "volumes": volumes}),
        now,
    )))
}

/// Returns the PVC that the move names, or the reason why it cannot move.
pub(super) fn named_volume<'w>(
    world: &World,
    current: &VolumeMove,
    unit: &Unit<'w>,
) -> Result<BoundVolume<'w>, String> {
    let (ns, claim_name) = (namespace(&current.metadata), &*current.spec.claim_name);
    unit.volumes.get(claim_name).copied().ok_or_else(|| match world.claims.get(ns, claim_name) {
        None => format!("pvc/{claim_name} does not exist in namespace {ns}"),
        Some(claim) if is_ephemeral_claim(claim) => {
            format!("pvc/{claim_name} is ephemeral, and is deleted with its pod: evict the pod instead")
        }
        Some(claim) if volume_of(world, claim).is_none() => format!("pvc/{claim_name} has no volume to move"),
        Some(_) => format!(
            "the volume of pvc/{claim_name} was not provisioned by {PROVISIONER}: back it up and restore it instead"
        ),
    })
}

/// Repeats the checks whose result may have changed during the copy.
pub(super) fn check_unchanged(world: &World, current: &VolumeMove, unit: &Unit<'_>) -> Result<(), String> {
    let target = &current.status.target_node;
    if let Some(new) =
        moved_volumes(world, current, unit, target).iter().find(|moved| !current.includes(&moved.claim))
    {
        return Err(format!("the pods began to use pvc/{} during the move: repeat the move", new.claim));
    }
    check_pods(world, unit, target).map(drop)
}

fn moved_volumes(world: &World, current: &VolumeMove, unit: &Unit<'_>, target: &str) -> Vec<MovedVolume> {
    let volumes = unit.volumes.iter().map(|(claim, (_, volume))| {
        let old_class = volume.spec.as_ref().and_then(|spec| spec.storage_class_name.as_ref());
        let new_class =
            current.spec.storage_class_name.as_ref().filter(|_| *claim == current.spec.claim_name);
        MovedVolume {
            claim: (*claim).to_owned(),
            volume: name(&volume.metadata).to_owned(),
            source_node: home(world, volume).to_owned(),
            storage_class_name: new_class.filter(|_| new_class != old_class).cloned(),
            kept_as: None,
        }
    });
    volumes.filter(|moved| moved.source_node != target || moved.storage_class_name.is_some()).collect()
}

fn check_pods<'w>(world: &'w World, unit: &Unit<'_>, target: &str) -> Result<&'w Node, String> {
    let node = world.nodes.get("", target).ok_or_else(|| format!("there is no node {target}"))?;
    unit.check_recreated(world)?;
    // Pods that are down lose nothing, and a node with a full disk takes no pods until a volume has left that disk.
    let stays = unit.volumes.values().all(|(_, volume)| home(world, volume) == target);
    if stays && !unit.pods.iter().any(|pod| planner::pods::is_ready(pod)) {
        return Ok(node);
    }
    unit.check_node(world, node)
        .map_err(|problem| format!("the pods cannot run on node {target}: {problem}"))?;
    Ok(node)
}

fn check_storage(
    world: &World,
    current: &VolumeMove,
    volumes: &[MovedVolume],
    node: &Node,
) -> Result<(), String> {
    for moved in volumes {
        let volume = target_volume(world, namespace(&current.metadata), moved, node)?;
        // A standby copy already has its space.
        let has_replica = standby::node_of(world, &volume) == Some(name(&node.metadata));
        if moved.storage_class_name.is_some() || !has_replica {
            check_disk(world, &volume, node)?;
        }
    }
    Ok(())
}

/// Checks that a node can store a copy of the volume.
pub(crate) fn check_disk(world: &World, volume: &PersistentVolume, node: &Node) -> Result<(), String> {
    let class = volume
        .spec
        .as_ref()
        .and_then(|spec| world.storage_classes.get("", spec.storage_class_name.as_ref()?));
    if let Some(class) = class.filter(|class| {
        provisioner::allowed_nodes(world, class).all(|allowed| allowed.metadata.name != node.metadata.name)
    }) {
        return Err(format!("it is not in the allowedTopologies of StorageClass {}", name(&class.metadata)));
    }
    let bytes = u64::try_from(matching::capacity(volume).value()).unwrap_or(0);
    capacity::check(node, &Parameters::of_volume(volume), bytes).map_err(|problem| format!("it {problem}"))
}

/// Returns a PV with the name, size, disk and backing that the volume will have after the move.
///
/// # Errors
///
/// Returns a message if the new StorageClass cannot provide the volume.
pub fn target_volume(
    world: &World,
    ns: &str,
    moved: &MovedVolume,
    node: &Node,
) -> Result<PersistentVolume, String> {
    let bound = world.claims.get(ns, &moved.claim).and_then(|claim| Some((claim, volume_of(world, claim)?)));
    let (claim, old) = bound.ok_or_else(|| format!("pvc/{} has no volume", moved.claim))?;
    let Some(class_name) = &moved.storage_class_name else { return Ok(old.clone()) };
    let class = world.storage_classes.get("", class_name);
    let class = class.ok_or_else(|| format!("there is no StorageClass {class_name}"))?;
    if class.provisioner != PROVISIONER {
        return Err(format!(
            "StorageClass {class_name} has the provisioner {}: choose a class of {PROVISIONER}",
            class.provisioner
        ));
    }
    if let Some(reason) = unsupported_reason(claim, class) {
        return Err(reason);
    }
    let mut new = provisioner::new_volume(claim, class, node, "");
    new.metadata.name.clone_from(&old.metadata.name);
    if let Some((new, old)) = new.spec.as_mut().zip(old.spec.as_ref()) {
        new.capacity.clone_from(&old.capacity);
    }
    Ok(new)
}

/// Returns the node to which the last PVC of the same custom resource went from `source`, if neither PVC has a pod.
/// The next pod may mount both.
fn target_of_sibling<'w>(
    world: &'w World,
    current: &VolumeMove,
    unit: &Unit<'_>,
    source: &str,
) -> Option<&'w str> {
    let (ns, owner) = (namespace(&current.metadata), unit.custom_owner().filter(|_| unit.pods.is_empty())?);
    let siblings = world.volume_moves.iter().filter(|other| {
        let is_sibling = |other: Unit<'_>| other.pods.is_empty() && other.workloads().contains(&*owner.uid);
        namespace(&other.metadata) == ns
            && other.status.phase != MovePhase::Failed
            && other.status.volumes.iter().any(|moved| moved.source_node == source)
            && is_sibling(Unit::of(world, ns, &other.spec.claim_name))
    });
    siblings.max_by_key(|other| &other.metadata.creation_timestamp).map(|other| &*other.status.target_node)
}

/// Selects the node of the standby copy, or else the one with the fewest replicas of the workload and the fewest
/// volumes.
fn select_target<'w>(
    world: &'w World,
    current: &VolumeMove,
    unit: &Unit<'_>,
    volume: &PersistentVolume,
) -> Result<&'w str, String> {
    let (mut fitting, mut problems) = (Vec::new(), Vec::new());
    for node in world.nodes.iter().filter(|node| name(&node.metadata) != home(world, volume)) {
        let volumes = moved_volumes(world, current, unit, name(&node.metadata));
        match unit.check_node(world, node).and_then(|()| check_storage(world, current, &volumes, node)) {
            Ok(()) => fitting.push(&**node),
            Err(problem) => problems.push(format!("{}: {problem}", name(&node.metadata))),
        }
    }
    let sibling = target_of_sibling(world, current, unit, home(world, volume));
    let rank = |node: &&Node| {
        let candidate = name(&node.metadata);
        let is_here = |volume: &PersistentVolume| {
            home(world, volume) == candidate || super::is_target(world, name(&volume.metadata), candidate)
        };
        (
            sibling != Some(candidate),
            standby::node_of(world, volume) != Some(candidate),
            unit.replicas_on(world, candidate),
            world.volumes.iter().filter(|volume| is_here(volume)).count(),
            Reverse(capacity::free_bytes(node, provisioner::disk(volume))),
        )
    };
    let problems =
        if problems.is_empty() { "there is no other node".to_owned() } else { problems.join("; ") };
    let best = fitting.into_iter().min_by_key(rank).map(|node| name(&node.metadata));
    best.ok_or_else(|| {
        format!("no node can take pvc/{} ({problems}): add a node that fits", current.spec.claim_name)
    })
}
