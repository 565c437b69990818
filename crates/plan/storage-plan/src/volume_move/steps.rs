//! Chooses the next step of a move.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use plan_core::fencing::is_lost;
use plan_core::identity::object_ref;
use plan_core::objects::{delete, is_terminating, name, namespace};
use plan_core::pods::is_ready;
use plan_core::stateful_sets::identity::pod_name;
use plan_core::stateful_sets::ordinals::Ordinals;
use plan_core::storage::inventory::pods_using_claim;
use plan_core::storage::matching::volume_of;
use plan_core::{EventType, ObjectRef, Plan, World, nodes};

use super::{
    MoveError, MovePhase, MoveWait, RejectedNode, Unit, VolumeMove, VolumeMoveStatus, blockers, promotion,
    reasons, start,
};
use crate::operation::HasStatus;
use crate::placement::{self, home};
use crate::restore::release_promoted;
use crate::volume_move::VolumeMoveExt;

/// The number of times that a move may stop the pods.
const MAX_ATTEMPTS: u32 = 5;
/// The time within which a pod whose creation began before the hold can still appear with a node.
const SCHEDULING_DELAY: SignedDuration = SignedDuration::from_secs(5);
/// The time that an operator gets to recreate a pod. It is limited because the operator may no longer need the pod.
const OPERATOR_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);

/// A step of a move. Every step can be repeated.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Execute these writes.
    Write(Plan),
    /// Wait for this object.
    Wait(ObjectRef, MoveWait),
    /// Make the first copy, and record its duration.
    Copy,
    /// Copy the recent changes, and then execute these writes if this is still the next step.
    CatchUp(Plan),
    /// Evict this pod.
    Evict(ObjectRef),
    /// Copy the last changes, and hand the volumes over.
    Switch,
    /// Read the nodes' copies, and execute [`promotion::plan`].
    Promote,
}

/// Returns the next step of a running move.
pub fn next_step(world: &World, current: &VolumeMove, now: Timestamp) -> Step {
    let unit = match current.spec.promote {
        true => promotion::unit(world, current),
        false => Unit::of(world, namespace(&current.metadata), &current.spec.claim_name),
    };
    let failed = |error: &dyn std::fmt::Display| Step::Write(fail(current, &error.to_string(), now));
    let step = match current.status.phase {
        MovePhase::Pending if current.spec.promote => {
            return promotion::start(world, current, &unit, now).unwrap_or_else(|error| failed(&error));
        }
        MovePhase::Pending => start::start(world, current, &unit, now),
        MovePhase::Starting => Ok(finish(world, current, &unit, now)),
        _ => advance(world, current, &unit, now),
    };
    step.unwrap_or_else(|error| failed(&error))
}

/// Returns the write that enters a phase, clears the message and applies `change`.
pub fn enter(
    current: &VolumeMove,
    phase: MovePhase,
    now: Timestamp,
    change: impl FnOnce(&mut VolumeMoveStatus),
) -> Plan {
    current.update(|status| {
        status.phase = phase;
        status.last_transition_time = Some(MicroTime(now));
        status.message.clear();
        change(status);
    })
}

/// Returns the writes that end a move with an error.
pub fn fail(current: &VolumeMove, message: &str, now: Timestamp) -> Plan {
    let mut plan = enter(current, MovePhase::Failed, now, |status| message.clone_into(&mut status.message));
    plan.record(&object_ref(current), EventType::Warning, reasons::FAILED, message.to_owned());
    plan
}

/// Returns the writes after the copy has failed in a way that another attempt on the same target would repeat.
pub fn reject_target(current: &VolumeMove, message: &str, now: Timestamp) -> Plan {
    if !start::has_choice(current) {
        return fail(current, message, now);
    }
    let name = current.status.target_node.clone();
    let mut rejected = current.status.rejected_nodes.clone();
    rejected.push(RejectedNode { name, message: message.to_owned(), time: Some(MicroTime(now)) });
    select_again(current, &rejected, now)
}

fn select_again(current: &VolumeMove, rejected: &[RejectedNode], now: Timestamp) -> Plan {
    enter(current, MovePhase::Pending, now, |status| {
        status.rejected_nodes = rejected.to_vec();
        (status.target_node, status.volumes, status.progress, status.copy_milliseconds) = Default::default();
    })
}

/// Returns the writes after a step has failed. Where possible, the pods run on the old copies until the next attempt.
pub fn after_failure(world: &World, current: &VolumeMove, error: &str, now: Timestamp) -> Plan {
    let report = |status: &mut VolumeMoveStatus| status.message = format!("retrying after an error: {error}");
    let has_stopped_pods = matches!(current.status.phase, MovePhase::Stopping | MovePhase::Switching);
    if !has_stopped_pods || current.spec.promote || current.is_past_return(world) {
        current.update(report)
    } else if current.status.attempts < MAX_ATTEMPTS {
        enter(current, MovePhase::Copying, now, report)
    } else {
        fail(
            current,
            &format!("the pods were stopped {MAX_ATTEMPTS} times, and the last attempt failed: {error}"),
            now,
        )
    }
}

/// Returns the next step from the first copy to the switch.
fn advance(world: &World, current: &VolumeMove, unit: &Unit<'_>, now: Timestamp) -> Result<Step, MoveError> {
    let status = &current.status;
    let enter = |phase, change: &dyn Fn(&mut VolumeMoveStatus)| enter(current, phase, now, change);
    check_claims(world, current)?;
    if current.remaining(world).next().is_none() {
        let stopped =
            current.phase_start().filter(|_| status.phase == MovePhase::Switching && !current.spec.promote);
        let downtime = stopped.and_then(|since| u64::try_from(now.duration_since(since).as_millis()).ok());
        return Ok(Step::Write(enter(MovePhase::Starting, &|new| new.downtime_milliseconds = downtime)));
    }
    if start::has_better_target(world, current, unit) {
        return Ok(Step::Write(select_again(current, &status.rejected_nodes, now)));
    }
    let sources =
        current.remaining(world).filter(|_| !current.spec.promote).map(|(_, volume)| home(world, volume));
    let involved: Vec<&str> = sources.chain([&*status.target_node]).collect();
    if let Some(node) = involved.iter().find(|node| is_lost(world, node)) {
        return Err(MoveError::NodeLost((*node).to_owned()));
    }
    if !current.spec.promote && !current.is_past_return(world) {
        start::check_source_disks(world, &status.volumes)?;
    }
    if status.phase == MovePhase::Copying && !current.is_past_return(world) {
        let mut involved = involved.iter().filter_map(|node| world.nodes.get("", node));
        if let Some(node) = involved.find(|node| !nodes::is_ready(node)) {
            return Ok(Step::Wait(object_ref(&**node), MoveWait::NodeNotReady));
        }
        if let Some((_, volume)) =
            current.remaining(world).find(|(_, volume)| placement::Location::of(volume).is_unsettled())
        {
            return Ok(Step::Wait(object_ref(volume), MoveWait::LocationUnconfirmed));
        }
        if status.copy_milliseconds.is_none() {
            return Ok(Step::Copy);
        }
        blockers::check_budgets(world, current, unit)?;
        if let Some(wait) = blockers::before_stopping(world, current, unit) {
            return Ok(wait);
        }
        start::check_unchanged(world, current, unit)?;
        let awaits_pods = status.awaits_pods || unit.pods.iter().any(|pod| is_ready(pod));
        return Ok(Step::CatchUp(enter(MovePhase::Stopping, &|new| new.awaits_pods = awaits_pods)));
    }
    Ok(match (status.phase, stop_pods(world, current)) {
        (MovePhase::Copying, _) => Step::Write(enter(MovePhase::Stopping, &|_| ())),
        (_, Some(step)) => step?,
        (MovePhase::Stopping, None) => Step::Write(enter(MovePhase::Switching, &|new| new.attempts += 1)),
        _ if current.spec.promote => Step::Promote,
        _ => Step::Switch,
    })
}

fn check_claims(world: &World, current: &VolumeMove) -> Result<(), MoveError> {
    for moved in &current.status.volumes {
        let claim = world.claims.get(namespace(&current.metadata), &moved.claim);
        // A terminating PVC would be deleted together with its data as soon as its pod is evicted.
        let volume =
            claim.filter(|claim| !is_terminating(&claim.metadata)).and_then(|claim| volume_of(world, claim));
        if volume.is_none_or(|volume| name(&volume.metadata) != moved.volume) {
            return Err(MoveError::ClaimDeleted(moved.claim.clone()));
        }
    }
    Ok(())
}

/// Returns the scheduled pods that mount a volume of the move.
pub(super) fn users<'w>(world: &'w World, current: &'w VolumeMove) -> Vec<&'w Pod> {
    let volumes = current.status.volumes.iter();
    let mut pods: Vec<&Pod> = volumes
        .flat_map(|moved| pods_using_claim(world, namespace(&current.metadata), &moved.claim))
        .collect();
    pods.sort_by_key(|pod| name(&pod.metadata));
    pods.dedup_by_key(|pod| name(&pod.metadata));
    pods
}

fn stop_pods(world: &World, current: &VolumeMove) -> Option<Result<Step, MoveError>> {
    let users = users(world, current);
    let Some(pod) = users.iter().find(|pod| !is_terminating(&pod.metadata)) else {
        return Some(Ok(Step::Wait(object_ref(*users.first()?), MoveWait::PodTerminating)));
    };
    let created = pod.metadata.creation_timestamp.as_ref().zip(current.phase_start());
    Some(if created.is_some_and(|(created, held)| created.0.duration_since(held) > SCHEDULING_DELAY) {
        Err(MoveError::BypassedScheduler(name(&pod.metadata).to_owned()))
    } else if current.spec.promote || current.is_past_return(world) {
        // The pod has no data, so its deletion is no disruption.
        Ok(Step::Write(Plan { actions: vec![delete(*pod)], ..Plan::default() }))
    } else {
        Ok(Step::Evict(object_ref(*pod)))
    })
}

/// Completes the move once the pods are back, which lets the next replica move.
fn finish(world: &World, current: &VolumeMove, unit: &Unit<'_>, now: Timestamp) -> Step {
    let updates =
        unit.volumes.values().filter_map(|(claim, volume)| placement::update_claim(world, claim, volume));
    let mut plan = Plan { actions: updates.collect(), ..Plan::default() };
    if plan.actions.is_empty() && current.spec.promote {
        plan.actions = release_promoted(world, namespace(&current.metadata), unit);
    }
    if !plan.actions.is_empty() {
        return Step::Write(plan);
    }
    let target = &current.status.target_node;
    if is_lost(world, target) {
        let message = format!(
            "node {target} was lost after it had received the data: start it, or recover the old copy on the source \
             node, whose trash keeps it for a day"
        );
        return Step::Write(fail(current, &message, now));
    }
    if current.status.awaits_pods
        && let Some(pod) = unit.parts().iter().find_map(|part| awaited_pod(world, part))
    {
        return Step::Wait(pod, MoveWait::PodNotReady);
    }
    if current.status.awaits_pods
        && unit.pods.is_empty()
        && unit.custom_owner().is_some()
        && current.phase_start().is_some_and(|start| now.duration_since(start) < OPERATOR_TIMEOUT)
        && let Some((claim, _)) = unit.volumes.values().next()
    {
        return Step::Wait(object_ref(*claim), MoveWait::PodMissing);
    }
    let mut plan = enter(current, MovePhase::Completed, now, |_| ());
    for moved in &current.status.volumes {
        let Some((claim, _)) = unit.volumes.get(&*moved.claim) else { continue };
        let claim = object_ref(*claim);
        let source = &moved.source_node;
        match &moved.kept_as {
            Some(old) => {
                let text = format!(
                    "promoted the standby copy on node {target}; node {source} keeps the old data as {old}"
                );
                plan.record(&claim, EventType::Warning, "StandbyPromoted", text);
            }
            None => plan.record(
                &claim,
                EventType::Normal,
                "VolumeMoved",
                format!("moved from node {source} to {}", moved.destination(target)),
            ),
        }
    }
    Step::Write(plan)
}

fn awaited_pod(world: &World, unit: &Unit<'_>) -> Option<ObjectRef> {
    let unready = unit.pods.iter().find(|pod| !is_ready(pod) || is_terminating(&pod.metadata));
    unready.map(|pod| object_ref(*pod)).or_else(|| {
        let (set, ordinal) = unit.replica?;
        let is_desired = Ordinals::for_set(set).contains(ordinal) && !is_terminating(&set.metadata);
        let is_missing = world.pods.get(namespace(&set.metadata), &pod_name(set, ordinal)).is_none();
        (is_desired && is_missing).then(|| object_ref(set))
    })
}
