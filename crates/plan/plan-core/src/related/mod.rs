//! Finds the workloads of a namespace that belong to one application, with the evidence.
//!
//! Only a consistency group is declared. All other evidence is a guess, and a database may serve two applications.
//!
//! **Invariant: a guess adds snapshots, copies and messages, but replaces no data unless the user includes it.**
//!
//! **Invariant: evidence consists of the names of objects, and never of a ConfigMap's or a Secret's contents.**

pub mod hosts;
pub mod suggestion;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::annotations::{ARCHIVE, CONNECT};
use apimachinery::replication::Archive;
use k8s_openapi::api::core::v1::{PodSpec, Service};

use crate::configuration::{self, SECRET};
use crate::group::{self, Group};
use crate::objects::{annotation, label, name};
use crate::operator::{Kinds, ResourceRef};
use crate::pod_owners::PodOwner;
use crate::workload::{Workload, WorkloadRef};
use crate::world::World;

/// The kinds from which the evidence is read.
pub const KINDS: [&str; 11] = [
    "ConfigMap",
    "CronJob",
    "DaemonSet",
    "Deployment",
    "Job",
    "PersistentVolumeClaim",
    "Pod",
    "ReplicaSet",
    "Secret",
    "Service",
    "StatefulSet",
];
/// The annotation with which Helm marks the objects of a release.
const HELM_RELEASE: &str = "meta.helm.sh/release-name";
/// The label that names one installation of an application.
const INSTANCE: &str = "app.kubernetes.io/instance";

/// The way in which a pod's configuration refers to a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Link {
    /// It has the name of this Service, which selects the workload's pods.
    Service(String),
    /// It includes this Secret of a generated database.
    Secret(String),
}

/// The reason why another workload is related, from the strongest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// Both mount this PVC, and so are in one consistency group.
    Claim(String),
    /// Both are in one consistency group for another reason.
    Group,
    /// The subject uses the other workload.
    Uses(Link),
    /// The other workload uses the subject.
    UsedBy(Link),
    /// Both belong to this Helm release.
    Release(String),
    /// Both have this value of `app.kubernetes.io/instance`.
    Instance(String),
}

/// A workload that is related to a subject.
#[derive(Clone, Debug)]
pub struct Related<'w> {
    /// The other workload.
    pub workload: Workload<'w>,
    /// The strongest evidence.
    pub evidence: Evidence,
}

impl Link {
    /// Describes the link from `user` as a clause.
    pub fn describe(&self, user: &dyn std::fmt::Display) -> String {
        match self {
            Self::Service(service) => format!("the configuration of {user} names service/{service}"),
            Self::Secret(secret) => format!("{user} uses secret/{secret}"),
        }
    }
}

impl Related<'_> {
    /// Returns whether the workload is in the subject's consistency group.
    pub fn is_in_group(&self) -> bool {
        matches!(self.evidence, Evidence::Claim(_) | Evidence::Group)
    }

    /// Describes the evidence as a clause.
    pub fn describe(&self, subject: WorkloadRef<'_>) -> String {
        match &self.evidence {
            Evidence::Claim(claim) => format!("it shares pvc/{claim} with {subject}"),
            Evidence::Group => format!("it is in the consistency group of {subject}"),
            Evidence::Uses(link) => link.describe(&subject),
            Evidence::UsedBy(link) => link.describe(&self.workload.reference()),
            Evidence::Release(release) => format!("it is in Helm release {release} with {subject}"),
            Evidence::Instance(value) => format!("it shares the label {INSTANCE}={value} with {subject}"),
        }
    }
}

/// Returns the workloads that are related to `subject`, those with the strongest evidence first.
pub fn of<'w>(world: &'w World, subject: Workload<'w>) -> Vec<Related<'w>> {
    let group = group_of(world, subject);
    let used = subject.pod_spec().map(|spec| used_by(world, subject.namespace(), spec)).unwrap_or_default();
    let evidence = |other: Workload<'w>| {
        if group.contains(other.reference()) {
            let shared = group.claims.iter().find(|claim| subject.has_claim(claim) && other.has_claim(claim));
            return Some((0, shared.cloned().map_or(Evidence::Group, Evidence::Claim)));
        }
        if let Some(link) = used.get(&other.reference()) {
            return Some((1, Evidence::Uses(link.clone())));
        }
        let reverse = other.pod_spec().and_then(|spec| link_to(world, spec, subject));
        reverse.map(Evidence::UsedBy).or_else(|| same_release(subject, other)).map(|found| (2, found))
    };
    let mut related = Vec::new();
    for other in Workload::in_namespace(world, subject.namespace()) {
        if other.reference() != subject.reference()
            && let Some((rank, evidence)) = evidence(other)
        {
            related.push((rank, Related { workload: other, evidence }));
        }
    }
    related.sort_by_key(|(rank, _)| *rank);
    related.into_iter().map(|(_, related)| related).collect()
}

/// Returns one workload of each other group whose data `subject` may write: it uses that group, or is released with it.
///
/// The archive of a database is left out, because it must keep the commits that an undo discards.
pub fn databases<'w>(world: &'w World, subject: Workload<'w>) -> Vec<Related<'w>> {
    let ns = subject.namespace();
    let used = subject.pod_spec().map(|spec| used_by(world, ns, spec)).unwrap_or_default();
    // This avoids the search for users, which would read the configuration of the whole namespace.
    let mut candidates = Vec::new();
    for other in Workload::in_namespace(world, ns).filter(|other| other.reference() != subject.reference()) {
        let link = used.get(&other.reference()).cloned();
        let evidence = link.map(Evidence::Uses).or_else(|| same_release(subject, other));
        candidates.extend(evidence.map(|evidence| Related { workload: other, evidence }));
    }
    candidates
        .retain(|other| other.workload.claims(world).next().is_some() && !is_archive(world, other.workload));
    if candidates.is_empty() {
        return candidates;
    }
    candidates.sort_by_key(|other| !matches!(other.evidence, Evidence::Uses(_)));
    let mut groups = vec![group_of(world, subject)];
    candidates.retain(|other| {
        if groups.iter().any(|group| group.contains(other.workload.reference())) {
            return false;
        }
        let group = group_of(world, other.workload);
        let has_data = group.has_data(world);
        groups.push(group);
        has_data
    });
    candidates
}

/// Returns the objects outside a group whose configuration refers to one of its workloads.
pub fn users<'w>(world: &'w World, namespace: &'w str, group: &Group) -> Vec<(PodOwner<'w>, Link)> {
    let members = Vec::from_iter(group.owners(world, namespace).iter().map(ToString::to_string));
    let mut users = Vec::new();
    for owner in PodOwner::in_namespace(world, namespace) {
        if members.contains(&owner.to_string()) {
            continue;
        }
        let Some(spec) = owner.pod_spec() else { continue };
        let mut used = used_by(world, namespace, spec).into_iter();
        users.extend(used.find(|(workload, _)| group.contains(*workload)).map(|(_, link)| (owner, link)));
    }
    users
}

/// Returns a custom resource whose Service a workload's configuration names.
pub fn used_resource<'w>(world: &'w World, workload: Workload<'w>) -> Option<ResourceRef<'w>> {
    let kinds = Kinds::of(world);
    let mut services = world.services.in_namespace(workload.namespace());
    // Most namespaces have no operator, and need no search.
    services.find(|service| kinds.resource_of(&service.metadata).is_some())?;
    let named = named_services(world, workload.namespace(), workload.pod_spec()?);
    let mut resources = named.into_iter().filter_map(|service| kinds.resource_of(&service.metadata));
    resources.find(|resource| kinds.resource_of(workload.metadata()) != Some(*resource))
}

/// Returns whether a StatefulSet keeps the continuous archive of another.
pub fn is_archive(world: &World, workload: Workload<'_>) -> bool {
    let WorkloadRef::StatefulSet(keeper) = workload.reference() else { return false };
    let sets = world.stateful_sets.in_namespace(workload.namespace());
    let others = sets.filter(|set| name(&set.metadata) != keeper);
    let mut archives = others.filter_map(|set| Archive::parse(annotation(&set.metadata, ARCHIVE)?));
    archives.any(|archive| archive.stateful_set == Some(keeper))
}

/// Returns the workloads that the configuration of a pod refers to.
pub fn used_by<'w>(world: &'w World, namespace: &'w str, spec: &PodSpec) -> BTreeMap<WorkloadRef<'w>, Link> {
    let mut used = BTreeMap::new();
    for service in named_services(world, namespace, spec) {
        for workload in Workload::in_namespace(world, namespace).filter(|one| selects(service, *one)) {
            let link = Link::Service(name(&service.metadata).to_owned());
            used.entry(workload.reference()).or_insert(link);
        }
    }
    for ((resource, secret), _) in configuration::all_references(spec) {
        if resource == SECRET
            && let Some(database) = generated_database(world, namespace, secret)
        {
            used.entry(database).or_insert_with(|| Link::Secret(secret.to_owned()));
        }
    }
    used
}

fn link_to(world: &World, spec: &PodSpec, target: Workload<'_>) -> Option<Link> {
    let used = used_by(world, target.namespace(), spec);
    used.into_iter().find(|(workload, _)| *workload == target.reference()).map(|(_, link)| link)
}

fn group_of(world: &World, workload: Workload<'_>) -> Group {
    group::of_workload(world, workload.namespace(), workload.reference()).unwrap_or_default()
}

fn same_release(one: Workload<'_>, other: Workload<'_>) -> Option<Evidence> {
    if let Some(release) = annotation(one.metadata(), HELM_RELEASE)
        && annotation(other.metadata(), HELM_RELEASE) == Some(release)
    {
        return Some(Evidence::Release(release.to_owned()));
    }
    let instance = PodOwner::of_workload(one)?.label_values(INSTANCE).next()?;
    let is_shared = PodOwner::of_workload(other)?.label_values(INSTANCE).any(|value| value == instance);
    is_shared.then(|| Evidence::Instance(instance.to_owned()))
}

/// Returns the Services whose names are in the commands, the variables or the files of a pod.
fn named_services<'w>(world: &'w World, namespace: &str, spec: &PodSpec) -> Vec<&'w Service> {
    let mut settings = Vec::new();
    for container in spec.init_containers.iter().flatten().chain(&spec.containers) {
        let words = container.command.iter().chain(&container.args).flatten();
        settings.push(Vec::from_iter(words.map(String::as_str)).join(" "));
        for variable in container.env.iter().flatten() {
            settings.extend(variable.value.as_ref().map(|value| format!("{}={value}", variable.name)));
        }
    }
    for (object, used_key) in configuration::all_references(spec) {
        for (key, value) in configuration::entries(world, namespace, object).unwrap_or_default() {
            if used_key.is_none_or(|used| used == key)
                && let Ok(text) = str::from_utf8(value)
            {
                settings.push(format!("{key}={text}"));
            }
        }
    }
    let names: BTreeSet<&str> =
        settings.iter().flat_map(|text| hosts::service_names(text, namespace)).collect();
    names
        .into_iter()
        .filter_map(|service| world.services.get(namespace, service))
        .map(|found| &**found)
        .collect()
}

/// Returns whether a Service selects some pods of a workload. They may get a part of its labels later, such as a role.
fn selects(service: &Service, workload: Workload<'_>) -> bool {
    let own_selector = match workload {
        Workload::StatefulSet(set) => set.spec.as_ref().map(|spec| &spec.selector),
        Workload::Deployment(deployment) => deployment.spec.as_ref().map(|spec| &spec.selector),
    };
    let Some(selector) = service.spec.as_ref().and_then(|spec| spec.selector.as_ref()) else { return false };
    let is_subset = |part: &BTreeMap<String, String>, all: &BTreeMap<String, String>| {
        !part.is_empty() && part.iter().all(|(key, value)| all.get(key) == Some(value))
    };
    let labels = workload.template().and_then(|template| template.metadata.as_ref()?.labels.as_ref());
    let own_labels = own_selector.and_then(|own| own.match_labels.as_ref());
    labels.is_some_and(|labels| is_subset(selector, labels))
        || own_labels.is_some_and(|own| is_subset(own, selector))
}

/// Returns the database for which `stead new` has generated a Secret.
fn generated_database<'w>(world: &'w World, namespace: &str, secret: &str) -> Option<WorkloadRef<'w>> {
    let instance = label(&world.secrets.get(namespace, secret)?.metadata, INSTANCE)?;
    let set = world.stateful_sets.get(namespace, instance)?;
    annotation(&set.metadata, CONNECT).map(|_| WorkloadRef::StatefulSet(name(&set.metadata)))
}
