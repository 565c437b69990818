//! Detects changes to the ConfigMaps and Secrets that the containers of a StatefulSet or Deployment started with.
//!
//! **Invariant: fingerprints stay on the node.** The API receives only the names of the changed objects, because the
//! hash of a password can be guessed.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::hash::fnv1a_64;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod, PodCondition, PodStatus};
use plan_core::World;
use plan_core::configuration::{CONFIG_MAP, entries, references};
use plan_core::numbers::time;
use plan_core::objects::{controller_of, namespace};
use plan_core::pods::CONFIG_CHANGED;

/// Every pod mounts this ConfigMap with its token. A CA rotation is not a change of the workload's configuration.
const ROOT_CA: (&str, &str) = (CONFIG_MAP, "kube-root-ca.crt");

/// A hash of the keys that a container uses, by object (`secret/a`); `None` for an object that does not exist.
pub type Fingerprints = BTreeMap<String, Option<u64>>;

/// Returns the fingerprints of the data that the container would start with now.
pub fn fingerprints(world: &World, pod: &Pod, container: &Container) -> Fingerprints {
    let owner = controller_of(&pod.metadata).map(|owner| owner.kind.as_str());
    let (Some("StatefulSet" | "ReplicaSet"), Some(spec)) = (owner, &pod.spec) else {
        return Fingerprints::new();
    };
    let references = references(spec, container);
    let objects: BTreeSet<_> =
        references.iter().map(|(object, _)| *object).filter(|o| *o != ROOT_CA).collect();
    let hashes = objects.into_iter().map(|object| {
        let hash = entries(world, namespace(&pod.metadata), object).map(|mut entries| {
            entries.retain(|key, _| {
                references.contains(&(object, None)) || references.contains(&(object, Some(key)))
            });
            let fields = entries.into_iter().flat_map(|(key, value)| [key.as_bytes(), value]);
            fnv1a_64(fields.flat_map(|field| fnv1a_64(field.iter().copied()).to_le_bytes()))
        });
        (format!("{}/{}", object.0, object.1), hash)
    });
    hashes.collect()
}

/// Returns the objects whose data differs. A deleted object is no change: a restart would fail without it.
///
/// A container that an older release started has no fingerprints, so the first ones are added to `started`.
pub fn changed(started: &mut Fingerprints, mut current: Fingerprints) -> Vec<String> {
    current.retain(|object, hash| hash.is_some() && *started.entry(object.clone()).or_insert(*hash) != *hash);
    current.into_keys().collect()
}

/// Sets the pod's condition, or removes it if no object has changed.
pub fn set_condition(status: &mut PodStatus, changed: BTreeSet<String>, now: Timestamp) {
    let Some(conditions) = &mut status.conditions else { return };
    let before =
        conditions.iter().position(|c| c.type_ == CONFIG_CHANGED).map(|index| conditions.remove(index));
    if !changed.is_empty() {
        conditions.push(PodCondition {
            type_: CONFIG_CHANGED.to_owned(),
            status: "True".to_owned(),
            message: Some(Vec::from_iter(changed).join(", ")),
            last_transition_time: before.and_then(|c| c.last_transition_time).or_else(|| Some(time(now))),
            ..PodCondition::default()
        });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the fingerprints of a container if the ConfigMap `m` has this data, or is absent for null.
    fn hashes(container: &Value, data: &Value) -> Fingerprints {
        let mut world = World::default();
        if !data.is_null() {
            world.apply(("v1", "ConfigMap"), json!({"metadata": {"name": "m"}, "data": data})).unwrap();
        }
        let item = json!({"name": "m", "items": [{"key": "a", "path": "conf/x"}]});
        let pod = json!({"metadata": {"ownerReferences": [{"kind": "StatefulSet", "controller": true}]},
            "spec": {"volumes": [{"name": "all", "configMap": {"name": "m"}},
                {"name": "item", "projected": {"sources": [{"configMap": item}]}}]}});
        let container = serde_json::from_value(container.clone()).unwrap();
        fingerprints(&world, &serde_json::from_value(pod).unwrap(), &container)
    }

    #[test]
    fn only_keys_that_the_container_uses_count() {
        for (container, expected) in [
            (json!({}), [false, false]),
            (json!({"env": [{"valueFrom": {"configMapKeyRef": {"name": "m", "key": "a"}}}]}), [true, false]),
            (json!({"envFrom": [{"configMapRef": {"name": "m"}}]}), [true, true]),
            (json!({"volumeMounts": [{"name": "all"}]}), [true, true]),
            (json!({"volumeMounts": [{"name": "all", "subPath": "./b"}]}), [false, true]),
            (json!({"volumeMounts": [{"name": "item", "subPath": "conf"}]}), [true, false]),
        ] {
            let mut started = hashes(&container, &json!({"a": "1", "b": "1"}));
            let found = [json!({"a": "2", "b": "1"}), json!({"a": "1", "b": "2"})]
                .map(|data| changed(&mut started, hashes(&container, &data)) == ["configmap/m"]);
            assert_eq!(found, expected, "{container}");
        }
    }

    #[test]
    fn creation_is_a_change_but_deletion_and_an_upgrade_are_not() {
        let container = json!({"envFrom": [{"configMapRef": {"name": "m", "optional": true}}]});
        let [absent, one, two] =
            [Value::Null, json!({"a": "1"}), json!({"a": "2"})].map(|d| hashes(&container, &d));
        assert_eq!(changed(&mut absent.clone(), one.clone()), ["configmap/m"]);
        let mut unknown = Fingerprints::new();
        let counts =
            [absent.clone(), one.clone(), absent, two, one].map(|now| changed(&mut unknown, now).len());
        assert_eq!(counts, [0, 0, 0, 1, 0]);
    }
}
