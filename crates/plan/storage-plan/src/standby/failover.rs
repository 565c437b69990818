//! Creates the automatic promotions that [`crate::failover`] allows, and has the pods of failed disks stopped for them.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::fencing::is_lost;
use plan_core::objects::{delete, guarded_status_patch, name, namespace};
use plan_core::storage::disk_failure::failed_disks;
use plan_core::workload::Workload;
use plan_core::{Action, EventType, Plan, World};
use serde_json::json;

use super::{DISK_FAILED, StandbyCopy, StandbyWait, is_relocated, of_volume};
use crate::backup;
use crate::failover::{Decision, Group, Refusal, Trigger, decide, replication_warning, stop};
use crate::placement::{Location, home};
use crate::restore::held_by;
use crate::volume_move::{MovePhase, MoveWait, Step, Unit, VolumeMove, moves_of, next_step, promotion};

/// The interval at which a copy whose sync time is in the future is considered again.
const CLOCK_RETRY_INTERVAL: SignedDuration = SignedDuration::from_secs(10);

/// Creates one promotion for each group of volumes on a failed disk, or on a node that is fenced or declared off.
pub(super) fn do_plan_promotions(world: &World, ns: &str, now: Timestamp, plan: &mut Plan) {
    let running =
        world.volume_moves.in_namespace(ns).filter(|found| found.spec.promote && found.is_running());
    let mut stopped: Vec<_> = running.flat_map(|current| stopped_by(world, current, now)).collect();
    for copy in world.standby_copies.in_namespace(ns) {
        let Some(volume) = world.volumes.get("", &copy.spec.volume_name) else { continue };
        let claim = name(&copy.metadata);
        let promotion = promotion::automatic_name(claim, volume);
        let existing = world.volume_moves.get(ns, &promotion);
        // Groups are expensive to find.
        let is_affected = is_lost(world, home(world, volume)) || is_near_failed_disk(world, volume);
        let group = is_affected.then(|| Group::of(world, ns, claim)).flatten();
        let decision =
            group.as_ref().map_or(Decision::Keep, |group| decide(world, group, Trigger::Automatic, now));
        if decision == Decision::Refuse(Refusal::UnknownAge) {
            plan.requeue(CLOCK_RETRY_INTERVAL);
        }
        match (existing, group, decision) {
            (None, Some(group), Decision::StopPods { obstacle: None }) if is_due(world, &group) => {
                stopped.extend(group.unit.volumes_on(world, group.source));
            }
            (None, Some(group), Decision::Promote { .. }) if is_due(world, &group) => {
                stopped.extend(group.unit.volumes_on(world, group.source).filter(has_request));
                do_plan_promotion(world, &group, &promotion, plan);
            }
            // A failed promotion must not block the one after the next loss.
            (Some(failed), _, Decision::Keep) if failed.status.phase == MovePhase::Failed => {
                plan.actions.push(delete(&**failed));
            }
            // The node may have returned and been lost again while the promotion waited.
            (Some(waiting), _, Decision::Refuse(_)) if waiting.status.phase == MovePhase::Pending => {
                plan.actions.push(delete(&**waiting));
            }
            _ => {}
        }
    }
    let stopped: BTreeSet<&str> = stopped.into_iter().map(|volume| name(&volume.metadata)).collect();
    plan.actions.extend(stop::update_requests(world, ns, &stopped, now));
}

fn has_request(volume: &&PersistentVolume) -> bool {
    Location::of(volume).stop_request.is_some()
}

/// Returns whether a volume's group may have a failed disk. This is much cheaper than finding the group.
fn is_near_failed_disk(world: &World, volume: &PersistentVolume) -> bool {
    has_request(&volume)
        || world.nodes.get("", home(world, volume)).is_some_and(|node| !failed_disks(node).is_empty())
}

/// Returns the volumes whose pods must be stopped, or stay stopped, for a running promotion.
fn stopped_by<'w>(world: &'w World, current: &'w VolumeMove, now: Timestamp) -> Vec<&'w PersistentVolume> {
    let unit = promotion::unit(world, current);
    let requested = unit.volumes.values().map(|(_, volume)| *volume).filter(has_request);
    if current.status.phase != MovePhase::Pending {
        return requested.collect();
    }
    let Some((_, volume)) = unit.volumes.get(&*current.spec.claim_name) else { return Vec::new() };
    let source = home(world, volume);
    // A disk that has been repaired has writes that the copies lack.
    if !stop::has_failed_disk(world, &unit, source) {
        return Vec::new();
    }
    match next_step(world, current, now) {
        Step::Wait(_, MoveWait::StoppingPods) => unit.volumes_on(world, source).collect(),
        _ => requested.collect(),
    }
}

/// Returns the group of a copy, if a failed disk has ended its syncs.
fn on_failed_disk<'w>(world: &'w World, copy: &'w StandbyCopy) -> Option<Group<'w>> {
    world.volumes.get("", &copy.spec.volume_name).filter(|volume| is_near_failed_disk(world, volume))?;
    Group::of(world, namespace(&copy.metadata), name(&copy.metadata))
        .filter(|group| stop::prevents_sync(world, &group.unit, group.source))
}

/// Records a failed disk in the copy, for the users who cannot read Nodes. The next sync clears it.
pub(super) fn record_failed_disk(world: &World, copy: &StandbyCopy) -> Option<Action> {
    (copy.status.message != DISK_FAILED && on_failed_disk(world, copy).is_some())
        .then(|| guarded_status_patch(copy, &json!({"message": DISK_FAILED})))
}

/// Records that a restore holds the volume, which outlasts the restore. The next sync clears it.
pub(super) fn record_restore(world: &World, copy: &StandbyCopy) -> Option<Action> {
    held_by(world.claims.get(namespace(&copy.metadata), name(&copy.metadata))?)?;
    (copy.sync_time().is_some() && !copy.status.predates_restore)
        .then(|| guarded_status_patch(copy, &json!({"predatesRestore": true})))
}

/// Returns the reason why only the user can promote a group that allows automatic promotions.
pub(super) fn refusal(world: &World, group: &Group<'_>, now: Timestamp) -> Option<StandbyWait> {
    match decide(world, group, Trigger::Automatic, now) {
        Decision::Refuse(Refusal::TooOld { age, limit }) => Some(StandbyWait::TooOld { age, limit }),
        Decision::Refuse(Refusal::Unrecorded) => Some(StandbyWait::Unrecorded),
        Decision::Refuse(Refusal::UnknownAge) => Some(StandbyWait::UnknownAge),
        Decision::Refuse(Refusal::InvalidMaxAge(value)) => Some(StandbyWait::InvalidMaxAge(value)),
        Decision::Refuse(Refusal::PredatesRestore) => Some(StandbyWait::PredatesRestore),
        Decision::Promote { .. } | Decision::StopPods { .. } => {
            let mut promotions = group.unit.volumes.iter().filter_map(|(claim, (_, volume))| {
                world.volume_moves.get(group.namespace, &promotion::automatic_name(claim, volume))
            });
            let failed = promotions.find(|promotion| promotion.status.phase == MovePhase::Failed)?;
            Some(StandbyWait::PromotionFailed(failed.status.message.clone()))
        }
        _ => None,
    }
}

/// Returns the problem of a complete copy whose syncs a failed disk has ended.
pub(super) fn failed_disk_problem(world: &World, copy: &StandbyCopy, now: Timestamp) -> Option<StandbyWait> {
    let group = on_failed_disk(world, copy)?;
    Some(match (refusal(world, &group, now), decide(world, &group, Trigger::Automatic, now)) {
        (Some(StandbyWait::TooOld { age, limit }), _) => StandbyWait::TooOldForFailedDisk { age, limit },
        (Some(refusal), _) => refusal,
        (None, Decision::StopPods { obstacle: Some(obstacle) }) => {
            StandbyWait::DiskFailed { obstacle: Some(obstacle.to_string()) }
        }
        (None, _) => StandbyWait::DiskFailed { obstacle: None },
    })
}

/// Returns whether the group's PVC is the one that names its promotion, and none is running.
fn is_due(world: &World, Group { namespace, claim, source, unit }: &Group<'_>) -> bool {
    // The end of a relocation points the copies at their new node one by one, which splits the group meanwhile.
    if unit.volumes.values().any(|(_, volume)| of_volume(world, volume).is_some_and(is_relocated)) {
        return false;
    }
    let mut moves = unit.volumes.values().flat_map(|(claim, _)| moves_of(world, claim));
    let is_decided_alike = |other: &str| match unit.replica {
        Some(_) => Unit::for_pod_failover(world, namespace, other).replica.is_some(),
        None => Workload::of_claim(world, namespace, other).next().is_some(),
    };
    let mut stranded = unit.volumes.iter().filter(|(claim, (_, volume))| {
        home(world, volume) == *source && of_volume(world, volume).is_some() && is_decided_alike(claim)
    });
    stranded.next().is_some_and(|(first, _)| first == claim) && !moves.any(|other| other.spec.promote)
}

fn do_plan_promotion(world: &World, group: &Group<'_>, promotion: &str, plan: &mut Plan) {
    let Group { namespace, claim, source, unit } = group;
    plan.actions.push(Action::Create(json!({
        "apiVersion": backup::API_VERSION, "kind": "VolumeMove",
        "metadata": {"name": promotion, "namespace": namespace},
        "spec": {"claimName": claim, "promote": true},
    })));
    let cause = if is_lost(world, source) { "is lost" } else { "has a failed disk" };
    let text = format!("node {source} {cause}: promoting the standby copy of pvc/{claim}");
    let warning = unit.parts().iter().find_map(|part| replication_warning(part.replica?.0));
    let text = warning.map_or(text.clone(), |warning| format!("{text}; {warning}"));
    for workload in group.workloads(world) {
        plan.record(&workload.object_ref(), EventType::Warning, "PromotingStandby", text.clone());
    }
}
