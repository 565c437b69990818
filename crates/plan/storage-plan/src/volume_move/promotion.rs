//! Promotes the standby copies of the pods whose volumes are lost with their node or their disk.

mod replicas;

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use plan_core::fencing::{confirm_lost, fence_timeout_of, is_lost};
use plan_core::identity::object_ref;
use plan_core::nodes::{is_out_of_service, is_ready, is_rebooting};
use plan_core::objects::{name, namespace};
use plan_core::storage::matching::volume_of;
use plan_core::{EventType, Plan, World};

use self::replicas::Replicas;
pub use self::replicas::choose;
use super::{MoveError, MovePhase, MoveWait, MovedVolume, Obstacle, Step, Unit, VolumeMove, enter, fail};
use crate::copies::CopyName;
use crate::failover::{Decision, Group, Trigger, decide, stop};
use crate::placement::{Copies, Location, Placement, Transition, check, home};
use crate::restore::hazards::PARTIAL_GROUP;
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

/// Returns whether the standby planner has created a promotion that has not begun.
fn is_automatic(current: &VolumeMove, unit: &Unit<'_>) -> bool {
    let claim = &*current.spec.claim_name;
    unit.volumes
        .get(claim)
        .is_some_and(|(_, volume)| name(&current.metadata) == automatic_name(claim, volume))
}

/// Returns the volumes and pods of a promotion. The volumes are fixed at its start, because it deletes the pods that
/// link them.
pub fn unit<'w>(world: &'w World, current: &'w VolumeMove) -> Unit<'w> {
    let ns = namespace(&current.metadata);
    if current.status.phase == MovePhase::Pending {
        return Unit::for_failover(world, ns, &current.spec.claim_name);
    }
    let mut parts = vec![Unit::for_pod_failover(world, ns, &current.spec.claim_name)];
    for moved in &current.status.volumes {
        if !parts.iter().any(|part| part.volumes.contains_key(&*moved.claim)) {
            parts.push(Unit::for_pod_failover(world, ns, &moved.claim));
        }
    }
    let mut unit = Unit::join(parts);
    let claims = current.status.volumes.iter().filter_map(|moved| world.claims.get(ns, &moved.claim));
    let bound =
        claims.filter_map(|claim| Some((name(&claim.metadata), (&**claim, volume_of(world, claim)?))));
    unit.volumes = bound.collect();
    unit
}

/// Returns whether a reset deletes a move. The other servers may have given an unfinished promotion up, and run the
/// pods on the source since. It would then lose all those writes without asking, and pass over newer copies.
pub fn ends_with_reset(current: &VolumeMove) -> bool {
    current.spec.promote && current.status.phase < MovePhase::Starting
}

/// Returns the first step of a promotion.
pub(super) fn start(
    world: &World,
    current: &VolumeMove,
    unit: &Unit<'_>,
    now: Timestamp,
) -> Result<Step, MoveError> {
    let (_, volume) = crate::volume_move::start::named_volume(world, current, unit)?;
    let namespace = namespace(&current.metadata);
    let others = world.volume_moves.in_namespace(namespace);
    let mut started = others.filter(|other| {
        other.spec.promote
            && other.is_running()
            && matches!(other.status.phase, MovePhase::Stopping | MovePhase::Switching)
    });
    if let Some(other) = started.find(|other| unit.volumes.keys().any(|claim| other.includes(claim))) {
        return Ok(Step::Wait(object_ref(&**other), MoveWait::VolumeBusy));
    }
    let source = home(world, volume);
    let target = target(world, current, unit)?;
    let node = world.nodes.get("", target).ok_or_else(|| MoveError::StandbyRemoved(target.to_owned()))?;
    let on_target = |wait| Ok(Step::Wait(object_ref(&**node), wait));
    let group = Group { namespace, claim: &current.spec.claim_name, source, unit: unit.clone() };
    match (decide(world, &group, Trigger::Manual, now), world.nodes.get("", source)) {
        (Decision::Promote { obstacle: None, .. }, _) => Ok(Step::Promote),
        (Decision::Keep, Some(source)) => await_fencing(world, source),
        (Decision::StopPods { obstacle: None }, Some(source)) => {
            Ok(Step::Wait(object_ref(&**source), MoveWait::StoppingPods))
        }
        (Decision::AwaitNodes, _) => Ok(Step::Wait(object_ref(volume), MoveWait::LocationUnconfirmed)),
        _ if !is_ready(node) => on_target(MoveWait::NodeNotReady),
        // No writes are given up for a pod that could not start.
        (
            Decision::Promote { obstacle: Some(problem), .. }
            | Decision::StopPods { obstacle: Some(problem) },
            _,
        ) => {
            // The user who is waiting for the result must free the space.
            if matches!(problem, Obstacle::NoSpace { .. }) && !is_automatic(current, unit) {
                return Err(MoveError::PodsDoNotFit(target.to_owned(), problem));
            }
            on_target(MoveWait::PodsDoNotFit(problem.to_string()))
        }
        _ => Err(MoveError::StandbyIncomplete { claim: group.claim.to_owned(), node: target.to_owned() }),
    }
}

/// Waits for a source that may still write, if it will return or be known to have stopped without the user.
fn await_fencing(world: &World, source: &Node) -> Result<Step, MoveError> {
    let node = name(&source.metadata);
    if !is_ready(source) && is_rebooting(source) {
        Ok(Step::Wait(object_ref(source), MoveWait::Rebooting))
    } else if is_out_of_service(source) || fence_timeout_of(world, node).is_some() {
        Ok(Step::Wait(object_ref(source), MoveWait::Fencing))
    } else {
        Err(MoveError::MayStillWrite(node.to_owned()))
    }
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

fn try_plan(
    world: &World,
    current: &VolumeMove,
    copies: &CopiesByVolume,
    now: Timestamp,
) -> Result<Plan, MoveError> {
    let ns = namespace(&current.metadata);
    let claim = &current.spec.claim_name;
    let mut unit = unit(world, current);
    let target = choose(world, current, &unit, copies)?;
    let is_pending = current.status.phase == MovePhase::Pending;
    if is_pending {
        // A member whose copy is gone must not keep the rest of its group down.
        let remaining = unit.parts().iter().filter(|part| {
            part.volumes.contains_key(&**claim) || Replicas::on(world, part, copies, target).is_complete()
        });
        unit = Unit::join(remaining.cloned().collect());
    }
    let (writes, moved) = hand_over(world, current, &unit, (target, copies))?;
    // A database whose tables and log are from different instants may be corrupt.
    if !unit.parts().iter().all(|part| Replicas::on(world, part, copies, target).is_one_instant()) {
        return Err(MoveError::StandbysDiffer(claim.clone()));
    }
    if !is_pending {
        return Ok(writes);
    }
    let replicas = Replicas::on(world, &unit, copies, target);
    let mut plan = enter(current, MovePhase::Stopping, now, |status| {
        status.target_node = target.to_owned();
        status.volumes = moved;
        status.sync_time = replicas.sync_time(world, ns, now).map(MicroTime);
        status.awaits_pods = true;
    });
    // The members have not been synced together yet.
    if !replicas.is_one_instant() {
        if !current.spec.accept.iter().any(|reason| reason == PARTIAL_GROUP) {
            return Err(MoveError::GroupDiffers { namespace: ns.to_owned(), claim: claim.clone() });
        }
        let text =
            format!("the members of the consistency group of pvc/{claim} continue from different times");
        plan.record(&object_ref(current), EventType::Warning, "StandbyPromoted", text);
    }
    Ok(plan)
}

/// Returns the writes that hand the remaining volumes to their replicas on `target`, and those volumes.
fn hand_over(
    world: &World,
    current: &VolumeMove,
    unit: &Unit<'_>,
    (target, copies): (&str, &CopiesByVolume),
) -> Result<(Plan, Vec<MovedVolume>), MoveError> {
    let mut plan = Plan::default();
    let mut moved = Vec::new();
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
        match copies.get(source) {
            // The write below fails if the request has been withdrawn.
            _ if stop::is_complete(world, unit, source) => is_justified = true,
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
    // All volumes are intact, so a promotion would give up the writes since the last sync for nothing.
    if !is_justified {
        return Err(MoveError::NotLost(current.spec.claim_name.clone()));
    }
    Ok((plan, moved))
}
