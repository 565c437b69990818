//! Records the node on which pods write to a `hostPath` PV, so that it is still known while none runs.

use jiff::Timestamp;
use plan_core::host_path::{self, DATA_NODE};
use plan_core::objects::{annotation, guarded_patch, name, namespace};
use plan_core::pods::claim_names;
use plan_core::storage::matching::volume_of;
use plan_core::{Key, Object, Plan, Planner, World};
use serde_json::json;

/// The planner of the annotation [`DATA_NODE`].
pub struct HostPathPlanner;

impl Planner for HostPathPlanner {
    fn name(&self) -> &'static str {
        "host-path-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:persistent-volume-binder"
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let volumes = match object {
            Object::PersistentVolume(volume) => vec![&**volume],
            Object::PersistentVolumeClaim(claim) => Vec::from_iter(volume_of(world, claim)),
            Object::Pod(pod) => claim_names(pod)
                .filter_map(|claim| volume_of(world, world.claims.get(namespace(&pod.metadata), &claim)?))
                .collect(),
            _ => Vec::new(),
        };
        let volumes = volumes.into_iter().filter(|volume| host_path::path(volume).is_some());
        volumes.map(|volume| Key::new("", name(&volume.metadata))).collect()
    }

    fn plan(&self, world: &World, key: &Key, _now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(volume) = world.volumes.get("", &key.name) else { return plan };
        let node = host_path::data_node(world, volume);
        if node != annotation(&volume.metadata, DATA_NODE) {
            plan.actions
                .push(guarded_patch(&**volume, json!({"metadata": {"annotations": {DATA_NODE: node}}})));
        }
        plan
    }
}
