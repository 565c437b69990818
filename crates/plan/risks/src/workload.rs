//! The workloads, and the members that each needs to be in service.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::annotations::{PARTITIONS, PROMOTE, REPLICATION, WHEN_NODE_LOST};
use apimachinery::partitions::Partitions;
use apimachinery::replication::{Failover, Replication, Writes};
use explain::stock::Unreplicated;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::inventory::{self, UnprotectedPath};
use plan_core::objects::{annotation, controller_of, is_terminating, name, namespace};
use plan_core::operator::{Kinds, ResourceRef, custom_controller};
use plan_core::pods::{claim_names, is_ready, is_terminal, node_name};
use plan_core::stateful_sets::identity::pod_name;
use plan_core::stateful_sets::ordinals::Ordinals;
use plan_core::storage::matching::volume_of;
use plan_core::workload::WorkloadRef;
use plan_core::{World, stateful_sets};
use storage_plan::restore::is_ephemeral_claim;

use crate::loss::is_up;
use crate::report::Subject;

/// The number of replicas that are examined, because `spec.replicas` may far exceed the pods that exist.
const MAX_MEMBERS: usize = 5000;

/// A replica with its own volumes. The pods of a Deployment share theirs, and form one member.
pub(crate) struct Member<'w> {
    /// The name of the pod; `None` in a Deployment.
    pod: Option<String>,
    pub(crate) volumes: Vec<(&'w PersistentVolumeClaim, &'w PersistentVolume)>,
    /// The paths outside PVCs, each after the node that has the data.
    pub(crate) unprotected: BTreeSet<(&'w str, UnprotectedPath)>,
    /// The node on which the member is Ready before the loss.
    pub(crate) node: Option<&'w str>,
}

pub(crate) struct Workload<'w> {
    pub(crate) subject: Subject,
    pub(crate) metadata: ObjectMeta,
    pub(crate) members: Vec<Member<'w>>,
    /// Whether its standby copies are promoted automatically.
    pub(crate) promotes: bool,
    /// Whether it has requested that itself, and so is expected to have copies.
    pub(crate) requests_promotion: bool,
    /// Whether an operator replaces its pods, which no planner predicts.
    pub(crate) has_operator: bool,
    replication: Option<Replication>,
    /// How the members divide the data, unless each has all of it.
    pub(crate) partitions: Option<Partitions>,
}

impl<'w> Workload<'w> {
    /// Returns the workloads that have data.
    pub(crate) fn all(world: &'w World) -> Vec<Self> {
        let mut all = Self::with_pods(world, |pod| {
            claim_names(pod).next().is_some() || !inventory::of_pod(pod).is_empty()
        });
        all.retain(Self::has_data);
        all
    }

    /// Returns the StatefulSets and Deployments that have pods, but no data.
    pub(crate) fn stateless(world: &'w World) -> Vec<Self> {
        let mut all = Self::with_pods(world, |pod| {
            controller_of(&pod.metadata).is_some_and(|owner| owner.kind == "ReplicaSet")
        });
        all.retain(|workload| {
            ["StatefulSet", "Deployment"].contains(&workload.subject.kind.as_str())
                && !workload.has_data()
                && workload.ready().contains(&true)
        });
        all
    }

    pub(crate) fn has_data(&self) -> bool {
        self.members.iter().any(|member| !member.volumes.is_empty() || !member.unprotected.is_empty())
    }

    /// Returns all StatefulSets, and the other owners of the selected pods.
    fn with_pods(world: &'w World, is_selected: impl Fn(&Pod) -> bool) -> Vec<Self> {
        let mut others = BTreeMap::new();
        for pod in world.pods.iter().filter(|pod| !is_terminal(pod) && is_selected(pod)) {
            let Some(subject) = owner(world, pod) else { continue };
            let custom = resource_of(world, pod);
            let workload = others.entry(subject.clone()).or_insert_with(|| {
                let group = custom.map(|resource| format!(".{}", resource.group)).unwrap_or_default();
                let object =
                    world.find(&format!("{}{group}", subject.kind), &subject.namespace, &subject.name);
                let metadata = object.map(|object| object.metadata().clone()).unwrap_or_default();
                Self { has_operator: custom.is_some(), ..Self::new(world, subject, metadata) }
            });
            let has_identity = custom.is_some() || controller_of(&pod.metadata).is_none();
            if has_identity || workload.members.is_empty() {
                let pod_name = has_identity.then(|| name(&pod.metadata).to_owned());
                workload.add(world, pod_name, claim_names(pod).map(String::from));
            }
        }
        let sets = world.stateful_sets.iter().map(|set| Self::of_set(world, set));
        sets.chain(others.into_values()).filter(|workload| !is_terminating(&workload.metadata)).collect()
    }

    pub(crate) fn of_set(world: &'w World, set: &StatefulSet) -> Self {
        let meta = &set.metadata;
        let subject = Subject::new("StatefulSet", namespace(meta), name(meta));
        let mut workload = Self::new(world, subject, meta.clone());
        let template =
            Pod { spec: set.spec.as_ref().and_then(|spec| spec.template.spec.clone()), ..Pod::default() };
        for ordinal in Ordinals::for_set(set).iter().take(MAX_MEMBERS) {
            let claims =
                stateful_sets::claim_names(set, ordinal).chain(claim_names(&template).map(String::from));
            workload.add(world, Some(pod_name(set, ordinal)), claims);
        }
        workload
    }

    fn new(world: &World, subject: Subject, metadata: ObjectMeta) -> Self {
        let object = find(world, &subject);
        let declared = annotation(&metadata, REPLICATION).and_then(Replication::parse);
        let replication = declared.or_else(|| Unreplicated::find(world, object?).map(|_| Replication::None));
        Self {
            promotes: object.is_some_and(|object| storage_plan::failover::promotes(world, object)),
            requests_promotion: object.is_some() && annotation(&metadata, WHEN_NODE_LOST) == Some(PROMOTE),
            partitions: annotation(&metadata, PARTITIONS).and_then(Partitions::parse),
            subject,
            metadata,
            members: Vec::new(),
            has_operator: false,
            replication,
        }
    }

    fn add(&mut self, world: &'w World, pod: Option<String>, claims: impl Iterator<Item = String>) {
        let volumes = claims.filter_map(|claim| {
            let claim = world
                .claims
                .get(&self.subject.namespace, &claim)
                .filter(|claim| !is_ephemeral_claim(claim))?;
            Some((&**claim, volume_of(world, claim)?))
        });
        let mut member = Member { pod, volumes: volumes.collect(), unprotected: BTreeSet::new(), node: None };
        for pod in self.pods(world, &member) {
            let paths = inventory::of_pod(pod).into_iter().filter(UnprotectedPath::is_on_node);
            member.unprotected.extend(paths.filter_map(|path| Some((node_name(pod)?, path))));
        }
        member.node = self.pods(world, &member).into_iter().find_map(|pod| serving_node(world, pod));
        self.members.push(member);
    }

    /// Returns the StatefulSet or Deployment.
    pub(crate) fn object<'a>(&self, world: &'a World) -> Option<plan_core::workload::Workload<'a>> {
        find(world, &self.subject)
    }

    /// Returns the pods of a member in any world.
    pub(crate) fn pods<'a>(&self, world: &'a World, member: &Member<'_>) -> Vec<&'a Pod> {
        let ns = &self.subject.namespace;
        let get = |name: &str| world.pods.get(ns, name).map(|pod| &**pod);
        if let Some(pod) = &member.pod {
            return Vec::from_iter(get(pod));
        }
        let owned =
            world.pods.in_namespace(ns).filter(|pod| owner(world, pod).as_ref() == Some(&self.subject));
        owned.filter_map(|pod| get(name(&pod.metadata))).collect()
    }

    pub(crate) fn volumes(&self) -> impl Iterator<Item = (&'w PersistentVolumeClaim, &'w PersistentVolume)> {
        self.members.iter().flat_map(|member| member.volumes.iter().copied())
    }

    /// Returns the guarantees of an application that has its data on several members.
    pub(crate) fn replicates(&self) -> Option<(Writes, Failover)> {
        match self.replication? {
            Replication::Full(writes, failover) if self.members.len() > 1 => Some((writes, failover)),
            _ => None,
        }
    }

    /// Returns whether the members may or may not have each other's data.
    pub(crate) fn is_undeclared(&self) -> bool {
        self.replication.is_none() && self.members.len() > 1
    }

    /// Returns whether each member is Ready before the loss.
    pub(crate) fn ready(&self) -> Vec<bool> {
        self.members.iter().map(|member| member.node.is_some()).collect()
    }

    pub(crate) fn is_degraded(&self) -> bool {
        self.ready().contains(&false)
    }

    /// Returns the smallest number of Ready members that have an acknowledged write.
    pub(crate) fn copies(&self, writes: Writes) -> usize {
        let declared = match writes {
            Writes::One => 1,
            Writes::Two => 2,
            Writes::Majority => self.members.len() / 2 + 1,
            Writes::All => usize::MAX,
        };
        declared.min(self.members.iter().filter(|member| member.node.is_some()).count())
    }

    /// Returns the members of which a majority must run.
    pub(crate) fn voters(&self) -> &[Member<'w>] {
        let count = self.partitions.and_then(|partitions| self.members.get(..partitions.voters));
        count.unwrap_or(&self.members)
    }

    /// Returns the largest number of copies of one write that these members can have.
    pub(crate) fn copies_on(&self, members: &[&Member<'_>]) -> usize {
        let Some(partitions) = self.partitions else { return members.len() };
        let all_nodes = BTreeSet::from_iter(self.members.iter().filter_map(|member| member.node));
        let nodes = BTreeSet::from_iter(members.iter().filter_map(|member| member.node));
        let unready = members.iter().filter(|member| member.node.is_none()).count();
        // A node has several copies of a partition only if there are too few nodes.
        let surplus = partitions.copies.saturating_sub(all_nodes.len());
        let is_voter = |member: &&&Member<'_>| self.voters().iter().any(|voter| voter.pod == member.pod);
        let voters = members.iter().filter(is_voter).count();
        members.len().min(nodes.len() + unready + surplus).max(voters)
    }

    /// Returns whether these members can have all copies of a partition.
    pub(crate) fn has_whole_partition_on(&self, members: &[&Member<'_>]) -> bool {
        self.partitions.is_some_and(|partitions| self.copies_on(members) >= partitions.copies)
    }

    /// Returns whether the application accepts writes with the members that are `up`.
    pub(crate) fn is_in_service(&self, up: &[bool], has_api: bool) -> bool {
        if !has_api && matches!(self.replication, Some(Replication::Full(_, Failover::Api))) {
            return false;
        }
        let Some((writes, failover)) = self.replicates() else { return !up.contains(&false) };
        let running = up.iter().filter(|is_up| **is_up).count();
        let voters = self.voters().len();
        let votes = up.iter().take(voters).filter(|is_up| **is_up).count();
        if (writes == Writes::Majority || failover == Failover::Majority) && votes * 2 <= voters {
            return false;
        }
        let down = self.members.iter().zip(up).filter(|(_, is_up)| !**is_up);
        let mut down = Vec::from_iter(down.map(|(member, _)| member));
        // Other members do not stand in for those that have a partition.
        if self
            .partitions
            .is_some_and(|partitions| self.copies_on(&down) + self.copies(writes) > partitions.copies)
        {
            return false;
        }
        down.retain(|member| member.node.is_some());
        let failed = self.copies_on(&down);
        // A synchronous application elects no member that may lack writes, and Services follow only through the API.
        let can_fail_over = has_api && (writes == Writes::One || failed < self.copies(writes));
        if failover == Failover::Manual { up[0] } else { running > 0 && (failed == 0 || can_fail_over) }
    }
}

fn find<'w>(world: &'w World, subject: &Subject) -> Option<plan_core::workload::Workload<'w>> {
    plan_core::workload::Workload::find(
        world,
        &subject.namespace,
        WorkloadRef::new(&subject.kind, &subject.name)?,
    )
}

/// Returns the node of a pod that serves clients.
pub(crate) fn serving_node<'p>(world: &World, pod: &'p Pod) -> Option<&'p str> {
    node_name(pod).filter(|node| is_ready(pod) && !is_terminating(&pod.metadata) && is_up(world, node))
}

/// Returns the custom resource of a pod that an operator controls directly.
fn resource_of<'w>(world: &'w World, pod: &'w Pod) -> Option<ResourceRef<'w>> {
    custom_controller(&pod.metadata)?;
    Kinds::of(world).resource_of(&pod.metadata)
}

/// Returns the workload of a pod that belongs to a Deployment, a ReplicaSet, a custom resource or nothing.
fn owner(world: &World, pod: &Pod) -> Option<Subject> {
    let ns = namespace(&pod.metadata);
    let owner = match controller_of(&pod.metadata) {
        None => return Some(Subject::new("Pod", ns, name(&pod.metadata))),
        Some(owner) if owner.kind == "ReplicaSet" => {
            controller_of(&world.replica_sets.get(ns, &owner.name)?.metadata).unwrap_or(owner)
        }
        Some(_) => {
            return resource_of(world, pod).map(|resource| Subject::new(resource.kind, ns, resource.name));
        }
    };
    Some(Subject::new(&owner.kind, ns, &owner.name))
}
