//! The data in PVCs that no StatefulSet or Deployment has: that of operators, Jobs and bare pods, and left-over PVCs.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use plan_core::namespaces::{is_disposable, is_self_or_namespace_terminating};
use plan_core::objects::{name, namespace};
use plan_core::operator::ResourceRef;
use plan_core::phases::claim_phase;
use plan_core::workload::WorkloadRef;
use plan_core::{World, group};

use crate::backup::coverage::{Catalog, Coverage};
use crate::backup::selection::is_excluded;
use crate::restore::is_ephemeral_claim;

/// A consistency group with data, and without a StatefulSet or Deployment.
#[derive(Clone, Debug)]
pub struct OtherData<'w> {
    /// The custom resource to which it belongs, as `KIND.GROUP/NAME`.
    resource: Option<String>,
    /// The PVCs that deserve protection. There is at least one.
    claims: Vec<&'w PersistentVolumeClaim>,
}

impl<'w> OtherData<'w> {
    /// Returns those of all namespaces.
    pub fn all(world: &'w World) -> Vec<Self> {
        let namespaces = BTreeSet::from_iter(world.claims.iter().map(|claim| namespace(&claim.metadata)));
        let groups = namespaces.into_iter().flat_map(|ns| group::groups(world, ns));
        groups.filter_map(|group| Self::of(world, &group)).collect()
    }

    /// Returns the data of a group, unless it has none to protect, or belongs to a StatefulSet or a Deployment.
    pub(super) fn of(world: &'w World, group: &group::Group) -> Option<Self> {
        if is_disposable(world, &group.namespace) || group.workloads().next().is_some() {
            return None;
        }
        let has_data = |claim: &&PersistentVolumeClaim| {
            claim_phase(claim) == Some("Bound")
                && !is_excluded(world, claim)
                && !is_ephemeral_claim(claim)
                && !is_self_or_namespace_terminating(world, &claim.metadata)
        };
        let claims = group.claims.iter().filter_map(|claim| world.claims.get(&group.namespace, claim));
        let claims: Vec<_> = claims.map(|claim| &**claim).filter(has_data).collect();
        let resource = group.resources.first().cloned();
        (!claims.is_empty()).then_some(Self { resource, claims })
    }

    /// Returns the custom resource, if there is one.
    pub fn resource(&self) -> Option<ResourceRef<'_>> {
        ResourceRef::parse(self.resource.as_deref()?)
    }

    /// Returns that resource as a workload.
    pub fn workload(&self) -> Option<WorkloadRef<'_>> {
        self.resource().map(WorkloadRef::Custom)
    }

    /// Returns the PVCs.
    pub fn claims(&self) -> impl Iterator<Item = &'w PersistentVolumeClaim> {
        self.claims.iter().copied()
    }

    /// Returns the namespace.
    pub fn namespace(&self) -> &'w str {
        namespace(&self.claims[0].metadata)
    }

    /// Returns the custom resource, or else the first PVC, as `KIND/NAME`.
    pub fn subject(&self) -> String {
        self.resource()
            .map_or_else(|| format!("pvc/{}", name(&self.claims[0].metadata)), |one| one.to_string())
    }

    /// Returns the backup that has all of its PVCs.
    pub fn coverage(&self, catalog: &Catalog<'_>) -> Coverage {
        catalog.of_owner(&self.claims[0].metadata, self.claims.iter().copied())
    }
}
