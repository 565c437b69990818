//! The parts of ConfigMaps and Secrets that containers receive.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, KeyToPath, PodSpec, Volume};

use crate::world::World;

/// The resource of a ConfigMap in a [`Reference`].
pub const CONFIG_MAP: &str = "configmap";
/// The resource of a Secret in a [`Reference`].
pub const SECRET: &str = "secret";

/// A resource and a name, and one key or all.
pub type Reference<'p> = ((&'static str, &'p str), Option<&'p str>);

/// Returns the [`references`] of all containers.
pub fn all_references(spec: &PodSpec) -> BTreeSet<Reference<'_>> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    containers.flat_map(|container| references(spec, container)).collect()
}

/// Returns the keys and values of an object, if it exists.
pub fn entries<'w>(
    world: &'w World,
    ns: &str,
    (resource, name): (&str, &str),
) -> Option<BTreeMap<&'w str, &'w [u8]>> {
    let (text, binary) = if resource == SECRET {
        (None, &world.secrets.get(ns, name)?.data)
    } else {
        let map = world.config_maps.get(ns, name)?;
        (map.data.as_ref(), &map.binary_data)
    };
    let text = text.into_iter().flatten().map(|(key, value)| (key.as_str(), value.as_bytes()));
    Some(text.chain(binary.iter().flatten().map(|(key, value)| (key.as_str(), value.0.as_slice()))).collect())
}

/// Returns the objects and keys that a container receives, including optional ones.
pub fn references<'p>(spec: &'p PodSpec, container: &'p Container) -> BTreeSet<Reference<'p>> {
    let mut all = BTreeSet::new();
    for source in container.env.iter().flatten().filter_map(|env| env.value_from.as_ref()) {
        all.extend(source.secret_key_ref.iter().map(|key| ((SECRET, &*key.name), Some(&*key.key))));
        all.extend(source.config_map_key_ref.iter().map(|key| ((CONFIG_MAP, &*key.name), Some(&*key.key))));
    }
    for source in container.env_from.iter().flatten() {
        all.extend(source.secret_ref.iter().map(|secret| ((SECRET, &*secret.name), None)));
        all.extend(source.config_map_ref.iter().map(|map| ((CONFIG_MAP, &*map.name), None)));
    }
    for mount in container.volume_mounts.iter().flatten() {
        let volumes = spec.volumes.iter().flatten();
        let sub_path = mount.sub_path.as_deref().and_then(first_component);
        for (object, items) in volumes.filter(|volume| volume.name == mount.name).flat_map(sources) {
            let items = items.unwrap_or_default();
            let mounted =
                items.iter().filter(|item| sub_path.is_none() || first_component(&item.path) == sub_path);
            all.extend(mounted.map(|item| (object, Some(&*item.key))));
            all.extend(items.is_empty().then_some((object, sub_path)));
        }
    }
    all
}

fn first_component(path: &str) -> Option<&str> {
    path.split('/').find(|component| !matches!(*component, "" | "."))
}

/// Returns the objects of a volume with their selected items.
fn sources(volume: &Volume) -> impl Iterator<Item = ((&'static str, &str), Option<&[KeyToPath]>)> {
    let secret =
        volume.secret.iter().filter_map(|s| Some(((SECRET, s.secret_name.as_deref()?), s.items.as_deref())));
    let map = volume.config_map.iter().map(|map| ((CONFIG_MAP, &*map.name), map.items.as_deref()));
    let projected = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
    secret.chain(map).chain(projected.flat_map(|source| {
        let secret = source.secret.iter().map(|secret| ((SECRET, &*secret.name), secret.items.as_deref()));
        secret.chain(source.config_map.iter().map(|map| ((CONFIG_MAP, &*map.name), map.items.as_deref())))
    }))
}
