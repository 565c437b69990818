//! The ConfigMaps and Secrets without which a pod cannot start.

use k8s_openapi::api::core::v1::{Container, KeyToPath, PodSpec, Volume};

use crate::configuration;
use crate::world::World;

/// A pod's reference to an object: kind, name and optional key.
pub type Reference<'p> = (&'static str, &'p str, Option<&'p str>);

/// Returns the first required object that does not exist, such as `secret/db`.
pub fn missing_object(world: &World, namespace: &str, spec: &PodSpec) -> Option<String> {
    let (kind, name, _) = required(spec)
        .find(|(kind, name, _)| !world.is_hidden(kind) && world.find(kind, namespace, name).is_none())?;
    Some(format!("{}/{name}", kind.to_lowercase()))
}

/// Describes the first required object or key that does not exist, as a clause.
pub fn describe_missing(world: &World, namespace: &str, spec: &PodSpec) -> Option<String> {
    required(spec).filter(|(kind, ..)| !world.is_hidden(kind)).find_map(|(kind, object, key)| {
        let resource = kind.to_lowercase();
        let Some(entries) = configuration::entries(world, namespace, (resource.as_str(), object)) else {
            return Some(format!("{resource}/{object} does not exist"));
        };
        key.filter(|key| !entries.contains_key(key))
            .map(|key| format!("{resource}/{object} has no key {key:?}"))
    })
}

/// Returns the references of all containers and of the volumes that they use.
pub fn required(spec: &PodSpec) -> impl Iterator<Item = Reference<'_>> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let volumes = spec.volumes.iter().flatten().filter(move |volume| is_used(spec, &volume.name));
    containers.flat_map(container_references).chain(volumes.flat_map(volume_references))
}

/// Returns whether any container mounts the named volume, has it as a device, or reads its environment from it.
pub fn is_used(spec: &PodSpec, volume: &str) -> bool {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let regular =
        containers.map(|container| (&container.volume_mounts, &container.volume_devices, &container.env));
    let ephemeral = spec.ephemeral_containers.iter().flatten();
    let ephemeral =
        ephemeral.map(|container| (&container.volume_mounts, &container.volume_devices, &container.env));
    regular.chain(ephemeral).any(|(mounts, devices, env)| {
        let mut files = env.iter().flatten().filter_map(|env| env.value_from.as_ref()?.file_key_ref.as_ref());
        mounts.iter().flatten().any(|mount| mount.name == volume)
            || devices.iter().flatten().any(|device| device.name == volume)
            || files.any(|file| file.volume_name == volume)
    })
}

/// Returns the required ConfigMap and Secret references of a volume.
pub fn volume_references(volume: &Volume) -> Vec<Reference<'_>> {
    let mut references = Vec::new();
    if let Some(secret) = volume.secret.as_ref().filter(|secret| secret.optional != Some(true)) {
        let name = secret.secret_name.as_deref();
        references.extend(name.into_iter().flat_map(|name| item_references("Secret", name, &secret.items)));
    }
    if let Some(map) = volume.config_map.as_ref().filter(|map| map.optional != Some(true)) {
        references.extend(item_references("ConfigMap", &map.name, &map.items));
    }
    for source in volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten()) {
        if let Some(secret) = source.secret.as_ref().filter(|secret| secret.optional != Some(true)) {
            references.extend(item_references("Secret", &secret.name, &secret.items));
        }
        if let Some(map) = source.config_map.as_ref().filter(|map| map.optional != Some(true)) {
            references.extend(item_references("ConfigMap", &map.name, &map.items));
        }
    }
    references
}

/// Returns a reference for each key in `items`, or one to the whole object if there are none.
fn item_references<'p>(
    kind: &'static str,
    name: &'p str,
    items: &'p Option<Vec<KeyToPath>>,
) -> Vec<Reference<'p>> {
    let keys: Vec<Reference<'p>> =
        items.iter().flatten().map(|item| (kind, name, Some(item.key.as_str()))).collect();
    if keys.is_empty() { vec![(kind, name, None)] } else { keys }
}

/// Returns the required ConfigMap and Secret references of a container's environment.
pub fn container_references(container: &Container) -> Vec<Reference<'_>> {
    let mut references = Vec::new();
    for source in container.env.iter().flatten().filter_map(|env| env.value_from.as_ref()) {
        if let Some(key) = source.secret_key_ref.as_ref().filter(|key| key.optional != Some(true)) {
            references.push(("Secret", key.name.as_str(), Some(key.key.as_str())));
        }
        if let Some(key) = source.config_map_key_ref.as_ref().filter(|key| key.optional != Some(true)) {
            references.push(("ConfigMap", key.name.as_str(), Some(key.key.as_str())));
        }
    }
    for source in container.env_from.iter().flatten() {
        if let Some(secret) = source.secret_ref.as_ref().filter(|secret| secret.optional != Some(true)) {
            references.push(("Secret", secret.name.as_str(), None));
        }
        if let Some(map) = source.config_map_ref.as_ref().filter(|map| map.optional != Some(true)) {
            references.push(("ConfigMap", map.name.as_str(), None));
        }
    }
    references
}
