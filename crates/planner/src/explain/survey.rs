//! Everything that waits, each thing once.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use serde::Serialize;

use super::kinds::canonical_kind;
use super::{Cause, Chain, Explainer};
use crate::PLANNERS;
use crate::world::World;

/// Of the kinds that are looked at when none is named, those that come first: what explains others does.
const FIRST_KINDS: &[&str] = &["StatefulSet", "Deployment"];
/// Those that come last; between them are all others that controllers act on.
const LAST_KINDS: &[&str] =
    &["Pod", "PersistentVolumeClaim", "VolumeSnapshot", "Service", "PodDisruptionBudget"];
/// Those without a namespace, which are looked at together with all namespaces.
const CLUSTER_SCOPED_KINDS: &[&str] = &["Namespace", "Node", "PersistentVolume"];

/// One object and why it is not as it should be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ExplainedObject {
    /// `StatefulSet`.
    pub kind: &'static str,
    /// Empty for cluster-scoped objects.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The name.
    pub name: String,
    /// Why.
    #[serde(flatten)]
    pub chain: Chain,
}

/// What came of looking at many objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// How many were looked at.
    pub checked: usize,
    /// Those that wait for something that is not told with another one.
    pub waiting: Vec<ExplainedObject>,
    /// Recent crashes of containers that are ready again.
    pub crashes: Vec<Cause>,
}

/// The kinds with a namespace that planners are there for, each once.
fn namespaced_kinds(world: &World) -> Vec<&'static str> {
    let mut kinds = FIRST_KINDS.to_vec();
    for (_, kind) in PLANNERS.iter().filter_map(|planner| planner.acts_on().first()) {
        if !kinds.contains(kind) && !LAST_KINDS.contains(kind) && !world.is_cluster_scoped(kind) {
            kinds.push(kind);
        }
    }
    kinds.extend(LAST_KINDS);
    kinds
}

/// The kinds whose objects are looked at when none is named: those that planners are there for.
pub fn explained_kinds() -> Vec<&'static str> {
    [&namespaced_kinds(&World::default()), CLUSTER_SCOPED_KINDS].concat()
}

/// Explains every object that waits: of one kind or of all that matter, in one namespace or in all of them.
/// `events` are those of the same namespaces. `None` for a kind of which nothing is known.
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
    let mut survey = Survey::default();
    survey.crashes = explainer.recent_crashes(|pod| {
        namespace.is_none_or(|namespace| pod.metadata.namespace.as_deref() == Some(namespace))
            && (kinds.contains(&"Pod")
                || explainer
                    .top_level_owner(pod)
                    .is_some_and(|(owner, ..)| kinds.iter().any(|kind| *kind == owner)))
    });
    for kind in kinds {
        let scope = namespace.filter(|_| !world.is_cluster_scoped(kind));
        let mut objects = scope.map_or_else(|| world.objects(), |namespace| world.objects_in(namespace));
        objects.retain(|object| object.kind().1 == kind);
        for object in objects {
            survey.checked += 1;
            let reference = object.reference();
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
    Some(survey)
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
