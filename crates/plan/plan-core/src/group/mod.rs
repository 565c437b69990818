//! Consistency groups: the PVCs that backups and snapshots capture at one instant, and the pods that are frozen for it.
//!
//! A workload or custom resource is grouped with its pods and PVCs, a pod with the PVCs that it mounts, and objects
//! of one namespace with each other if they have the same [`CONSISTENCY_LABEL`]. Grouping is transitive. A PVC with
//! the annotation [`STANDALONE`] is a group by itself.

mod graph;

use std::collections::BTreeSet;

use apimachinery::annotations::STANDALONE;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PodSpec};
use stead_api::group::CONSISTENCY_LABEL;

use crate::identity::Key;
use crate::objects::{annotation, name};
use crate::operator::ResourceRef;
use crate::phases::claim_phase;
use crate::pod_owners::PodOwner;
use crate::pods::is_written;
use crate::references::is_used;
use crate::workload::{Workload, WorkloadRef};
use crate::world::World;
use graph::{Graph, Vertex};

/// The members of a group, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The namespace of all members.
    pub namespace: String,
    /// The existing PVCs, bound or not.
    pub claims: BTreeSet<String>,
    /// The pods that have not terminated, including those without PVCs.
    pub pods: BTreeSet<String>,
    /// The StatefulSets.
    pub stateful_sets: BTreeSet<String>,
    /// The Deployments.
    pub deployments: BTreeSet<String>,
    /// The custom resources to which members belong, as `KIND.GROUP/NAME`. They may have been deleted.
    pub resources: BTreeSet<String>,
    /// The values of [`CONSISTENCY_LABEL`] that join members.
    pub labels: BTreeSet<String>,
}

impl Group {
    /// Returns the StatefulSets and then the Deployments.
    pub fn workloads(&self) -> impl Iterator<Item = WorkloadRef<'_>> {
        let sets = self.stateful_sets.iter().map(|name| WorkloadRef::StatefulSet(name));
        sets.chain(self.deployments.iter().map(|name| WorkloadRef::Deployment(name)))
    }

    /// Returns the custom resources.
    pub fn custom_resources(&self) -> impl Iterator<Item = ResourceRef<'_>> {
        self.resources.iter().filter_map(|resource| ResourceRef::parse(resource))
    }

    /// Returns the workloads by which users know the group. A custom resource is one only if there is no other: an
    /// operator's StatefulSet can do more, such as fail over to a standby copy.
    pub fn subjects(&self) -> Vec<WorkloadRef<'_>> {
        match self.workloads().next() {
            Some(_) => self.workloads().collect(),
            None => self.custom_resources().map(WorkloadRef::Custom).collect(),
        }
    }

    /// Returns whether a workload is a member.
    pub fn contains(&self, workload: WorkloadRef<'_>) -> bool {
        self.workloads().chain(self.custom_resources().map(WorkloadRef::Custom)).any(|one| one == workload)
    }

    /// Returns whether any PVC has a volume.
    pub fn has_data(&self, world: &World) -> bool {
        let mut claims = self.claims.iter().filter_map(|claim| world.claims.get(&self.namespace, claim));
        claims.any(|claim| claim_phase(claim) == Some("Bound"))
    }

    /// Returns the objects whose pods are members, or will be once they are created.
    pub fn owners<'w>(&self, world: &'w World, namespace: &'w str) -> Vec<PodOwner<'w>> {
        let mut owners = PodOwner::in_namespace(world, namespace);
        owners.retain(|owner| match owner.workload() {
            Some(workload) => self.contains(workload),
            None => self.has_label_of(owner) || owner.claims().any(|claim| self.claims.contains(claim)),
        });
        owners
    }

    /// Returns the CronJobs whose version belongs to the group's data. One that also mounts the PVC of another group
    /// does not.
    pub fn cron_jobs<'w>(&self, world: &'w World) -> Vec<&'w CronJob> {
        let is_member = |cron_job: &&'w CronJob| {
            let Some(owner) = PodOwner::of_cron_job(cron_job) else { return false };
            let mut claims = owner.claims().peekable();
            self.has_label_of(&owner)
                || (claims.peek().is_some() && claims.all(|claim| self.claims.contains(claim)))
        };
        let all = world.cron_jobs.with_prefix(Key::new(&self.namespace, ""));
        all.map(|cron_job| &**cron_job).filter(is_member).collect()
    }

    fn has_label_of(&self, owner: &PodOwner<'_>) -> bool {
        owner.label_values(CONSISTENCY_LABEL).any(|value| self.labels.contains(value))
    }
}

/// Returns the groups of a namespace that have PVCs. Each PVC is in exactly one.
pub fn groups(world: &World, namespace: &str) -> Vec<Group> {
    let mut graph = Graph::new(world, namespace);
    let claims = world.claims.in_namespace(namespace);
    claims.filter_map(|claim| graph.take_group(Vertex::Claim(name(&claim.metadata)))).collect()
}

/// Returns the parts of a namespace's groups that remain connected without read-only mounts. A copy captures a whole
/// group, but a restore replaces only one such part.
pub fn of_writers(world: &World, namespace: &str) -> Vec<Group> {
    let mut graph = Graph::new(world, namespace).without_readers();
    let claims = world.claims.in_namespace(namespace).map(|claim| Vertex::Claim(name(&claim.metadata)));
    let workloads = Workload::in_namespace(world, namespace).map(|one| Vertex::Workload(one.reference()));
    claims.chain(workloads).filter_map(|start| graph.take_group(start)).collect()
}

/// Returns whether a pod has a PVC only as a read-only volume, or only in read-only mounts.
pub fn only_reads(spec: &PodSpec, claim: &str) -> bool {
    let volumes = spec.volumes.iter().flatten().filter_map(|volume| {
        let source = volume.persistent_volume_claim.as_ref().filter(|source| source.claim_name == claim)?;
        Some(!is_written(spec, volume) && (source.read_only == Some(true) || is_used(spec, &volume.name)))
    });
    volumes.reduce(|all, one| all && one).unwrap_or(false)
}

/// Returns the group of a PVC.
pub fn of_claim(world: &World, namespace: &str, claim: &str) -> Group {
    Graph::new(world, namespace).take_group(Vertex::Claim(claim)).unwrap_or_default()
}

/// Returns the group of a workload, or `None` if that does not exist. For a custom resource, it is one of
/// [`of_resource`].
pub fn of_workload(world: &World, namespace: &str, workload: WorkloadRef<'_>) -> Option<Group> {
    if let WorkloadRef::Custom(resource) = workload {
        let mut groups = of_resource(world, namespace, resource);
        // A schedule names the resource only for a group without another workload.
        groups.sort_by_key(|group| group.workloads().next().is_some());
        return groups.into_iter().next();
    }
    let workload = Workload::find(world, namespace, workload)?;
    Graph::new(world, namespace).take_group(Vertex::Workload(workload.reference()))
}

/// Returns the groups with the PVCs of a custom resource. Each of its StatefulSets can have its own.
pub fn of_resource(world: &World, namespace: &str, resource: ResourceRef<'_>) -> Vec<Group> {
    let mut groups = groups(world, namespace);
    groups.retain(|group| group.contains(WorkloadRef::Custom(resource)));
    groups
}

/// Returns whether a PVC has been taken out of the groups of its pods.
pub fn is_standalone(claim: &PersistentVolumeClaim) -> bool {
    annotation(&claim.metadata, STANDALONE) == Some("true")
}
