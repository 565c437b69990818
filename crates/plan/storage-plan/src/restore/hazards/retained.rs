//! The static PVs of deleted PVCs. stead never deletes their data, and no node lists them among the copies.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use plan_core::World;
use plan_core::objects::name;
use plan_core::storage::matching::class_name;
use plan_core::storage::provisioner::is_provisioned_by_stead;

use super::{Hazard, RETAINED_VOLUME};
use crate::restore::check::{Selected, is_provisioned};
use crate::restore::selection::world_of;

/// Returns a hazard for each deleted PVC that would get a new volume in place of such a PV.
pub(super) fn passed_over(world: &World, ns: &str, source: &Selected<'_>) -> Vec<Hazard> {
    let saved = world_of(source.objects);
    let deleted = source.claims.iter().filter(|claim| world.claims.get(ns, claim).is_none());
    deleted.filter_map(|claim| hazard(world, ns, saved.claims.get(ns, claim)?)).collect()
}

fn hazard(world: &World, ns: &str, claim: &PersistentVolumeClaim) -> Option<Hazard> {
    let claim_name = name(&claim.metadata);
    if class_name(claim).is_none() || is_provisioned(world, claim) {
        return None;
    }
    let was_its_volume = |volume: &&PersistentVolume| {
        let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
        reference
            .is_some_and(|to| to.namespace.as_deref() == Some(ns) && to.name.as_deref() == Some(claim_name))
    };
    let message = match world.volumes.iter().map(|volume| &**volume).find(was_its_volume) {
        // The choice of copies covers it.
        Some(volume) if is_provisioned_by_stead(volume) => return None,
        Some(volume) => {
            let volume = name(&volume.metadata);
            let patch = r#"'{"spec":{"claimRef":{"uid":null,"resourceVersion":null}}}'"#;
            format!(
                "pv/{volume} retains the latest data of pvc/{claim_name}: to continue with it, run `stead patch pv \
                 {volume} -p {patch}` and apply the manifests of the PVC and its workload, instead of restoring them"
            )
        }
        None => format!(
            "pvc/{claim_name} had a PV that stead did not provision, whose storage may have newer data: to continue \
             with that, apply the manifests of the PV, the PVC and its workload, instead of restoring them"
        ),
    };
    Some(super::new(
        RETAINED_VOLUME,
        message,
        "restores the older copy into a new volume of the default StorageClass",
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn static_volume_of_a_deleted_pvc_is_not_passed_over_silently() {
        let metadata = json!({"namespace": "shop", "name": "docs"});
        let objects = [json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata,
            "spec": {"storageClassName": "manual"}})];
        let source = Selected { objects: &objects, claims: ["docs"].into() };
        let messages = |world: &World| {
            Vec::from_iter(passed_over(world, "shop", &source).into_iter().map(|hazard| hazard.message))
                .concat()
        };
        let mut world = World::default();
        assert!(messages(&world).contains("may have newer data"));
        let spec = json!({"hostPath": {"path": "/mnt"}, "claimRef": metadata});
        world.apply(("v1", "PersistentVolume"), json!({"metadata": {"name": "disk"}, "spec": spec})).unwrap();
        assert!(messages(&world).contains("pv/disk retains the latest data"));
        world.apply(("v1", "PersistentVolumeClaim"), objects[0].clone()).unwrap();
        assert_eq!(messages(&world), "");
    }
}
