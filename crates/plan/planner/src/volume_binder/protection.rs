//! Finalizers that block the deletion of PVCs and PVs while they are in use (`pkg/controller/volume/pvcprotection`,
//! `pvprotection`).

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use plan_core::cause::StorageWait;
use plan_core::objects::{has_finalizer, is_terminating, name, namespace, remove_finalizer};
use plan_core::phases::volume_phase;
use plan_core::pods::{claim_names, node_name};
use plan_core::storage::consumers::{first_consumer, is_shut_down};
use plan_core::storage::matching::{is_reserved_for, volume_name, volume_of};
use plan_core::storage::provisioner::is_provisioned_by_stead;
use plan_core::storage::{VOLUME_FINALIZER, claim_record};
use plan_core::{Plan, World};

use super::reasons;

/// The finalizer that keeps a PVC while a pod uses it.
pub const CLAIM_FINALIZER: &str = "kubernetes.io/pvc-protection";

/// Removes the finalizer of a terminating PVC that no pod uses.
pub(super) fn do_plan_claim(world: &World, claim: &PersistentVolumeClaim, plan: &mut Plan) {
    if !is_terminating(&claim.metadata) || !has_finalizer(&claim.metadata, CLAIM_FINALIZER) {
        return;
    }
    let consumer = first_consumer(world, namespace(&claim.metadata), name(&claim.metadata));
    match consumer.or_else(|| csi_consumer(world, claim)) {
        None => {
            let own = volume_of(world, claim).filter(|volume| is_provisioned_by_stead(volume));
            plan.actions.extend(own.and_then(|volume| claim_record::update(claim, volume)));
            plan.actions.push(remove_finalizer(claim, CLAIM_FINALIZER));
        }
        Some(pod) => {
            plan.wait(claim, pod, reasons::CLAIM_IN_USE, StorageWait::ClaimInUse);
        }
    }
}

/// Returns a pod that may still have the PVC's CSI volume mounted. A node unmounts after the pod has finished, and a
/// driver cannot unmount a volume that it has deleted.
fn csi_consumer<'w>(world: &'w World, claim: &'w PersistentVolumeClaim) -> Option<&'w Pod> {
    plan_core::csi::source(volume_of(world, claim)?)?;
    world.pods.in_namespace(namespace(&claim.metadata)).map(|pod| &**pod).find(|pod| {
        node_name(pod).is_some()
            && !is_shut_down(pod)
            && claim_names(pod).any(|used| used == name(&claim.metadata))
    })
}

/// Removes the finalizer of a terminating PV that is not bound.
pub(super) fn do_plan_volume(world: &World, volume: &PersistentVolume, plan: &mut Plan) {
    if !is_terminating(&volume.metadata) || !has_finalizer(&volume.metadata, VOLUME_FINALIZER) {
        return;
    }
    let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let claim = reference.and_then(|r| world.claims.get(r.namespace.as_deref()?, r.name.as_deref()?));
    let bound = claim.filter(|claim| {
        is_reserved_for(volume, claim) && volume_name(claim) == volume.metadata.name.as_deref()
    });
    let phase = volume_phase(volume);
    match bound {
        Some(claim) => {
            plan.wait(volume, &**claim, reasons::VOLUME_IN_USE, StorageWait::VolumeInUse);
        }
        None if phase == Some("Bound") => {}
        None => plan.actions.push(remove_finalizer(volume, VOLUME_FINALIZER)),
    }
}
