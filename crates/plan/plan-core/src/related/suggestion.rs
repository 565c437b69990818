//! Suggests the label that puts an application and its databases into one consistency group.

use std::collections::{BTreeMap, BTreeSet};

use stead_api::group::CONSISTENCY_LABEL;

use super::{Link, group_of, is_archive, same_release, used_by};
use crate::group::Group;
use crate::objects::{controller_of, name};
use crate::pod_owners::PodOwner;
use crate::workload::{Workload, WorkloadRef};
use crate::world::World;

/// The longest value of a label.
const MAX_VALUE_LEN: usize = 63;

/// An application whose databases are copied at other instants, and are not reverted with it.
#[derive(Clone, Debug)]
pub struct Suggestion<'w> {
    /// The application's first workload.
    pub application: Workload<'w>,
    /// The databases that nothing else uses.
    pub databases: Vec<WorkloadRef<'w>>,
    /// The value of the label.
    value: String,
    /// The objects that need the label.
    unlabelled: BTreeSet<String>,
}

/// A [`PodOwner`] and the workloads that its configuration refers to.
type User<'w> = (PodOwner<'w>, BTreeMap<WorkloadRef<'w>, Link>);

impl Suggestion<'_> {
    /// Describes the problem, with the application as the subject.
    pub fn message(&self) -> String {
        let databases = Vec::from_iter(self.databases.iter().map(ToString::to_string)).join(" and ");
        format!("uses {databases} outside its consistency group, so their copies are from different instants")
    }

    /// Returns the arguments of the command that sets the label, without the namespace.
    pub fn arguments(&self) -> String {
        let objects = Vec::from_iter(self.unlabelled.iter().map(String::as_str)).join(" ");
        format!("label {objects} {CONSISTENCY_LABEL}={}", self.value)
    }
}

/// Returns one suggestion for each application of a namespace that has a database to itself.
pub fn in_namespace<'w>(world: &'w World, namespace: &'w str) -> Vec<Suggestion<'w>> {
    let mut users: Vec<User<'w>> = Vec::new();
    // A Job ends by itself, so it needs no label.
    for owner in PodOwner::in_namespace(world, namespace).into_iter().filter(|owner| owner.kind != "Job") {
        users.extend(owner.pod_spec().map(|spec| (owner, used_by(world, namespace, spec))));
    }
    let mut suggestions: Vec<Suggestion<'w>> = Vec::new();
    for database in Workload::in_namespace(world, namespace) {
        let Some(new) = for_database(world, &users, database) else { continue };
        let application = new.application.reference();
        match suggestions.iter_mut().find(|known| known.application.reference() == application) {
            Some(known) if known.value == new.value => {
                known.databases.extend(new.databases);
                known.unlabelled.extend(new.unlabelled);
            }
            Some(_) => {}
            None => suggestions.push(new),
        }
    }
    suggestions
}

fn for_database<'w>(world: &'w World, all: &[User<'w>], database: Workload<'w>) -> Option<Suggestion<'w>> {
    let reference = database.reference();
    let is_other = |owner: &PodOwner<'_>| owner.workload() != Some(reference);
    let mut users: Vec<PodOwner<'w>> = all
        .iter()
        .filter(|(owner, used)| is_other(owner) && used.contains_key(&reference))
        .map(|(owner, _)| *owner)
        .collect();
    if users.is_empty() || database.claims(world).next().is_none() || is_archive(world, database) {
        return None;
    }
    let group = group_of(world, database);
    let members = Vec::from_iter(group.owners(world, database.namespace()).iter().map(ToString::to_string));
    let find = |one: WorkloadRef<'_>| Workload::find(world, database.namespace(), one);
    users.retain(|user| {
        !members.contains(&user.to_string())
            && !user.workload().and_then(find).is_some_and(|workload| is_archive(world, workload))
    });
    let workloads: Vec<Workload<'w>> = users.iter().filter_map(|user| find(user.workload()?)).collect();
    let application = *workloads.first()?;
    let own = group_of(world, application);
    let is_one_application = workloads
        .iter()
        .all(|other| own.contains(other.reference()) || same_release(application, *other).is_some());
    // A proxy in front of an application is not a part of it.
    let is_part =
        matches!(database, Workload::StatefulSet(_)) || same_release(application, database).is_some();
    let is_managed = controller_of(database.metadata()).is_some();
    if !group.has_data(world) || !is_one_application || !(is_part || own.has_data(world)) || is_managed {
        return None;
    }
    if uses_other_data(world, all, database, &own) {
        return None;
    }
    users.extend(PodOwner::of_workload(database));
    let values: BTreeSet<&str> = users.iter().flat_map(|user| user.label_values(CONSISTENCY_LABEL)).collect();
    // With different values, the user has declared separate groups.
    if values.len() > 1 {
        return None;
    }
    let default = format!("{:.MAX_VALUE_LEN$}", name(application.metadata()));
    let value = values.first().map_or(default.trim_end_matches(['-', '.']), |value| *value).to_owned();
    users.retain(|user| user.label_values(CONSISTENCY_LABEL).next().is_none());
    let unlabelled = users.iter().map(ToString::to_string).collect();
    Some(Suggestion { application, databases: vec![reference], value, unlabelled })
}

/// Returns whether a workload has a database of its own, and so is an application.
fn uses_other_data(world: &World, all: &[User<'_>], workload: Workload<'_>, users_group: &Group) -> bool {
    let own = all.iter().find(|(owner, _)| owner.workload() == Some(workload.reference()));
    let used = own.into_iter().flat_map(|(_, used)| used.keys());
    let others = used.filter(|other| **other != workload.reference() && !users_group.contains(**other));
    let mut others = others.filter_map(|other| Workload::find(world, workload.namespace(), *other));
    others.any(|other| other.claims(world).next().is_some() && !is_archive(world, other))
}
