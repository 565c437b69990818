//! Moves volumes to another node or disk, and promotes standby copies.
//!
//! [`next_step`] decides, and the leader executes. A move only arranges that the data is copied and the pods are
//! stopped; [`crate::placement`] decides which copy is writable. **Invariant: deleting a VolumeMove is safe at any
//! moment.** It has no finalizer, and the hold that keeps pods from being scheduled ends with the object ([`holder`]).

mod blockers;
pub mod promotion;
mod start;
mod steps;
mod types;
mod unit;
mod wait;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};

pub(crate) use start::check_disk;
pub use start::target_volume;
pub use steps::{Step, after_failure, enter, fail, next_step};
pub use types::{MovePhase, MovedVolume, VolumeMove, VolumeMoveSpec, VolumeMoveStatus};
pub use unit::Unit;
pub use wait::MoveWait;

use crate::cause::WaitCause;
use crate::objects::{delete, is_terminating, name, namespace};
use crate::world::object_ref;
use crate::{Key, KindName, Object, Plan, Planner, SuggestedFix, Waiting, World, backup, placement};

/// The time for which a finished move is kept.
const TTL: SignedDuration = SignedDuration::from_hours(24);
/// The same for a promotion, whose status names the old volumes.
const PROMOTION_TTL: SignedDuration = SignedDuration::from_hours(30 * 24);

/// The `waiting_on` reasons for VolumeMoves.
pub mod reasons {
    /// The move or promotion is in progress.
    pub const MOVING: &str = "MovingVolume";
    /// The move or promotion has failed.
    pub const FAILED: &str = "VolumeMoveFailed";
}

/// Returns the move that keeps the PVC's pods from being scheduled.
pub fn holder<'w>(world: &'w World, claim: &'w PersistentVolumeClaim) -> Option<&'w VolumeMove> {
    moves_of(world, claim)
        .find(|running| matches!(running.status.phase, MovePhase::Stopping | MovePhase::Switching))
}

/// Returns the unfinished moves of a PVC.
pub fn moves_of<'w>(
    world: &'w World,
    claim: &'w PersistentVolumeClaim,
) -> impl Iterator<Item = &'w VolumeMove> {
    let moves = world.volume_moves.in_namespace(namespace(&claim.metadata)).map(|found| &**found);
    moves.filter(|found| found.is_running() && found.includes(name(&claim.metadata)))
}

/// Returns whether a move needs a replica of the volume on the node.
pub fn is_target(world: &World, volume: &str, node: &str) -> bool {
    world.volume_moves.iter().any(|found| {
        found.is_running()
            && found.status.target_node == node
            && found.remaining(world).any(|(moved, _)| moved.volume == volume)
    })
}

impl MovedVolume {
    /// Describes the new class, if any, and the target `node`.
    pub fn destination(&self, node: &str) -> String {
        let class = self.storage_class_name.as_ref().map(|class| format!("StorageClass {class} on "));
        format!("{}node {node}", class.unwrap_or_default())
    }
}

impl VolumeMoveSpec {
    /// Returns a VolumeMove with this spec and a generated name.
    pub fn manifest(&self, namespace: &str) -> serde_json::Value {
        let metadata =
            serde_json::json!({"generateName": format!("{}-", self.claim_name), "namespace": namespace});
        serde_json::json!({"apiVersion": backup::API_VERSION, "kind": "VolumeMove", "metadata": metadata, "spec": self})
    }
}

impl VolumeMove {
    /// Returns whether the move is neither finished nor being deleted.
    pub fn is_running(&self) -> bool {
        self.status.phase < MovePhase::Completed && !is_terminating(&self.metadata)
    }

    /// Returns whether the move names the PVC or takes it along.
    pub fn includes(&self, claim: &str) -> bool {
        self.spec.claim_name == claim || self.status.volumes.iter().any(|moved| moved.claim == claim)
    }

    /// Returns the volumes whose PVs do not point at the destination yet.
    pub fn remaining<'w>(
        &'w self,
        world: &'w World,
    ) -> impl Iterator<Item = (&'w MovedVolume, &'w PersistentVolume)> {
        self.status.volumes.iter().filter_map(|moved| {
            let volume = &**world.volumes.get("", &moved.volume)?;
            let class = volume.spec.as_ref()?.storage_class_name.as_ref();
            let has_arrived = placement::home(world, volume) == self.status.target_node
                && moved.storage_class_name.as_ref().is_none_or(|wanted| class == Some(wanted));
            (!has_arrived).then_some((moved, volume))
        })
    }

    /// Returns whether a volume has arrived or been promoted. The pods can then start only on the target node.
    fn is_past_return(&self, world: &World) -> bool {
        let is_promoted = |volume: &PersistentVolume| {
            crate::objects::annotation(&volume.metadata, placement::PROMOTION).is_some()
        };
        self.remaining(world).filter(|(_, volume)| !is_promoted(volume)).count() < self.status.volumes.len()
    }

    /// Describes the state in the status, after the object's name.
    pub fn summary(&self) -> String {
        let VolumeMoveStatus { phase, message, target_node: node, progress, .. } = &self.status;
        match (phase, progress) {
            (MovePhase::Failed, _) => format!("has failed: {message}"),
            (MovePhase::Completed, _) => {
                format!("is complete: pvc/{} is on node {node}", self.spec.claim_name)
            }
            _ if !message.is_empty() => format!("is {message}"),
            (MovePhase::Pending, _) => "is checking the request".to_owned(),
            (MovePhase::Copying, Some(progress)) => format!("is copying data to node {node}: {progress}"),
            (MovePhase::Copying, None) => format!("is copying data to node {node}"),
            (MovePhase::Stopping, _) => "is stopping pods".to_owned(),
            (MovePhase::Switching, _) => format!("is switching to the copy on node {node}"),
            (MovePhase::Starting, _) => format!("is starting pods on node {node}"),
        }
    }

    fn phase_start(&self) -> Option<Timestamp> {
        self.status.last_transition_time.as_ref().map(|time| time.0)
    }

    /// Returns whether the PVC has had a later move.
    fn is_superseded(&self, world: &World) -> bool {
        let mut moves = world.volume_moves.in_namespace(namespace(&self.metadata));
        moves.any(|other| other.includes(&self.spec.claim_name) && other.phase_start() > self.phase_start())
    }
}

/// Reports what VolumeMoves are waiting for, and deletes old ones.
pub struct VolumeMovePlanner;

impl Planner for VolumeMovePlanner {
    fn name(&self) -> &'static str {
        "volume-move-controller"
    }

    fn user(&self) -> &'static str {
        placement::USER
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[(backup::API_VERSION, "VolumeMove")]
    }

    fn keys(&self, _world: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::VolumeMove(found) => vec![Key::from_meta(&found.metadata)],
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let found = world.volume_moves.get(&key.namespace, &key.name).map(|found| &**found);
        let Some(found) = found.filter(|found| !is_terminating(&found.metadata)) else { return plan };
        let (waiter, since) = (object_ref(found), found.phase_start());
        let reported = MoveWait::Reported(found.summary());
        if found.is_running() {
            let is_visible = !world.is_hidden("PersistentVolume") && !world.is_hidden("Node");
            let (blocker, wait) = match is_visible.then(|| next_step(world, found, now)) {
                Some(Step::Wait(blocker, wait)) => (blocker, wait),
                _ => (waiter.clone(), reported),
            };
            let is_stuck = !found.status.message.is_empty() && found.status.phase <= MovePhase::Copying;
            let (cause, fix) = (WaitCause::Move(wait), is_stuck.then_some(SuggestedFix::CancelMove));
            plan.waiting_on.push(Waiting { waiter, blocker, reason: reasons::MOVING, cause, since, fix });
            return plan;
        }
        if found.status.phase == MovePhase::Failed && !found.is_superseded(world) {
            plan.wait(found, found, reasons::FAILED, WaitCause::Move(reported));
            plan.suggest_fix(SuggestedFix::RepeatMove);
        }
        // A GitOps tool would recreate an expired move, and so repeat it.
        if crate::gitops::is_declared(&found.metadata) {
            return plan;
        }
        let ttl = if found.spec.promote { PROMOTION_TTL } else { TTL };
        match ttl - now.duration_since(since.unwrap_or(now)) {
            remaining if remaining.is_positive() => plan.requeue(remaining),
            _ => plan.actions.push(delete(found)),
        }
        plan
    }

    fn status_summary(&self, _world: &World, object: &Object, _now: Timestamp) -> Option<String> {
        let Object::VolumeMove(found) = object else { return None };
        Some(found.summary())
    }
}
