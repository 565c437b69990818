//! The workloads and PVC names of a consistency group, which may have been deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use plan_core::World;
use plan_core::operator::{self, ResourceRef};
use plan_core::stateful_sets::ordinals::Ordinals;
use plan_core::stateful_sets::{claim_names, ordinal_of_claim};
use plan_core::workload::{Workload, WorkloadRef};

use crate::copies::list::CopyList;
use crate::group::{self, Group};
use crate::restore::{generated, parse_selection};

/// The number of replicas whose missing PVCs are looked for at first. Each costs a request to every node.
const MAX_EXPECTED_REPLICAS: usize = 64;

/// The members of a group.
#[derive(Clone, Debug, Default)]
pub struct Members {
    /// The namespace of all members.
    pub namespace: String,
    /// The argument of `stead restore` that selects the group, such as `sts/db`.
    pub argument: String,
    /// The arguments for all of its workloads.
    pub workloads: BTreeSet<String>,
    /// The arguments for its custom resources.
    resources: BTreeSet<String>,
    /// The PVCs that exist, or that its pods need.
    pub claims: BTreeSet<String>,
    /// Whether only a backup still has its objects.
    pub is_deleted: bool,
    /// Whether it is the continuous archive of another group, which a restore of the namespace must not roll back.
    pub is_archive: bool,
    /// For a deleted group, the ID of the last backup that has its objects, by the name of the repository.
    pub last_backups: BTreeMap<String, String>,
    pub(super) sets: Vec<Arc<StatefulSet>>,
}

impl Members {
    /// Returns the group of an existing workload, or one PVC by itself. The PVC need not exist.
    pub fn find(world: &World, namespace: &str, argument: &str) -> Option<Self> {
        let Some(workload) = WorkloadRef::parse(argument) else {
            let (_, claim) = parse_selection(argument)?;
            let claims = BTreeSet::from([claim.to_owned()]);
            return Some(Self::of(
                world,
                &Group { namespace: namespace.to_owned(), claims, ..Group::default() },
            ));
        };
        let group = group::of_workload(world, namespace, workload)?;
        Some(Self { argument: workload.argument(), ..Self::of(world, &group) })
    }

    /// Returns a group of which only the names are known.
    pub(crate) fn of_claims(namespace: &str, argument: String, claims: BTreeSet<String>) -> Self {
        Self { namespace: namespace.to_owned(), argument, claims, ..Self::default() }
    }

    /// Like [`Members::find`], with all groups of a custom resource. Returns `None` if that has been deleted.
    pub fn find_existing(world: &World, namespace: &str, argument: &str) -> Option<Vec<Self>> {
        let Some(WorkloadRef::Custom(resource)) = WorkloadRef::parse(argument) else {
            return Self::find(world, namespace, argument).map(|members| vec![members]);
        };
        let groups = group::of_resource(world, namespace, resource);
        let exists = !groups.is_empty() && operator::exists(world, namespace, resource);
        exists.then(|| groups.iter().map(|group| Self::of(world, group)).collect())
    }

    /// Returns all groups of a namespace that have or need PVCs.
    pub fn all(world: &World, namespace: &str) -> Vec<Self> {
        let groups = group::groups(world, namespace);
        let mut all: Vec<Self> = groups.iter().map(|group| Self::of(world, group)).collect();
        for workload in Workload::in_namespace(world, namespace) {
            let argument = workload.reference().argument();
            if all.iter().all(|members| !members.workloads.contains(&argument)) {
                all.extend(
                    Self::find(world, namespace, &argument).filter(|members| !members.claims.is_empty()),
                );
            }
        }
        all
    }

    /// Returns the groups of the objects in a backup, each as it is now unless it has been deleted.
    pub fn of_backup(world: &World, saved: &World, namespace: &str) -> Vec<Self> {
        let current = Self::all(world, namespace);
        let update = |members: Self| {
            let exists =
                |other: &&Self| members.overlaps(other) && members.workloads.is_subset(&other.workloads);
            let mut resources = members.resources.iter().filter_map(|resource| ResourceRef::parse(resource));
            // PVCs can outlive their custom resource, and still name it. Under a StatefulSet, they work without it.
            let has_owner = !members.workloads.is_empty()
                || resources.all(|resource| operator::exists(world, namespace, resource));
            match current.iter().find(exists) {
                Some(found) if has_owner => found.clone(),
                Some(found) => Self { is_deleted: true, ..found.clone() },
                None => Self { is_deleted: true, ..members },
            }
        };
        Self::all(saved, namespace).into_iter().map(update).collect()
    }

    fn of(world: &World, group: &Group) -> Self {
        let namespace = &group.namespace;
        let sets = group.stateful_sets.iter().filter_map(|set| world.stateful_sets.get(namespace, set));
        let sets: Vec<Arc<StatefulSet>> = sets.cloned().collect();
        let mut claims = group.claims.clone();
        for workload in group.workloads().filter_map(|workload| Workload::find(world, namespace, workload)) {
            let is_member = |claim: &&str| {
                world.claims.get(namespace, claim).is_none_or(|claim| !group::is_standalone(claim))
            };
            claims.extend(workload.shared_claims().filter(is_member).map(str::to_owned));
        }
        for set in &sets {
            let ordinals = Ordinals::for_set(set);
            let expected = ordinals.iter().take(MAX_EXPECTED_REPLICAS);
            claims.extend(expected.flat_map(|ordinal| claim_names(set, ordinal)));
        }
        let of_claim = || group.claims.first().map(|claim| format!("pvc/{claim}"));
        let argument = group.subjects().first().map(|workload| workload.argument()).or_else(of_claim);
        Self {
            namespace: namespace.clone(),
            argument: argument.unwrap_or_default(),
            workloads: group.workloads().map(WorkloadRef::argument).collect(),
            resources: group.resources.clone(),
            is_archive: generated::is_archive(world, group),
            claims,
            sets,
            ..Self::default()
        }
    }

    /// Returns whether two descriptions of a group, from different times, have a member in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        !self.workloads.is_disjoint(&other.workloads)
            || !self.claims.is_disjoint(&other.claims)
            || (self.workloads.is_empty()
                && other.workloads.is_empty()
                && !self.resources.is_disjoint(&other.resources))
    }

    /// Returns the PVCs whose copies must still be listed. The caller repeats that until none is left.
    ///
    /// A StatefulSet may have had more replicas than it has now, so its ordinals are tried until one has no copy.
    pub fn unlisted_claims(&self, lists: &BTreeMap<String, CopyList>) -> BTreeSet<String> {
        let mut claims = self.claims.clone();
        for set in &self.sets {
            let with_copies = lists.iter().filter(|(_, list)| !list.items.is_empty()).map(|(claim, _)| claim);
            let ordinals =
                self.claims.iter().chain(with_copies).filter_map(|claim| ordinal_of_claim(set, claim));
            let start = set.spec.as_ref().and_then(|spec| spec.ordinals.as_ref()?.start).unwrap_or(0);
            let next = ordinals.clone().max().map_or(i64::from(start), |last| last.saturating_add(1));
            claims.extend(claim_names(set, next));
            // A set that was scaled to 0 may have lost only its first PVCs.
            let previous = ordinals.map(|ordinal| ordinal - 1).filter(|ordinal| *ordinal >= i64::from(start));
            claims.extend(previous.flat_map(|ordinal| claim_names(set, ordinal)));
        }
        claims.retain(|claim| !lists.contains_key(claim));
        claims
    }

    /// Returns the name that a replica's PVC shares with those of the other replicas.
    pub(super) fn family_of<'c>(&self, claim: &'c str) -> Option<&'c str> {
        let is_replica = self.sets.iter().any(|set| ordinal_of_claim(set, claim).is_some());
        let (family, _) = claim.rsplit_once('-')?;
        is_replica.then_some(family)
    }

    /// Returns the name for messages, such as `statefulset/db`.
    pub fn name(&self) -> String {
        WorkloadRef::parse(&self.argument)
            .map_or_else(|| self.argument.clone(), |workload| workload.to_string())
    }
}
