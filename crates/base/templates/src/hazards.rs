//! Decides what a manifest would cost beyond the options that the user has asked for.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt;
use serde_json::Value;
use stead_api::change::Hazard;

/// Returns the hazard of a manifest that lacks these edits.
pub fn discarded_edits(edits: &str) -> Hazard {
    let message = format!(
        "this would discard your edits of {edits}: review them with --diff, then express them as options such as \
         --setting, or repeat them in the printed manifest"
    );
    Hazard::new("DiscardedEdits", message).with_choice(&["--discard-edits"], "continues without those edits")
}

/// Returns the Secrets and keys without which a container of `objects` cannot start, and which the user must supply.
/// Their references state `optional: false`.
pub fn required_keys(objects: &[Value]) -> BTreeSet<(&str, &str)> {
    fn items(list: &Value) -> impl Iterator<Item = &Value> {
        list.as_array().into_iter().flatten()
    }
    let pods = objects.iter().map(|object| &object["spec"]["template"]["spec"]);
    let containers = pods.flat_map(|pod| items(&pod["initContainers"]).chain(items(&pod["containers"])));
    let variables = containers.flat_map(|container| items(&container["env"]));
    let references = variables.map(|variable| &variable["valueFrom"]["secretKeyRef"]);
    let required = references.filter(|reference| reference["optional"] == false);
    let keys = required.filter_map(|reference| reference["name"].as_str().zip(reference["key"].as_str()));
    let is_generated =
        |name: &str| objects.iter().any(|object| object["kind"] == "Secret" && object.name() == name);
    keys.filter(|(name, _)| !is_generated(name)).collect()
}
