//! Warns of a workload that would put its data at risk (`plan_core::inventory`).

use apimachinery::meta::ObjectExt;
use plan_core::inventory::{self, SharedVolume};
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{Object, World};
use registry::Kind;
use serde_json::Value;

use super::AdmissionChain;

const CLAIM: plan_core::KindName = ("v1", "PersistentVolumeClaim");

impl AdmissionChain {
    /// Returns the warnings for a new workload, or for a change to its spec.
    pub(crate) async fn data_warnings(&self, kind: &Kind, new: &Value, old: Option<&Value>) -> Vec<String> {
        if kind.group != "apps" {
            return Vec::new();
        }
        let Some(reference) = WorkloadRef::new(kind.kind, new.name()) else {
            return Vec::new();
        };
        if !new["spec"]["template"]["spec"]["volumes"].is_array()
            || old.is_some_and(|old| old["spec"] == new["spec"])
        {
            return Vec::new();
        }
        let object = Object::read(("apps/v1", kind.kind), new);
        let workload = match &object {
            Ok(Object::StatefulSet(set)) => Workload::StatefulSet(set),
            Ok(Object::Deployment(deployment)) => Workload::Deployment(deployment),
            _ => return Vec::new(),
        };
        let paths = workload.pod_spec().map(inventory::of_spec).unwrap_or_default();
        let paths = paths.iter().filter(|path| path.is_on_node());
        let mut warnings: Vec<_> = paths
            .map(|path| format!("{reference}: no backup or move includes {path}: {}", path.advice()))
            .collect();
        if let Workload::Deployment(deployment) = workload {
            let world = self.claims_of(workload).await;
            let shared = SharedVolume::of(&world, deployment);
            warnings.extend(shared.map(|shared| format!("{reference}: {shared}")));
        }
        warnings
    }

    /// Returns a world with the workload's PVCs. One that cannot be read counts as missing.
    async fn claims_of(&self, workload: Workload<'_>) -> Box<World> {
        let mut world = Box::<World>::default();
        let Some(kind) = registry::by_gvk(CLAIM.0, CLAIM.1) else { return world };
        let keys = Vec::from_iter(
            workload.shared_claims().map(|claim| registry::key(kind, workload.namespace(), claim)),
        );
        for key in keys {
            if let Ok(Some(claim)) = self.reader.find(&key).await {
                world.apply(CLAIM, Value::clone(&claim)).ok();
            }
        }
        world
    }
}
