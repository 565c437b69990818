//! The PVCs and pods that must stay on one node.

mod group;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use plan_core::World;
use plan_core::objects::{controller_of, is_terminating, name, uid};
use plan_core::operator::custom_controller;
use plan_core::pods::{claim_names, is_terminal};
use plan_core::references::missing_object;
use plan_core::scheduling::affinity::selects;
use plan_core::scheduling::move_target::check_move_target;
use plan_core::stateful_sets::ordinals::Ordinals;
use plan_core::stateful_sets::{self, ordinal_of_claim};
use plan_core::storage::disk_failure;
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::{disk, is_provisioned_by_stead};
use plan_core::workload::{Workload, sets_with_template_for};

use super::templates::Template;
use super::{MoveError, Obstacle};
use crate::failover::follows_group;
use crate::placement::home;
use crate::restore::is_ephemeral_claim;
use crate::standby;

/// A bound PVC and its PV.
pub(crate) type BoundVolume<'w> = (&'w PersistentVolumeClaim, &'w PersistentVolume);

/// Returns the PV of a PVC if stead provisioned it.
pub(super) fn local_volume<'w>(world: &'w World, ns: &str, claim: &str) -> Option<&'w PersistentVolume> {
    volume_of(world, world.claims.get(ns, claim)?).filter(|volume| is_provisioned_by_stead(volume))
}

/// A PVC, the pods and pod templates that mount it, their other local volumes, and so on.
#[derive(Clone, Default)]
pub struct Unit<'w> {
    /// The volumes that stead provisioned, by the name of their PVC. Ephemeral volumes are recreated instead of moved.
    pub volumes: BTreeMap<&'w str, (&'w PersistentVolumeClaim, &'w PersistentVolume)>,
    /// The pods that have not terminated, scheduled or not.
    pub pods: Vec<&'w Pod>,
    /// The StatefulSet and the ordinal, also if that replica has no pod.
    pub replica: Option<(&'w StatefulSet, i64)>,
    /// The pods' other volumes.
    unmanaged: Vec<BoundVolume<'w>>,
    templates: Vec<Template<'w>>,
    /// The units of a consistency group, if this one joins several.
    parts: Vec<Self>,
}

impl<'w> Unit<'w> {
    /// Returns the unit of a PVC.
    pub fn of(world: &'w World, namespace: &'w str, claim: &str) -> Self {
        let node = |claim: &str| Some(home(world, local_volume(world, namespace, claim)?));
        // A template whose volumes are already apart must not drag a volume off a third node.
        Self::collect(world, namespace, claim, |other| node(other).is_none() || node(other) == node(claim))
    }

    /// `follows` selects the PVCs that a template adds to the unit.
    fn collect(world: &'w World, namespace: &'w str, claim: &str, follows: impl Fn(&str) -> bool) -> Self {
        let mut templates = Template::all(world, namespace);
        let mut unit = Self::default();
        let mut seen = BTreeSet::new();
        let mut queue = vec![claim.to_owned()];
        while let Some(next) = queue.pop() {
            let claim = world.claims.get(namespace, &next).filter(|claim| !is_ephemeral_claim(claim));
            let Some(claim) = claim else { continue };
            if !seen.insert(next.clone()) {
                continue;
            }
            let Some(volume) = volume_of(world, claim) else { continue };
            if !is_provisioned_by_stead(volume) {
                unit.unmanaged.push((claim, volume));
                continue;
            }
            unit.volumes.insert(name(&claim.metadata), (claim, volume));
            let mut sets = sets_with_template_for(world, namespace, &next).into_iter();
            if let Some((set, ordinal)) = sets.find_map(|set| Some((set, ordinal_of_claim(set, &next)?))) {
                unit.replica.get_or_insert((set, ordinal));
                queue.extend(stateful_sets::claim_names(set, ordinal));
            }
            for template in templates.extract_if(.., |template| template.claims.contains(&&*next)) {
                queue
                    .extend(template.claims.iter().copied().filter(|other| follows(other)).map(String::from));
                unit.templates.push(template);
            }
            for pod in world.pods.mounting(namespace, &next) {
                let is_new = || !unit.pods.iter().any(|known| std::ptr::eq(*known, pod));
                if !is_terminal(pod) && is_new() {
                    unit.pods.push(pod);
                    queue.extend(claim_names(pod).map(String::from));
                }
            }
        }
        unit
    }

    /// Returns the volumes and pods that fail over together with a PVC: those of [`Unit::for_pod_failover`], and the
    /// members of its consistency group that have complete copies on the same node.
    pub fn for_failover(world: &'w World, namespace: &'w str, claim: &str) -> Self {
        let unit = Self::for_pod_failover(world, namespace, claim);
        let route = |unit: &Self| unit.standby_route(world).filter(|_| follows_group(world, namespace, unit));
        let Some((source, target)) = route(&unit) else { return unit };
        unit.with_group(world, source, |other| {
            Some(Self::for_pod_failover(world, namespace, other))
                .filter(|part| route(part) == Some((source, target)))
        })
    }

    /// Returns the node of all volumes and that of their standby copies, if each has a complete one.
    fn standby_route(&self, world: &'w World) -> Option<(&'w str, &'w str)> {
        let mut routes = self.volumes.values().map(|(_, volume)| {
            standby::of_volume(world, volume)?.sync_time()?;
            Some((home(world, volume), standby::node_of(world, volume)?))
        });
        let first = routes.next()??;
        routes.all(|route| route == Some(first)).then_some(first)
    }

    /// Like [`Unit::of`], but without the unprotected volumes that the PVC's workloads do not need, and without their
    /// pods. A Job that dumps a database to another volume must not block its failover.
    pub fn for_pod_failover(world: &'w World, namespace: &'w str, claim: &str) -> Self {
        let route = |claim: &str| {
            let copy =
                world.standby_copies.get(namespace, claim).filter(|copy| copy.sync_time().is_some())?;
            Some((home(world, local_volume(world, namespace, claim)?), &copy.spec.node_name))
        };
        // Each StatefulSet decides on the promotion of its own volumes.
        let mut unit = Self::collect(world, namespace, claim, |other| {
            route(other).is_some_and(|other| Some(other) == route(claim))
                && sets_with_template_for(world, namespace, other).is_empty()
        });
        let replica = unit.replica;
        let workloads: Vec<Workload<'w>> = match replica {
            Some((set, _)) => vec![Workload::StatefulSet(set)],
            None => Workload::of_claim(world, namespace, claim).collect(),
        };
        if workloads.is_empty() {
            return unit;
        }
        let is_needed = |other: &str| {
            other == claim
                || replica.is_some_and(|(set, ordinal)| ordinal_of_claim(set, other) == Some(ordinal))
                || workloads.iter().any(|workload| workload.shared_claims().any(|shared| shared == other))
                || world.standby_copies.get(namespace, other).is_some()
        };
        unit.volumes.retain(|other, _| is_needed(other));
        unit.unmanaged.retain(|(other, _)| is_needed(name(&other.metadata)));
        unit.pods.retain(|pod| claim_names(pod).all(|other| is_needed(&other)));
        unit
    }

    /// Returns the custom resource that controls the PVCs or the pods, unless a StatefulSet creates the pods.
    pub(super) fn custom_owner(&self) -> Option<&'w OwnerReference> {
        if self.replica.is_some() {
            return None;
        }
        let claims = self.volumes.values().map(|(claim, _)| &claim.metadata);
        let mut members = claims.chain(self.pods.iter().map(|pod| &pod.metadata));
        members.find_map(custom_controller)
    }

    /// Returns the uids of the controllers of the pods, also while a pod is being replaced.
    pub(super) fn workloads(&self) -> BTreeSet<&'w str> {
        let owners = self.pods.iter().filter_map(|pod| Some(&*controller_of(&pod.metadata)?.uid));
        let owners = owners.chain(self.custom_owner().map(|owner| &*owner.uid));
        owners.chain(self.replica.map(|(set, _)| uid(&set.metadata))).collect()
    }

    /// Returns the number of pods on a node that belong to the same workloads.
    pub(crate) fn replicas_on(&self, world: &World, node: &str) -> usize {
        let workloads = self.workloads();
        let owners = plan_core::nodes::pods_on(world, node).filter_map(|pod| controller_of(&pod.metadata));
        owners.filter(|owner| workloads.contains(&*owner.uid)).count()
    }

    /// Like [`Unit::check_node`], but also for the workloads that have no pod at the moment.
    pub(super) fn check_workloads(&self, world: &World, node: &Node) -> Result<(), Obstacle> {
        self.check_node(world, node)?;
        self.templates.iter().try_for_each(|template| template.check_node(world, node))
    }

    /// Checks that the pods could be scheduled to the node if the volumes were there.
    pub(crate) fn check_node(&self, world: &World, node: &Node) -> Result<(), Obstacle> {
        for (claim, volume) in &self.unmanaged {
            let required =
                volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
            if required.is_some_and(|required| !selects(required, node)) {
                return Err(Obstacle::Pinned(name(&claim.metadata).to_owned()));
            }
        }
        // The remaining volume of a replica that was scaled down needs no room beside the rest of its group.
        let parts = self.parts().iter().filter(|part| self.parts.is_empty() || !part.is_scaled_down());
        let future: Vec<Pod> = parts.filter_map(Self::future_pod).collect();
        let existing = self.pods.iter().copied().filter(|pod| !is_terminating(&pod.metadata));
        let pods: Vec<&Pod> = existing.chain(&future).collect();
        check_move_target(world, &pods, &self.pods, node).map_err(Obstacle::Pods)
    }

    fn is_scaled_down(&self) -> bool {
        self.replica.is_some_and(|(set, ordinal)| !Ordinals::for_set(set).contains(ordinal))
    }

    /// Returns the next pod, if there is none at the moment.
    fn future_pod(&self) -> Option<Pod> {
        if self.pods.iter().any(|pod| !is_terminating(&pod.metadata)) {
            return None;
        }
        let mut future = Pod::default();
        if let Some((set, spec)) = self.replica.and_then(|(set, _)| Some((set, set.spec.as_ref()?))) {
            future.metadata = spec.template.metadata.clone().unwrap_or_default();
            future.metadata.namespace.clone_from(&set.metadata.namespace);
            future.spec.clone_from(&spec.template.spec);
        } else if let Some(template) = self.templates.first() {
            future.spec.get_or_insert_default().tolerations.clone_from(&template.spec.tolerations);
        }
        Some(future)
    }

    /// Returns the volumes that are on `node`.
    pub(crate) fn volumes_on(&self, world: &World, node: &str) -> impl Iterator<Item = &'w PersistentVolume> {
        self.volumes.values().map(|(_, volume)| *volume).filter(move |volume| home(world, volume) == node)
    }

    /// Returns a PVC whose volume is not on `node`, and has no standby copy there.
    pub(crate) fn claim_without_copy_on(&self, world: &World, node: &str) -> Option<&'w str> {
        let is_there = |volume| home(world, volume) == node || standby::node_of(world, volume) == Some(node);
        self.volumes.iter().find(|(_, (_, volume))| !is_there(volume)).map(|(claim, _)| *claim)
    }

    /// Checks that the pods could start on the node of their standby copies.
    pub(crate) fn check_promotion(&self, world: &World, node: &Node) -> Result<(), Obstacle> {
        if !plan_core::nodes::is_ready(node) {
            return Err(Obstacle::NotReady);
        }
        let mut volumes = self.volumes.values();
        if let Some(problem) = volumes
            .find_map(|(_, volume)| Some(disk_failure::of_disk(node, disk(volume))?.describe(disk(volume))))
        {
            return Err(Obstacle::DiskFailed(problem));
        }
        self.check_node(world, node)
            .map_err(|obstacle| Obstacle::of_disk_pressure(node).unwrap_or(obstacle))?;
        self.parts().iter().try_for_each(|part| part.check_references(world))
    }

    /// Checks that the Secrets and ConfigMaps of the next pods exist. A running pod does not notice their deletion.
    pub(super) fn check_references(&self, world: &World) -> Result<(), Obstacle> {
        let specs: Vec<_> = match self.replica {
            Some((set, _)) => set.spec.iter().map(|spec| (&set.metadata, &spec.template.spec)).collect(),
            None => self.pods.iter().map(|pod| (&pod.metadata, &pod.spec)).collect(),
        };
        let missing = specs.into_iter().find_map(|(meta, spec)| {
            missing_object(world, plan_core::objects::namespace(meta), spec.as_ref()?)
        });
        missing.map_or(Ok(()), |object| Err(Obstacle::MissingObject(object)))
    }

    /// Checks that the pods will be recreated after an eviction, and will then wait for the scheduler.
    pub(super) fn check_recreated(&self, world: &World) -> Result<(), MoveError> {
        for pod in self.pods.iter().filter(|pod| !is_terminating(&pod.metadata)) {
            let namespace = plan_core::objects::namespace(&pod.metadata);
            let pod_name = name(&pod.metadata);
            let Some(owner) = controller_of(&pod.metadata) else {
                if plan_core::pods::node_name(pod).is_none() {
                    continue;
                }
                return Err(MoveError::NoController(pod_name.to_owned()));
            };
            let template = || match &*owner.kind {
                "StatefulSet" => {
                    Some(&world.stateful_sets.get(namespace, &owner.name)?.spec.as_ref()?.template)
                }
                "ReplicaSet" => {
                    world.replica_sets.get(namespace, &owner.name)?.spec.as_ref()?.template.as_ref()
                }
                _ => None,
            };
            if let Some(node) = template().and_then(|template| template.spec.as_ref()?.node_name.as_ref()) {
                return Err(MoveError::FixedNode { pod: pod_name.to_owned(), node: node.clone() });
            }
        }
        Ok(())
    }
}
