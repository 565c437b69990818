//! Explains all unhealthy objects, reporting each problem once.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use plan_core::World;
use plan_core::workload::{Workload, WorkloadRef};
use planner::ALL_PLANNERS;
use serde::Serialize;

use super::kinds::canonical_kind;
use super::{Cause, Chain, Explainer, ObjectId};

/// The kinds that are checked first by default, because their explanations cover other objects.
const FIRST_KINDS: &[&str] = &["StatefulSet", "Deployment"];
/// The kinds that are checked last, after all other kinds that have a controller.
const LAST_KINDS: &[&str] =
    &["Pod", "PersistentVolumeClaim", "VolumeSnapshot", "Service", "Ingress", "PodDisruptionBudget"];
/// The cluster-scoped kinds, which are checked when all namespaces are selected.
const CLUSTER_SCOPED_KINDS: &[&str] = &["Namespace", "Node", "PersistentVolume"];

/// An unhealthy object and its explanation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ExplainedObject {
    /// The object's kind, such as `StatefulSet`.
    pub kind: &'static str,
    /// Empty for cluster-scoped objects.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// The chain of causes.
    #[serde(flatten)]
    pub chain: Chain,
}

/// The result of checking many objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The number of objects checked.
    pub checked: usize,
    /// The unhealthy objects whose problems are not explained under another object.
    pub waiting: Vec<ExplainedObject>,
    /// Recent crashes of containers that are ready again.
    pub crashes: Vec<Cause>,
    /// The namespace and the last complete backup of each workload, if backups are in use.
    pub backups: Vec<(String, Cause)>,
    /// The objects that `waiting` explains.
    pub(crate) explained: BTreeSet<ObjectId>,
}

/// Returns the namespaced kinds that have a planner, without duplicates.
fn namespaced_kinds(world: &World) -> Vec<&'static str> {
    let mut kinds = FIRST_KINDS.to_vec();
    for (_, kind) in ALL_PLANNERS.iter().filter_map(|planner| planner.acts_on().first()) {
        if !kinds.contains(kind) && !LAST_KINDS.contains(kind) && !world.is_cluster_scoped(kind) {
            kinds.push(kind);
        }
    }
    kinds.extend(LAST_KINDS);
    kinds
}

/// Returns the kinds that are checked by default: those that have a planner.
pub fn explained_kinds() -> Vec<&'static str> {
    [&namespaced_kinds(&World::default()), CLUSTER_SCOPED_KINDS].concat()
}

/// Explains every unhealthy object, optionally limited to one kind or namespace. `events` must cover the same
/// namespaces. Returns `None` if `kind` is unknown.
pub fn survey(
    world: &World,
    events: &[Event],
    kind: Option<&str>,
    namespace: Option<&str>,
    now: Timestamp,
) -> Option<Survey> {
    let kinds: Vec<&'static str> = match kind {
        Some(alias) => vec![canonical_kind(world, alias)?],
        None if namespace.is_some() => namespaced_kinds(world),
        None => [&namespaced_kinds(world), CLUSTER_SCOPED_KINDS].concat(),
    };
    let mut explainer = Explainer::new(world, events, now);
    explainer.index_events();
    let crashes = explainer.recent_crashes(|pod| {
        namespace.is_none_or(|namespace| pod.metadata.namespace.as_deref() == Some(namespace))
            && (kinds.contains(&"Pod")
                || explainer
                    .top_level_owner(pod)
                    .is_some_and(|(owner, ..)| kinds.iter().any(|kind| *kind == owner)))
    });
    let mut survey = Survey { crashes, ..Survey::default() };
    // The backups of the whole cluster concern every namespace.
    let covering =
        if kind.is_none() { namespace.map(|namespace| explainer.backup_problems(namespace)) } else { None };
    let catalog = storage_plan::backup::coverage::Catalog::new(world, now);
    for kind in kinds {
        let scope = if world.is_cluster_scoped(kind) { None } else { namespace };
        let mut objects = world.list(kind, scope);
        let outside =
            covering.iter().flatten().filter(|(other, key)| *other == kind && Some(&*key.namespace) != scope);
        objects.extend(outside.filter_map(|(_, key)| world.find(kind, &key.namespace, &key.name)));
        for object in objects {
            survey.checked += 1;
            if object.is_settled() {
                continue;
            }
            let reference = object.reference();
            let workload = WorkloadRef::new(kind, &reference.name);
            if let Some(workload) = workload.and_then(|one| Workload::find(world, &reference.namespace, one))
            {
                let last = explainer.last_backup(&catalog, workload);
                survey.backups.extend(last.map(|cause| (reference.namespace.clone(), cause)));
            }
            let key = (kind.to_owned(), reference.namespace.clone(), reference.name.clone());
            if explainer.explained.contains(&key) {
                continue;
            }
            explainer.visited.clear();
            let chain = explainer.explain(kind, &reference.namespace, &reference.name);
            if !chain.is_healthy() && !chain.is_already_explained() {
                explainer.explained.append(&mut explainer.visited);
                survey.waiting.push(ExplainedObject {
                    kind,
                    namespace: reference.namespace,
                    name: reference.name,
                    chain,
                });
            }
        }
    }
    Some(Survey { explained: explainer.explained, ..survey })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_explained_kind_resolves_by_name() {
        for kind in explained_kinds() {
            assert_eq!(canonical_kind(&World::default(), &kind.to_lowercase()), Some(kind));
        }
    }

    #[test]
    fn workloads_are_checked_before_pods() {
        let kinds = namespaced_kinds(&World::default());
        assert!(kinds.starts_with(&["StatefulSet", "Deployment", "ReplicaSet"]), "{kinds:?}");
        assert!(kinds.ends_with(LAST_KINDS), "{kinds:?}");
    }
}
