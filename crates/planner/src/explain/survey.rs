//! Everything that waits, each thing once.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use serde::Serialize;

use super::kinds::canonical;
use super::{Cause, Chain, Walk};
use crate::PLANNERS;
use crate::world::World;

/// Of the kinds that are looked at when none is named, those that come first: what explains others does.
const FIRST: &[&str] = &["StatefulSet", "Deployment"];
/// Those that come last; between them are all others that controllers act on.
const LAST: &[&str] = &["Pod", "PersistentVolumeClaim", "VolumeSnapshot", "Service", "PodDisruptionBudget"];
/// Those without a namespace, which are looked at together with all namespaces.
const KINDS_OF_THE_CLUSTER: &[&str] = &["Namespace", "Node", "PersistentVolume"];

/// One object and why it is not as it should be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Explained {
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
    pub looked_at: usize,
    /// Those that wait for something that is not told with another one.
    pub waiting: Vec<Explained>,
    /// Recent crashes of containers that are ready again.
    pub crashes: Vec<Cause>,
}

/// The kinds with a namespace that planners are there for, each once.
fn kinds(world: &World) -> Vec<&'static str> {
    let mut kinds = FIRST.to_vec();
    for (_, kind) in PLANNERS.iter().filter_map(|planner| planner.acts_on().first()) {
        if !kinds.contains(kind) && !LAST.contains(kind) && !world.is_cluster_scoped(kind) {
            kinds.push(kind);
        }
    }
    kinds.extend(LAST);
    kinds
}

/// The kinds whose objects are looked at when none is named: those that planners are there for.
pub fn explained_kinds() -> Vec<&'static str> {
    [&kinds(&World::default()), KINDS_OF_THE_CLUSTER].concat()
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
        Some(word) => vec![canonical(world, word)?],
        None if namespace.is_some() => kinds(world),
        None => [&kinds(world), KINDS_OF_THE_CLUSTER].concat(),
    };
    let mut walk = Walk::new(world, events, now);
    let mut survey = Survey::default();
    survey.crashes = walk.recent_crashes(|pod| {
        namespace.is_none_or(|namespace| pod.metadata.namespace.as_deref() == Some(namespace))
            && (kinds.contains(&"Pod")
                || walk.maker(pod).is_some_and(|(owner, ..)| kinds.iter().any(|kind| *kind == owner)))
    });
    for kind in kinds {
        let inside = namespace.filter(|_| !world.is_cluster_scoped(kind));
        let mut objects = inside.map_or_else(|| world.objects(), |namespace| world.objects_in(namespace));
        objects.retain(|object| object.kind().1 == kind);
        for object in objects {
            survey.looked_at += 1;
            let reference = object.reference();
            let key = (kind.to_owned(), reference.namespace.clone(), reference.name.clone());
            if walk.told.contains(&key) {
                continue;
            }
            walk.seen.clear();
            let chain = walk.explain(kind, &reference.namespace, &reference.name);
            if !chain.is_well() && !chain.is_told() {
                walk.told.append(&mut walk.seen);
                survey.waiting.push(Explained {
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
    fn every_kind_that_is_looked_at_is_known_by_its_name() {
        for kind in explained_kinds() {
            assert_eq!(canonical(&World::default(), &kind.to_lowercase()), Some(kind));
        }
    }

    #[test]
    fn controllers_are_looked_at_before_their_pods() {
        let kinds = kinds(&World::default());
        assert!(kinds.starts_with(&["StatefulSet", "Deployment", "ReplicaSet"]), "{kinds:?}");
        assert!(kinds.ends_with(LAST), "{kinds:?}");
    }
}
