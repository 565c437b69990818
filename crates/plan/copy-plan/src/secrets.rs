//! Removes the source's Secrets from a branch, and lists those that its workloads then lack.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::ObjectExt;
use plan_core::World;
use serde_json::Value;
use storage_plan::manifests::dependencies::references;
use storage_plan::manifests::{accounts, kind};
use storage_plan::restore::adapt;

/// The keys of Secrets, by the names of those.
pub(crate) type Keys = BTreeMap<String, BTreeSet<String>>;

/// Fails unless each name is that of a Secret among `objects`.
pub(crate) fn check_names(objects: &[Value], names: &[String]) -> Result<(), String> {
    let secrets = Vec::from_iter(objects.iter().filter(|object| kind(object) == "Secret").map(Value::name));
    match names.iter().find(|name| !secrets.contains(&name.as_str())) {
        None => Ok(()),
        Some(name) if secrets.is_empty() => {
            Err(format!("invalid --copy-secret {name:?}: the source has no Secrets"))
        }
        Some(name) => Err(format!("invalid --copy-secret {name:?}: use one of {}", secrets.join(", "))),
    }
}

/// Keeps the Secrets with these `names`, and the `harmless` keys of others. Returns the keys that were removed.
pub(crate) fn remove_unnamed(objects: &mut Vec<Value>, names: &[String], harmless: &Keys) -> Keys {
    let mut removed = Keys::new();
    objects.retain_mut(|object| {
        let name = object.name().to_owned();
        // A token is issued again.
        if kind(object) != "Secret" || names.contains(&name) || accounts::of_token(object).is_some() {
            return true;
        }
        let kept = harmless.get(&name);
        let removed = removed.entry(name).or_default();
        if let Some(data) = object.get_mut("data").and_then(Value::as_object_mut) {
            removed.extend(data.keys().filter(|key| kept.is_none_or(|kept| !kept.contains(*key))).cloned());
            data.retain(|key, _| !removed.contains(key));
        }
        kept.is_some()
    });
    removed
}

/// Returns those of the `removed` keys that pods receive, and that the namespace does not have.
pub(crate) fn missing(world: &World, objects: &[Value], removed: &Keys) -> BTreeMap<String, String> {
    let mut missing = Keys::new();
    for object in objects {
        let user = adapt::pod_spec(object).or((kind(object) == "ServiceAccount").then_some(object));
        for to in user.into_iter().flat_map(references).filter(|to| to.kind == "Secret") {
            let own = world.secrets.get(object.namespace(), to.name).and_then(|own| own.data.as_ref());
            let is_missing =
                |key: &&String| to.includes(key) && own.is_none_or(|own| !own.contains_key(*key));
            for key in removed.get(to.name).into_iter().flatten().filter(is_missing) {
                missing.entry(to.name.to_owned()).or_default().insert(key.clone());
            }
        }
    }
    missing.into_iter().map(|(name, keys)| (name, Vec::from_iter(keys).join(", "))).collect()
}
