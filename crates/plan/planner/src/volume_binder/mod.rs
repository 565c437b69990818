//! Binds PVCs to PVs and decides when each can be deleted (`pkg/controller/volume/persistentvolume`, and the two
//! protection controllers).
//!
//! Namespaced keys are PVCs; other keys are PVs. One plan binds both sides, the PV first. Data is deleted by the
//! [`provisioner`], not here.

mod claim;
mod external;
pub mod protection;
mod volume;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use plan_core::objects::{is_terminating, name, namespace};
use plan_core::phases::volume_phase;
use plan_core::storage::matching::{describe_claim_ref, is_bound, volume_name};
use plan_core::storage::{self, provisioner};
use plan_core::{Key, KindName, Object, Plan, Planner, World};

/// The `waiting_on` reasons for PVCs and PVs.
pub mod reasons {
    /// The StorageClass delays binding until a pod uses the PVC, and no pod does yet.
    pub const WAIT_FOR_FIRST_CONSUMER: &str = "WaitForFirstConsumer";
    /// No available PV matches, and the PVC cannot be provisioned dynamically.
    pub const NO_MATCHING_VOLUME: &str = "NoMatchingVolume";
    /// The PVC's StorageClass does not exist.
    pub const STORAGE_CLASS_MISSING: &str = "StorageClassMissing";
    /// The volume is being provisioned.
    pub const PROVISIONING: &str = "Provisioning";
    /// No node has the StorageClass's disk mounted, with enough space and any required quotas.
    pub const NO_SUITABLE_DISK: &str = "NoSuitableDisk";
    /// The PVC's data source is not ready.
    pub const SOURCE_NOT_READY: &str = "DataSourceNotReady";
    /// The volume cannot be provisioned as requested.
    pub const PROVISIONING_FAILED: &str = "ProvisioningFailed";
    /// The PV named by the PVC does not exist.
    pub const VOLUME_MISSING: &str = "VolumeMissing";
    /// The PV named by the PVC is bound to another PVC.
    pub const VOLUME_TAKEN: &str = "VolumeTaken";
    /// The volume in `spec.volumeName` is too small, is being deleted, or has another class, volume mode or access
    /// mode.
    pub const VOLUME_MISMATCH: &str = "VolumeMismatch";
    /// The PVC requests more than the current capacity of its volume.
    pub const EXPANDING: &str = "Growing";
    /// The PVC has lost its PV.
    pub const CLAIM_LOST: &str = "ClaimLost";
    /// A terminating PVC is still used by a pod.
    pub const CLAIM_IN_USE: &str = "ClaimInUse";
    /// A terminating PV is still bound to a PVC.
    pub const VOLUME_IN_USE: &str = "VolumeInUse";
}

/// The PersistentVolume controller with the protection controllers.
pub struct VolumeBinder;

impl Planner for VolumeBinder {
    fn name(&self) -> &'static str {
        "persistentvolume-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:persistent-volume-binder"
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[("v1", "PersistentVolumeClaim"), ("v1", "PersistentVolume"), ("storage.k8s.io/v1", "StorageClass")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::PersistentVolumeClaim(claim) => {
                let mut keys = vec![Key::from_meta(&claim.metadata)];
                keys.extend(related_volume_keys(world, claim));
                let claim_namespace = namespace(&claim.metadata);
                let claim_name = name(&claim.metadata);
                let clones = world.claims.in_namespace(claim_namespace).filter(|other| {
                    !is_bound(other)
                        && storage::data_source(other) == Some(storage::Source::Claim(claim_name))
                });
                keys.extend(clones.map(|other| Key::from_meta(&other.metadata)));
                keys
            }
            Object::PersistentVolume(volume) => {
                let mut keys = vec![Key::from_meta(&volume.metadata)];
                let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
                match claim.and_then(|r| Some(Key::new(r.namespace.as_deref()?, r.name.as_deref()?))) {
                    Some(claim) => keys.push(claim),
                    None => keys.extend(unbound_claims(world)),
                }
                keys
            }
            Object::StorageClass(_) | Object::Node(_) => unbound_claims(world).collect(),
            Object::VolumeSnapshot(snapshot) => {
                let in_same_namespace = |claim: &&Key| claim.namespace == namespace(&snapshot.metadata);
                unbound_claims(world).filter(|claim| in_same_namespace(&claim)).collect()
            }
            Object::Pod(pod) => {
                let ns = namespace(&pod.metadata);
                let is_being_deleted = |claim: &Key| {
                    world.claims.get(ns, &claim.name).is_some_and(|c| is_terminating(&c.metadata))
                };
                plan_core::pods::claim_names(pod)
                    .map(|claim| Key::new(ns, &claim))
                    .filter(is_being_deleted)
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    fn status_summary(&self, world: &World, object: &Object, _now: Timestamp) -> Option<String> {
        let Object::PersistentVolume(volume) = object else { return None };
        let phase = volume_phase(volume)?;
        if let Some(error) = provisioner::disk_error(world, volume) {
            return Some(format!("is {phase}, and cannot be mounted or reclaimed: {error}"));
        }
        Some(match (phase, describe_claim_ref(volume)) {
            ("Bound", Some(claim)) => format!("is bound to {claim}"),
            ("Released", Some(claim)) => {
                format!("is Released: {claim} was deleted, and the volume keeps its data until you delete it")
            }
            (phase, _) => format!("is {phase} and is not waiting for anything"),
        })
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        if key.namespace.is_empty() {
            if let Some(object) = world.volumes.get("", &key.name) {
                volume::do_plan_volume(world, object, now, &mut plan);
                protection::do_plan_volume(world, object, &mut plan);
            }
        } else if let Some(object) = world.claims.get(&key.namespace, &key.name) {
            claim::do_plan_claim(world, object, &mut plan);
            external::do_plan_request(world, object, &mut plan);
            plan_core::storage::expansion::do_plan_wait(world, object, reasons::EXPANDING, &mut plan);
            protection::do_plan_claim(world, object, &mut plan);
        }
        plan
    }
}

/// Returns the keys of the PV named by the PVC and of the PVs whose `claimRef` names the PVC.
fn related_volume_keys(world: &World, claim: &PersistentVolumeClaim) -> Vec<Key> {
    let named_volume = volume_name(claim);
    let references_claim = |volume: &PersistentVolume| {
        let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
        reference.is_some_and(|r| {
            r.name.as_deref() == Some(name(&claim.metadata))
                && r.namespace.as_deref() == Some(namespace(&claim.metadata))
        })
    };
    let related =
        world.volumes.iter().filter(|v| references_claim(v) || named_volume == v.metadata.name.as_deref());
    related.map(|volume| Key::from_meta(&volume.metadata)).collect()
}

fn unbound_claims(world: &World) -> impl Iterator<Item = Key> {
    world.claims.iter().filter(|claim| !is_bound(claim)).map(|claim| Key::from_meta(&claim.metadata))
}
