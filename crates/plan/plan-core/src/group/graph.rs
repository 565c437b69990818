//! The undirected graph of a namespace whose connected components are its consistency groups.
//!
//! Each plan of a schedule looks up one group, so the edges are found on demand: building the whole graph every time
//! would make the cost of a namespace quadratic.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use stead_api::group::CONSISTENCY_LABEL;

use super::{Group, is_standalone, only_reads};
use crate::objects::{controller_of, label, name, owners, uid};
use crate::operator::{Kinds, ResourceRef, custom_controller};
use crate::pods::{claim_names, is_terminal};
use crate::workload::{Workload, WorkloadRef};
use crate::world::World;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Vertex<'w> {
    Claim(&'w str),
    Pod(&'w str),
    Workload(WorkloadRef<'w>),
    Label(&'w str),
    /// A custom resource, by uid.
    Owner(&'w str),
    /// A custom resource that a label names.
    Link(ResourceRef<'w>),
}

pub(super) struct Graph<'w> {
    world: &'w World,
    namespace: &'w str,
    kinds: Kinds<'w>,
    visited: BTreeSet<Vertex<'w>>,
    /// Whether a read-only mount joins a pod with a PVC.
    has_readers: bool,
    /// The neighbors of each label and owner. Most groups have neither.
    members: OnceCell<BTreeMap<Vertex<'w>, Vec<Vertex<'w>>>>,
}

impl<'w> Graph<'w> {
    pub(super) fn new(world: &'w World, namespace: &'w str) -> Self {
        let kinds = Kinds::of(world);
        Self {
            world,
            namespace,
            kinds,
            visited: BTreeSet::new(),
            has_readers: true,
            members: OnceCell::new(),
        }
    }

    pub(super) fn without_readers(self) -> Self {
        Self { has_readers: false, ..self }
    }

    /// Returns the component that contains `start`, unless it has been returned before.
    pub(super) fn take_group(&mut self, start: Vertex<'w>) -> Option<Group> {
        if self.visited.contains(&start) {
            return None;
        }
        let mut group = Group { namespace: self.namespace.to_owned(), ..Group::default() };
        let mut pending = vec![start];
        while let Some(vertex) = pending.pop() {
            if !self.visited.insert(vertex) {
                continue;
            }
            pending.extend(self.neighbors(vertex).into_iter().flatten());
            match vertex {
                Vertex::Claim(name) => group.claims.insert(name.to_owned()),
                Vertex::Pod(name) => group.pods.insert(name.to_owned()),
                Vertex::Workload(WorkloadRef::StatefulSet(name)) => {
                    group.stateful_sets.insert(name.to_owned())
                }
                Vertex::Workload(WorkloadRef::Deployment(name)) => group.deployments.insert(name.to_owned()),
                Vertex::Label(value) => group.labels.insert(value.to_owned()),
                Vertex::Workload(WorkloadRef::Custom(_)) | Vertex::Owner(_) | Vertex::Link(_) => continue,
            };
        }
        group.resources = self.resources_of(&group);
        // A copy of a standalone PVC still freezes the pods that mount it, which belong to other groups.
        for claim in group.claims.iter().filter(|claim| self.is_standalone(claim)) {
            let pods = self.world.pods.mounting(self.namespace, claim).filter(|pod| !is_terminal(pod));
            group.pods.extend(pods.map(|pod| name(&pod.metadata).to_owned()));
        }
        Some(group)
    }

    /// Returns the custom resources of a group's PVCs and workloads, or else those of its pods. The controller of a pod
    /// is often only an intermediate object.
    fn resources_of(&self, group: &Group) -> BTreeSet<String> {
        let claims = group.claims.iter().filter(|claim| !self.is_standalone(claim));
        let claims = claims.filter_map(|claim| Some(&self.world.claims.get(self.namespace, claim)?.metadata));
        let workloads = group.workloads().filter_map(|one| Workload::find(self.world, self.namespace, one));
        let argument = |meta| self.kinds.resource_of(meta).map(ResourceRef::argument);
        let mut found: BTreeSet<_> =
            claims.chain(workloads.map(Workload::metadata)).filter_map(argument).collect();
        if found.is_empty() {
            let pods = group.pods.iter().filter_map(|pod| self.world.pods.get(self.namespace, pod));
            found.extend(pods.filter_map(|pod| argument(&pod.metadata)));
        }
        found
    }

    fn is_standalone(&self, claim: &str) -> bool {
        self.world.claims.get(self.namespace, claim).is_some_and(|claim| is_standalone(claim))
    }

    fn neighbors(&self, vertex: Vertex<'w>) -> Option<Vec<Vertex<'w>>> {
        let mut found = Vec::new();
        match vertex {
            Vertex::Claim(claim) if self.is_standalone(claim) => {}
            Vertex::Claim(claim) => {
                found.extend(self.links_of_claim(self.world.claims.get(self.namespace, claim)?));
                let workloads = Workload::of_claim(self.world, self.namespace, claim);
                found.extend(workloads.map(|workload| Vertex::Workload(workload.reference())));
                let pods = self.world.pods.mounting(self.namespace, claim).filter(|pod| !is_terminal(pod));
                found.extend(pods.map(|pod| Vertex::Pod(name(&pod.metadata))));
            }
            Vertex::Pod(pod) => {
                let pod = self.world.pods.get(self.namespace, pod)?;
                found.extend(self.links_of_pod(pod));
                let claims =
                    claim_names(pod).filter_map(|claim| self.world.claims.get(self.namespace, &claim));
                found.extend(claims.map(|claim| Vertex::Claim(name(&claim.metadata))));
                let workloads = owners(&pod.metadata).iter().filter_map(|owner| {
                    let reference = WorkloadRef::new(&owner.kind, &owner.name)?;
                    let workload = Workload::find(self.world, self.namespace, reference)?;
                    (uid(workload.metadata()) == owner.uid).then_some(Vertex::Workload(reference))
                });
                found.extend(workloads);
            }
            Vertex::Workload(workload) => {
                let workload = Workload::find(self.world, self.namespace, workload)?;
                found.extend(links_of_workload(workload));
                found.extend(workload.claims(self.world).map(|claim| Vertex::Claim(name(&claim.metadata))));
                // The pods of a Deployment are related only through PVCs and labels.
                let pods = self.world.pods.owned_by(workload.metadata()).filter(|pod| !is_terminal(pod));
                found.extend(pods.map(|pod| Vertex::Pod(name(&pod.metadata))));
            }
            Vertex::Label(_) | Vertex::Owner(_) | Vertex::Link(_) => {
                found.extend(self.members.get_or_init(|| self.find_members()).get(&vertex)?);
            }
        }
        found.retain(|neighbor| !matches!(neighbor, Vertex::Claim(claim) if self.is_standalone(claim)));
        found.retain(|neighbor| self.has_readers || !self.is_read_only(vertex, *neighbor));
        Some(found)
    }

    /// Returns whether an edge is a read-only mount.
    fn is_read_only(&self, one: Vertex<'w>, other: Vertex<'w>) -> bool {
        let ((Vertex::Claim(claim), user) | (user, Vertex::Claim(claim))) = (one, other) else {
            return false;
        };
        self.pod_spec(user).is_some_and(|spec| only_reads(spec, claim))
    }

    fn pod_spec(&self, vertex: Vertex<'w>) -> Option<&'w PodSpec> {
        match vertex {
            Vertex::Pod(pod) => self.world.pods.get(self.namespace, pod)?.spec.as_ref(),
            Vertex::Workload(workload) => Workload::find(self.world, self.namespace, workload)?.pod_spec(),
            _ => None,
        }
    }

    fn find_members(&self) -> BTreeMap<Vertex<'w>, Vec<Vertex<'w>>> {
        let mut members = BTreeMap::<_, Vec<_>>::new();
        let mut add = |link, member| members.entry(link).or_default().push(member);
        for claim in self.world.claims.in_namespace(self.namespace) {
            self.links_of_claim(claim).for_each(|link| add(link, Vertex::Claim(name(&claim.metadata))));
        }
        for workload in self.workloads() {
            links_of_workload(workload).for_each(|link| add(link, Vertex::Workload(workload.reference())));
        }
        for pod in self.pods() {
            self.links_of_pod(pod).for_each(|link| add(link, Vertex::Pod(name(&pod.metadata))));
        }
        members
    }

    fn workloads(&self) -> impl Iterator<Item = Workload<'w>> {
        Workload::in_namespace(self.world, self.namespace)
    }

    fn pods(&self) -> impl Iterator<Item = &'w Pod> {
        self.world.pods.in_namespace(self.namespace).map(|pod| &**pod).filter(|pod| !is_terminal(pod))
    }

    /// Returns the labels and the owner that join a pod with other objects.
    fn links_of_pod(&self, pod: &'w Pod) -> impl Iterator<Item = Vertex<'w>> {
        let has_claims = claim_names(pod).next().is_some();
        let owner = if has_claims { owner_of(&pod.metadata) } else { None };
        // The pod, its controller, and a Deployment or CronJob above that.
        let lineage =
            std::iter::successors(Some(&pod.metadata), |meta| controller(self.world, self.namespace, meta));
        lineage.take(3).filter_map(label_of).chain(owner)
    }

    fn links_of_claim(&self, claim: &'w PersistentVolumeClaim) -> impl Iterator<Item = Vertex<'w>> {
        let meta = &claim.metadata;
        let link = self.kinds.linked(|key| label(meta, key)).map(Vertex::Link);
        [label_of(meta), owner_of(meta), link].into_iter().flatten()
    }
}

/// The template counts even while the workload has no pods.
fn links_of_workload(workload: Workload<'_>) -> impl Iterator<Item = Vertex<'_>> {
    let template = workload.template().and_then(|template| template.metadata.as_ref());
    template.into_iter().chain([workload.metadata()]).filter_map(label_of)
}

fn owner_of(meta: &ObjectMeta) -> Option<Vertex<'_>> {
    custom_controller(meta).map(|owner| Vertex::Owner(&owner.uid))
}

fn label_of(meta: &ObjectMeta) -> Option<Vertex<'_>> {
    label(meta, CONSISTENCY_LABEL).filter(|value| !value.is_empty()).map(Vertex::Label)
}

/// Returns the metadata of an object's controller, if that is a workload other than a StatefulSet.
fn controller<'w>(world: &'w World, namespace: &str, meta: &ObjectMeta) -> Option<&'w ObjectMeta> {
    let owner = controller_of(meta)?;
    Some(match owner.kind.as_str() {
        "ReplicaSet" => &world.replica_sets.get(namespace, &owner.name)?.metadata,
        "Deployment" => &world.deployments.get(namespace, &owner.name)?.metadata,
        "DaemonSet" => &world.daemon_sets.get(namespace, &owner.name)?.metadata,
        "Job" => &world.jobs.get(namespace, &owner.name)?.metadata,
        "CronJob" => &world.cron_jobs.get(namespace, &owner.name)?.metadata,
        _ => return None,
    })
}
