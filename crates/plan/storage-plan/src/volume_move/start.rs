//! Checks the request of a move, and selects its volumes and its target.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use plan_core::fencing::is_lost;
use plan_core::identity::object_ref;
use plan_core::objects::{annotation, name, namespace};
use plan_core::storage::matching::volume_of;
use plan_core::storage::parameters::unsupported_reason;
use plan_core::storage::provisioner::{self, PROVISIONER};
use plan_core::{World, nodes};

use super::target::check_disks;
use super::unit::BoundVolume;
use super::{
    MoveError, MovePhase, MoveWait, MovedVolume, Selection, Step, StorageError, Unit, VolumeMove, blockers,
    enter, returns,
};
use crate::failover::stop;
use crate::placement::{self, home};
use crate::restore::{hazards, is_ephemeral_claim};
use crate::standby;

/// Returns the first step of a move.
pub(super) fn start(
    world: &World,
    current: &VolumeMove,
    unit: &Unit<'_>,
    now: Timestamp,
) -> Result<Step, MoveError> {
    let (_, volume) = named_volume(world, current, unit)?;
    if let Some(earlier) = blockers::earlier_move(world, current, unit) {
        return Ok(Step::Wait(object_ref(earlier), MoveWait::Queued));
    }
    if let Some((_, volume)) =
        unit.volumes.values().find(|(_, volume)| placement::Location::of(volume).is_unsettled())
    {
        return Ok(Step::Wait(object_ref(*volume), MoveWait::LocationUnconfirmed));
    }
    let spec = &current.spec;
    let source = home(world, volume);
    let target = match (&spec.to_node, &spec.from_node) {
        (Some(node), _) => node,
        (None, Some(node)) if node == source => select_target(world, current, unit, volume)?,
        _ => source,
    };
    let volumes = moved_volumes(world, current, unit, target);
    if volumes.is_empty() {
        return Ok(Step::Write(enter(current, MovePhase::Completed, now, |status| {
            target.clone_into(&mut status.target_node);
        })));
    }
    let is_up = |node: &str| world.nodes.get("", node).is_some_and(|node| nodes::is_ready(node));
    if let Some(MovedVolume { claim, source_node, .. }) =
        volumes.iter().find(|moved| !is_up(&moved.source_node))
    {
        let is_lost = is_lost(world, source_node);
        return Err(MoveError::SourceDown { claim: claim.clone(), node: source_node.clone(), is_lost });
    }
    check_source_disks(world, &volumes)?;
    if target != source {
        check_hazards(world, current)?;
    }
    let node = check_pods(world, unit, target)?;
    target_volumes(world, current, &volumes, node)
        .and_then(|volumes| check_disks(world, &volumes, node))
        .map_err(|problem| MoveError::Storage(target.to_owned(), problem))?;
    blockers::check_budgets(world, current, unit)?;
    let mut plan = enter(current, MovePhase::Copying, now, |status| {
        status.target_node = target.to_owned();
        status.volumes = volumes;
    });
    plan.actions.splice(..0, returns::before_move(world, current, unit));
    Ok(Step::Write(plan))
}

/// Refuses the hazards that the request does not accept. A drain has passed its own gate, for the return too.
fn check_hazards(world: &World, current: &VolumeMove) -> Result<(), MoveError> {
    if annotation(&current.metadata, returns::RETURN_TO).is_some() {
        return Ok(());
    }
    let found = hazards::of_move(world, namespace(&current.metadata), &current.spec);
    hazards::refusal(&found).map_or(Ok(()), |message| Err(MoveError::Hazards(message)))
}

/// Checks that no volume needs a failed disk, from which nothing is synced, and on which no handoff can be recorded.
pub(super) fn check_source_disks(world: &World, volumes: &[MovedVolume]) -> Result<(), MoveError> {
    let has_failed = |moved: &&MovedVolume| {
        world.volumes.get("", &moved.volume).is_some_and(|volume| stop::needs_failed_disk(world, volume))
    };
    volumes
        .iter()
        .find(has_failed)
        .map_or(Ok(()), |moved| Err(MoveError::SourceDiskFailed(moved.claim.clone())))
}

/// Returns the PVC that the move names, or the reason why it cannot move.
pub(super) fn named_volume<'w>(
    world: &World,
    current: &VolumeMove,
    unit: &Unit<'w>,
) -> Result<BoundVolume<'w>, MoveError> {
    let ns = namespace(&current.metadata);
    let claim_name = &*current.spec.claim_name;
    unit.volumes.get(claim_name).copied().ok_or_else(|| match world.claims.get(ns, claim_name) {
        None => MoveError::NoClaim { namespace: ns.to_owned(), claim: claim_name.to_owned() },
        Some(claim) if is_ephemeral_claim(claim) => MoveError::Ephemeral(claim_name.to_owned()),
        Some(claim) if volume_of(world, claim).is_none() => MoveError::Unbound(claim_name.to_owned()),
        Some(_) => MoveError::ForeignVolume(claim_name.to_owned()),
    })
}

/// Repeats the checks whose result may have changed during the copy.
pub(super) fn check_unchanged(world: &World, current: &VolumeMove, unit: &Unit<'_>) -> Result<(), MoveError> {
    let target = &current.status.target_node;
    if let Some(new) =
        moved_volumes(world, current, unit, target).iter().find(|moved| !current.includes(&moved.claim))
    {
        return Err(MoveError::NewClaim(new.claim.clone()));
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

fn check_pods<'w>(world: &'w World, unit: &Unit<'_>, target: &str) -> Result<&'w Node, MoveError> {
    let node = world.nodes.get("", target).ok_or_else(|| MoveError::NoNode(target.to_owned()))?;
    unit.check_recreated(world)?;
    // Pods that are down lose nothing, and a node with a full disk takes no pods until a volume has left that disk.
    let stays = unit.volumes.values().all(|(_, volume)| home(world, volume) == target);
    let is_serving = unit.pods.iter().any(|pod| plan_core::pods::is_ready(pod));
    if stays && !is_serving {
        return Ok(node);
    }
    unit.check_workloads(world, node)
        .and_then(|()| if is_serving { unit.check_references(world) } else { Ok(()) })
        .map_err(|problem| MoveError::PodsDoNotFit(target.to_owned(), problem))?;
    Ok(node)
}

fn target_volumes(
    world: &World,
    current: &VolumeMove,
    volumes: &[MovedVolume],
    node: &Node,
) -> Result<Vec<PersistentVolume>, StorageError> {
    volumes.iter().map(|moved| target_volume(world, namespace(&current.metadata), moved, node)).collect()
}

/// Returns a PV with the name, size, disk and backing that the volume will have after the move.
///
/// # Errors
///
/// Fails if the new StorageClass cannot provide the volume.
pub fn target_volume(
    world: &World,
    ns: &str,
    moved: &MovedVolume,
    node: &Node,
) -> Result<PersistentVolume, StorageError> {
    let bound = world.claims.get(ns, &moved.claim).and_then(|claim| Some((claim, volume_of(world, claim)?)));
    let (claim, old) = bound.ok_or_else(|| StorageError::Unbound(moved.claim.clone()))?;
    let Some(class_name) = &moved.storage_class_name else { return Ok(old.clone()) };
    let class = world.storage_classes.get("", class_name);
    let class = class.ok_or_else(|| StorageError::NoClass(class_name.clone()))?;
    if class.provisioner != PROVISIONER {
        return Err(StorageError::ForeignClass {
            class: class_name.clone(),
            provisioner: class.provisioner.clone(),
        });
    }
    if let Some(reason) = unsupported_reason(claim, class) {
        return Err(StorageError::Unsupported(reason));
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
    let ns = namespace(&current.metadata);
    let owner = unit.custom_owner().filter(|_| unit.pods.is_empty())?;
    let siblings = world.volume_moves.iter().filter(|other| {
        let is_sibling = |other: Unit<'_>| other.pods.is_empty() && other.workloads().contains(&*owner.uid);
        namespace(&other.metadata) == ns
            && other.status.phase != MovePhase::Failed
            && other.status.volumes.iter().any(|moved| moved.source_node == source)
            && is_sibling(Unit::of(world, ns, &other.spec.claim_name))
    });
    siblings.max_by_key(|other| &other.metadata.creation_timestamp).map(|other| &*other.status.target_node)
}

/// Returns whether the move may still change its target. After a switch has begun, a node may have recorded it.
pub(super) fn has_choice(current: &VolumeMove) -> bool {
    let VolumeMove { spec, status, .. } = current;
    spec.from_node.is_some()
        && spec.to_node.is_none()
        && status.phase == MovePhase::Copying
        && status.attempts == 0
        && status.volumes.iter().any(|moved| moved.source_node != status.target_node)
}

/// Returns whether the selected target can no longer run the pods, and another node can.
pub(super) fn has_better_target(world: &World, current: &VolumeMove, unit: &Unit<'_>) -> bool {
    let target = world.nodes.get("", &current.status.target_node);
    has_choice(current)
        && target.is_none_or(|node| !nodes::is_ready(node) || unit.check_workloads(world, node).is_err())
        && named_volume(world, current, unit)
            .is_ok_and(|(_, volume)| select_target(world, current, unit, volume).is_ok())
}

/// Selects the best node without an obstacle, preferably the one to return to, or that of a complete standby copy.
fn select_target<'w>(
    world: &'w World,
    current: &VolumeMove,
    unit: &Unit<'_>,
    volume: &PersistentVolume,
) -> Result<&'w str, MoveError> {
    let source = home(world, volume);
    let claim = current.spec.claim_name.clone();
    let Some(other) = plan_core::nodes::workload_nodes(world).find(|node| name(&node.metadata) != source)
    else {
        return Err(MoveError::NoTarget { claim, obstacles: Vec::new() });
    };
    // The sizes and disks are the same on every node.
    let volumes = target_volumes(world, current, &moved_volumes(world, current, unit, ""), other)
        .map_err(|problem| MoveError::Storage(name(&other.metadata).to_owned(), problem))?;
    let standby = standby::of_volume(world, volume).filter(|copy| copy.sync_time().is_some());
    let sibling = target_of_sibling(world, current, unit, source);
    let selection = Selection {
        unit,
        volumes: volumes.iter().collect(),
        preferred: sibling
            .into_iter()
            .chain(returns::pending_node(unit))
            .chain(standby.map(|copy| &*copy.spec.node_name))
            .collect(),
        rejected: current.status.rejected_nodes.iter().collect(),
    };
    let mut obstacles = Vec::new();
    for (node, obstacle) in selection.rank(world, &[source]) {
        let Some(obstacle) = obstacle else { return Ok(node) };
        obstacles.push((node.to_owned(), obstacle));
    }
    Err(MoveError::NoTarget { claim, obstacles })
}
