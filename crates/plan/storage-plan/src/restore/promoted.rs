//! The end of a restore whose volumes are replaced by their standby copies.
//!
//! No sync runs while a PVC is held, so those copies have the data from before the restore, and none of the new.

use plan_core::objects::name;
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::is_provisioned_by_stead;
use plan_core::{Action, World};

use super::{Restore, RestorePhase, held_by, release_claim};
use crate::placement::home;
use crate::volume_move::Unit;

/// Returns an error message if a volume has left the node that has its staged data.
pub(super) fn left_staged_data(world: &World, restore: &Restore, namespace: &str) -> Option<String> {
    if restore.status.phase < RestorePhase::Stopping {
        return None;
    }
    restore.status.volumes.iter().find_map(|restored| {
        let volume = volume_of(world, world.claims.get(namespace, &restored.claim)?)?;
        let node = home(world, volume);
        (is_provisioned_by_stead(volume) && !restored.node.is_empty() && restored.node != node).then(|| {
            format!(
                "pvc/{} continues on node {node} with its data from before the restore, which was staged on node {}: \
                 repeat the restore",
                restored.claim, restored.node
            )
        })
    })
}

/// Returns the writes that release the promoted PVCs of a restore that has ended without replacing all data. If it has
/// other PVCs too, some may have its new data, and all stay held.
pub(crate) fn release_promoted(world: &World, namespace: &str, promoted: &Unit<'_>) -> Vec<Action> {
    let claims = promoted.volumes.values().map(|(claim, _)| *claim);
    let released = claims.filter(|claim| {
        let Some(holder) = held_by(claim) else { return false };
        // A takeover or a recovery can hold a PVC for a Restore that does not exist yet.
        let restore = world.restores.get(&holder.namespace, &holder.name);
        let has_ended = restore.is_some_and(|restore| !restore.is_running() && !restore.status.replaced);
        let mut held =
            world.claims.in_namespace(namespace).filter(|other| held_by(other).as_ref() == Some(&holder));
        has_ended && held.all(|other| promoted.volumes.contains_key(name(&other.metadata)))
    });
    released.map(release_claim).collect()
}
