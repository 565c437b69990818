//! Promotes the standby copies of a pod whose volumes are lost with their node or their disk.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use plan_core::fencing::{confirm_lost, fence_timeout_of, is_lost};
use plan_core::identity::object_ref;
use plan_core::nodes::{is_out_of_service, is_ready};
use plan_core::objects::{name, namespace};
use plan_core::storage::matching::volume_of;
use plan_core::{Plan, World};

use super::{MoveError, MovePhase, MoveWait, MovedVolume, Obstacle, Step, Unit, VolumeMove, enter, fail};
use crate::copies::{CopyName, Relation, Version, compare};
use crate::failover::stop;
use crate::placement::{Copies, Location, Placement, Transition, check, home};
use crate::standby;
use crate::volume_move::VolumeMoveExt;

/// The copies of each volume, by the name of its PV.
pub type CopiesByVolume = BTreeMap<String, Copies>;

/// The part of a PVC's name that fits into the name of its promotion.
const MAX_PREFIX_LEN: usize = 220;

/// Returns the name of the VolumeMove that promotes a PVC automatically.
pub(crate) fn automatic_name(claim: &str, volume: &PersistentVolume) -> String {
    format!("promote-{claim:.MAX_PREFIX_LEN$}-{}", Location::of(volume).generation)
}

/// Returns the volumes and pods of a promotion. The volumes are fixed at its start, because it deletes the pods that
/// link them.
pub fn unit<'w>(world: &'w World, current: &'w VolumeMove) -> Unit<'w> {
    let ns = namespace(&current.metadata);
    let mut unit = Unit::for_failover(world, ns, &current.spec.claim_name);
    if current.status.phase != MovePhase::Pending {
        let claims = current.status.volumes.iter().filter_map(|moved| world.claims.get(ns, &moved.claim));
        let bound =
            claims.filter_map(|claim| Some((name(&claim.metadata), (&**claim, volume_of(world, claim)?))));
        unit.volumes = bound.collect();
    }
    unit
}

/// Returns whether a reset deletes a move. The other servers may have given an unfinished promotion up, and run the
/// pods on the source since. It would then lose all those writes without asking, and pass over newer copies.
pub fn ends_with_reset(current: &VolumeMove) -> bool {
    current.spec.promote && current.status.phase < MovePhase::Starting
}

/// Returns the first step of a promotion.
pub(super) fn start(world: &World, current: &VolumeMove, unit: &Unit<'_>) -> Result<Step, MoveError> {
    let (_, volume) = crate::volume_move::start::named_volume(world, current, unit)?;
    let others = world.volume_moves.in_namespace(namespace(&current.metadata));
    let mut started = others.filter(|other| {
        other.spec.promote
            && other.is_running()
            && matches!(other.status.phase, MovePhase::Stopping | MovePhase::Switching)
    });
    if let Some(other) = started.find(|other| other.includes(&current.spec.claim_name)) {
        return Ok(Step::Wait(object_ref(&**other), MoveWait::VolumeBusy));
    }
    let source = home(world, volume);
    let target = target(world, current, unit)?;
    // A source that is merely unreachable may still acknowledge writes, which the promoted copy would lack. For a Ready
    // one, `try_plan` requires that a volume is missing, or that the pods of its failed disk have stopped.
    let has_stopped = is_lost(world, source) || stop::is_complete(world, unit, source);
    let source_node = if has_stopped { None } else { world.nodes.get("", source) };
    match source_node {
        Some(node) if !is_ready(node) && plan_core::nodes::is_rebooting(node) => {
            return Ok(Step::Wait(object_ref(&**node), MoveWait::Rebooting));
        }
        Some(node)
            if is_out_of_service(node) || (!is_ready(node) && fence_timeout_of(world, source).is_some()) =>
        {
            return Ok(Step::Wait(object_ref(&**node), MoveWait::Fencing));
        }
        Some(node) if !is_ready(node) => return Err(MoveError::MayStillWrite(source.to_owned())),
        _ => {}
    }
    let node = world.nodes.get("", target).ok_or_else(|| MoveError::StandbyRemoved(target.to_owned()))?;
    // No writes are given up for a pod that could not start.
    let is_automatic = name(&current.metadata) == automatic_name(&current.spec.claim_name, volume);
    Ok(match unit.check_promotion(world, node) {
        Ok(()) => match source_node {
            Some(failed) if stop::has_failed_disk(world, unit, source) => {
                Step::Wait(object_ref(&**failed), MoveWait::StoppingPods)
            }
            _ => Step::Promote,
        },
        // The user who is waiting for the result must free the space.
        Err(full @ Obstacle::NoSpace { .. }) if !is_automatic => {
            return Err(MoveError::PodsDoNotFit(target.to_owned(), full));
        }
        Err(Obstacle::NotReady) => Step::Wait(object_ref(&**node), MoveWait::NodeNotReady),
        Err(problem) => Step::Wait(object_ref(&**node), MoveWait::PodsDoNotFit(problem.to_string())),
    })
}

/// Returns the node with the standby copies.
///
/// # Errors
///
/// Fails if a volume of the unit has no copy there.
pub fn target<'w>(world: &'w World, current: &'w VolumeMove, unit: &Unit<'w>) -> Result<&'w str, MoveError> {
    if current.status.phase != MovePhase::Pending {
        return Ok(&current.status.target_node);
    }
    let no_copy = |claim: &str| MoveError::NoStandby(claim.to_owned());
    let named = unit.volumes.get(&*current.spec.claim_name);
    let node = named.and_then(|(_, volume)| standby::node_of(world, volume));
    let node = node.ok_or_else(|| no_copy(&current.spec.claim_name))?;
    unit.claim_without_copy_on(world, node).map_or(Ok(node), |claim| Err(no_copy(claim)))
}

/// Returns the writes of [`Step::Promote`]. `copies` must include those of the target, and need no repair.
pub fn plan(world: &World, current: &VolumeMove, copies: &CopiesByVolume, now: Timestamp) -> Plan {
    try_plan(world, current, copies, now).unwrap_or_else(|error| fail(current, &error.to_string(), now))
}

/// Returns a node with newer replicas of all volumes than the assigned one, which a restored state or an interrupted
/// move can leave. If the pods cannot run there, those replicas are set aside after the promotion.
fn newer_target<'w>(
    world: &'w World,
    current: &VolumeMove,
    unit: &Unit<'_>,
    copies: &CopiesByVolume,
    assigned: &str,
) -> Option<&'w str> {
    let versions = |node: &str| -> Option<Vec<Version>> {
        let all = unit.volumes.values().map(|(_, volume)| {
            if home(world, volume) == node {
                return None;
            }
            let copy = copies.get(name(&volume.metadata))?.get(node)?;
            copy.replica_version()
        });
        all.collect::<Option<Vec<_>>>().filter(|all| all.iter().all(|each| each.time == all[0].time))
    };
    // A node that could name itself would attract the pods and their Secrets, so any other is the last resort.
    let was_chosen = |node: &str| {
        let mut moves = world.volume_moves.in_namespace(namespace(&current.metadata));
        moves.any(|other| other.includes(&current.spec.claim_name) && other.status.target_node == node)
    };
    let old = versions(assigned).unwrap_or_default();
    let nodes = world.nodes.iter().filter(|node| {
        current.status.phase == MovePhase::Pending
            && (old.is_empty() || was_chosen(name(&node.metadata)))
            && unit.check_node(world, node).is_ok()
    });
    let newer = nodes.filter_map(|node| {
        let new = versions(name(&node.metadata))?;
        let is_newer = new.iter().zip(&old).all(|(new, old)| compare(new, old) == Relation::Newer);
        is_newer.then_some((new.first()?.time, name(&node.metadata)))
    });
    newer.max().map(|(_, node)| node)
}

fn try_plan(
    world: &World,
    current: &VolumeMove,
    copies: &CopiesByVolume,
    now: Timestamp,
) -> Result<Plan, MoveError> {
    let ns = namespace(&current.metadata);
    let unit = unit(world, current);
    let assigned = target(world, current, &unit)?;
    let target = newer_target(world, current, &unit, copies, assigned).unwrap_or(assigned);
    let mut plan = Plan::default();
    let mut moved = Vec::new();
    let mut times = BTreeSet::new();
    let mut is_justified = current.is_past_return(world);
    for (claim, (_, volume)) in &unit.volumes {
        let source = home(world, volume);
        let volume_name = name(&volume.metadata);
        if source == target || Location::of(volume).promotion.is_some() {
            continue;
        }
        let incomplete =
            || MoveError::StandbyIncomplete { claim: (*claim).to_owned(), node: target.to_owned() };
        let copies = copies.get(volume_name).ok_or_else(incomplete)?;
        let time = copies.get(target).and_then(|copy| copy.replica_time()).ok_or_else(incomplete)?;
        times.insert(time);
        match copies.get(source) {
            // The write below fails if the request has been withdrawn.
            _ if stop::is_complete(world, &unit, source) => is_justified = true,
            // A node that responds justifies the promotion only by lacking the data.
            Some(copy) => is_justified |= !copy.has_volume,
            None if is_lost(world, source) => {
                is_justified = true;
                plan.actions.extend(world.nodes.get("", source).map(|node| confirm_lost(world, node)));
            }
            None if current.is_past_return(world) => {}
            None => return Err(MoveError::MayStillWrite(source.to_owned())),
        }
        let promote = Transition::Promote(Placement::handoff(world, volume, copies, (target, time)));
        plan.actions.push(check::write(world, volume, copies, &promote).map_err(MoveError::Unsafe)?);
        moved.push(MovedVolume {
            claim: (*claim).to_owned(),
            volume: volume_name.to_owned(),
            source_node: source.to_owned(),
            storage_class_name: None,
            kept_as: Some(CopyName::superseded(volume_name, Location::of(volume).generation)),
        });
    }
    let claim = &current.spec.claim_name;
    // All volumes are intact, so a promotion would give up the writes since the last sync for nothing.
    if !is_justified {
        return Err(MoveError::NotLost(claim.clone()));
    }
    // A database whose tables and log are from different instants may be corrupt.
    if times.len() > 1 {
        return Err(MoveError::StandbysDiffer(claim.clone()));
    }
    if current.status.phase != MovePhase::Pending {
        return Ok(plan);
    }
    // The reported time is later than the capture if the volume has been idle since.
    let captured = times.first().and_then(|time| Timestamp::from_nanosecond((*time).into()).ok());
    let reported = world.standby_copies.get(ns, claim).and_then(|copy| copy.sync_time());
    let sync_time = captured.max(reported).map(MicroTime);
    Ok(enter(current, MovePhase::Stopping, now, |status| {
        status.target_node = target.to_owned();
        status.volumes = moved;
        status.sync_time = sync_time;
        status.awaits_pods = true;
    }))
}
