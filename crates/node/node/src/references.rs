//! Lists the objects that a pod refers to, and those that the node's cache lacks. Performs no I/O.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{EnvFromSource, EnvVar, Pod, Volume};
use plan_core::phases::claim_phase;
use plan_core::pods::claimed_volumes;
use plan_core::{ObjectRef, World};

use crate::pull_secrets;

/// A ConfigMap or a Secret, by name.
type Reference<'p> = (&'static str, &'p str);

/// Returns the referenced objects to fetch from the API before reporting on them: those that are not cached, or cached
/// in an incomplete state. With `include_cached`, also includes cached ConfigMaps and Secrets, which may be stale.
pub(crate) fn objects_to_refetch(world: &World, pod: &Pod, include_cached: bool) -> Vec<ObjectRef> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let is_cached = |(kind, name): &Reference<'_>| match *kind {
        "Secret" => world.secrets.get(namespace, name).is_some(),
        _ => world.config_maps.get(namespace, name).is_some(),
    };
    let config_objects = pod_references(pod)
        .into_iter()
        .filter(|reference| include_cached && !is_root_ca(reference) || !is_cached(reference));
    let config_objects = config_objects.map(|(kind, name)| object(kind, namespace, name));
    let claims = claimed_volumes(pod).filter(|(_, claim)| {
        let cached = world.claims.get(namespace, claim);
        cached.is_none_or(|cached| claim_phase(cached) != Some("Bound"))
    });
    let claims = claims.map(|(_, claim)| object("PersistentVolumeClaim", namespace, &claim));
    let class = pod.spec.as_ref().and_then(|spec| spec.runtime_class_name.as_deref());
    let class = class.filter(|class| !class.is_empty() && world.runtime_classes.get("", class).is_none());
    let class = class.map(|class| ObjectRef {
        api_version: "node.k8s.io/v1".to_owned(),
        ..object("RuntimeClass", "", class)
    });
    config_objects.chain(claims).chain(class).collect()
}

/// Returns the PersistentVolumes of the pod's PVCs that are not cached, or not cached as bound to those PVCs.
pub(crate) fn volumes_to_refetch(world: &World, pod: &Pod) -> Vec<ObjectRef> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let claims = claimed_volumes(pod).filter_map(|(_, claim)| world.claims.get(namespace, &claim));
    let volumes = claims.filter_map(|claim| {
        let volume = claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())?;
        let cached =
            world.volumes.get("", volume).and_then(|volume| volume.spec.as_ref()?.claim_ref.as_ref());
        let is_bound = cached.is_some_and(|reference| reference.uid == claim.metadata.uid);
        (!is_bound).then(|| object("PersistentVolume", "", volume))
    });
    volumes.collect()
}

/// Returns the ConfigMaps and Secrets that a pod refers to, which are the ones that its node may read.
pub fn referenced_config_objects(pod: &Pod) -> Vec<informers::PodReference> {
    pod_references(pod).into_iter().map(|(kind, name)| (kind, name.to_owned())).collect()
}

/// Returns whether the pod depends on the object of this kind and name in its namespace.
pub(crate) fn uses(pod: &Pod, kind: &'static str, name: &str) -> bool {
    match kind {
        "PersistentVolumeClaim" => plan_core::storage::inventory::pod_uses_claim(pod, name),
        "ServiceAccount" => {
            pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref()).unwrap_or("default")
                == name
        }
        _ => pod_references(pod).contains(&(kind, name)),
    }
}

fn object(kind: &str, namespace: &str, name: &str) -> ObjectRef {
    ObjectRef {
        api_version: "v1".to_owned(),
        kind: kind.to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        uid: String::new(),
    }
}

/// Returns whether this is the root CA ConfigMap, which every pod references implicitly and which does not change.
fn is_root_ca(reference: &Reference<'_>) -> bool {
    *reference == ("ConfigMap", "kube-root-ca.crt")
}

/// Returns the distinct ConfigMaps and Secrets that the pod refers to.
fn pod_references(pod: &Pod) -> BTreeSet<Reference<'_>> {
    let spec = pod.spec.iter();
    let containers = spec.clone().flat_map(|spec| {
        let regular = spec.init_containers.iter().flatten().chain(&spec.containers);
        let ephemeral = spec.ephemeral_containers.iter().flatten().map(|c| (&c.env, &c.env_from));
        let all = regular.map(|c| (&c.env, &c.env_from)).chain(ephemeral);
        all.flat_map(|(env, from)| {
            env_references(env.as_deref().unwrap_or_default(), from.as_deref().unwrap_or_default())
        })
    });
    let volumes = spec.flat_map(|spec| spec.volumes.iter().flatten()).flat_map(volume_references);
    let pulls = pull_secrets::names(pod).map(|name| ("Secret", name));
    containers.chain(volumes).chain(pulls).filter(|(_, name)| !name.is_empty()).collect()
}

fn env_references<'p>(
    env: &'p [EnvVar],
    env_from: &'p [EnvFromSource],
) -> impl Iterator<Item = Reference<'p>> {
    let key_refs = env.iter().filter_map(|env| env.value_from.as_ref()).flat_map(|from| {
        let secret = from.secret_key_ref.as_ref().map(|key| ("Secret", key.name.as_str()));
        secret.into_iter().chain(from.config_map_key_ref.as_ref().map(|key| ("ConfigMap", key.name.as_str())))
    });
    let source_ref = env_from.iter().flat_map(|from| {
        let secret = from.secret_ref.as_ref().map(|source_ref| ("Secret", source_ref.name.as_str()));
        secret
            .into_iter()
            .chain(from.config_map_ref.as_ref().map(|source_ref| ("ConfigMap", source_ref.name.as_str())))
    });
    key_refs.chain(source_ref)
}

fn volume_references(volume: &Volume) -> impl Iterator<Item = Reference<'_>> {
    let secret = volume.secret.as_ref().and_then(|secret| secret.secret_name.as_deref());
    let map = volume.config_map.as_ref().map(|map| map.name.as_str());
    let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
    let projected = sources.flat_map(|source| {
        let secret = source.secret.as_ref().map(|secret| ("Secret", secret.name.as_str()));
        secret.into_iter().chain(source.config_map.as_ref().map(|map| ("ConfigMap", map.name.as_str())))
    });
    let direct = secret.map(|name| ("Secret", name)).into_iter().chain(map.map(|name| ("ConfigMap", name)));
    direct.chain(projected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_depends_only_on_the_objects_that_it_names() {
        let pod = serde_json::json!({"spec": {
            "serviceAccountName": "account",
            "imagePullSecrets": [{"name": "pull"}],
            "containers": [{"name": "c", "envFrom": [{"configMapRef": {"name": "env"}}]}],
            "ephemeralContainers": [{"name": "e", "envFrom": [{"secretRef": {"name": "debug"}}]}],
            "volumes": [{"name": "a", "projected": {"sources": [{"configMap": {"name": "file"}}]}},
                {"name": "b", "persistentVolumeClaim": {"claimName": "data"}}]}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let used = [
            ("ServiceAccount", "account"),
            ("Secret", "pull"),
            ("ConfigMap", "env"),
            ("Secret", "debug"),
            ("ConfigMap", "file"),
            ("PersistentVolumeClaim", "data"),
        ];
        for (kind, _) in used {
            for (_, name) in used {
                assert_eq!(uses(&pod, kind, name), used.contains(&(kind, name)), "{kind} {name}");
            }
        }
    }
}
