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

/// Returns an error message if the node that has a volume's staged data is removed, or the volume has left it.
pub(super) fn left_staged_data(world: &World, restore: &Restore, namespace: &str) -> Option<String> {
    if restore.status.phase < RestorePhase::Stopping {
        return None;
    }
    restore.status.volumes.iter().find_map(|restored| {
        let volume = volume_of(world, world.claims.get(namespace, &restored.claim)?)?;
        let (claim, staged_on, node) = (&restored.claim, &restored.node, home(world, volume));
        if staged_on.is_empty() || !is_provisioned_by_stead(volume) {
            return None;
        }
        if staged_on != node {
            return Some(format!(
                "pvc/{claim} continues on node {node} with its data from before the restore, which was staged on node \
                 {staged_on}: repeat the restore"
            ));
        }
        let is_removed = world.nodes.get("", node).is_none() && !world.is_hidden("Node");
        is_removed.then(|| format!("node {node} was removed during the restore of pvc/{claim}: repeat the restore"))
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
