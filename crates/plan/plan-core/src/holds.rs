//! The restores and moves that keep pods from starting.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use stead_api::restore::{HOLD, Restore, RestorePhase};
use stead_api::volume_move::{MovePhase, VolumeMove};

use crate::identity::Key;
use crate::objects::{annotation, name, namespace};
use crate::pod_owners::owner_of;
use crate::world::World;

/// Returns the Restore that holds the PVC.
pub fn held_by(claim: &PersistentVolumeClaim) -> Option<Key> {
    let (namespace, name) = annotation(&claim.metadata, HOLD)?.split_once('/')?;
    Some(Key::new(namespace, name))
}

/// Returns whether a Restore stops a pod, whatever that mounts, because `status.stopped` names its owner.
pub fn is_stopped_by(world: &World, pod: &Pod, restore: &Restore) -> bool {
    // The user's permissions for another namespace are checked by the controller, and not by the status.
    !restore.status.stopped.is_empty()
        && !restore.is_copy()
        && restore.source_namespace() == namespace(&pod.metadata)
        && owner_of(world, pod).is_some_and(|owner| restore.status.stopped.contains(&owner))
}

/// Returns the Restore that keeps a pod from being scheduled, whatever that mounts.
pub fn stopping_restore<'w>(world: &'w World, pod: &Pod) -> Option<&'w Restore> {
    world.restores.iter().map(|restore| &**restore).find(|restore| {
        restore.is_running()
            && restore.status.phase >= RestorePhase::Stopping
            && is_stopped_by(world, pod, restore)
    })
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
