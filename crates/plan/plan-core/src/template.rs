//! Normalization of pod templates, and the hash used to name the objects created from them.

use std::collections::BTreeMap;

use apimachinery::hash::fnv1a_32;
use codec::Codec;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::{Container, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::Value;

/// Normalizes a template for comparison: removes timestamps, empty lists and empty maps such as labels, and
/// canonicalizes quantities.
pub fn normalize_template(mut template: PodTemplateSpec) -> Value {
    if let Some(meta) = template.metadata.as_mut() {
        meta.labels = meta.labels.take().filter(|labels| !labels.is_empty());
        meta.annotations = meta.annotations.take().filter(|annotations| !annotations.is_empty());
    }
    if let Some(spec) = template.spec.as_mut() {
        spec.node_selector = spec.node_selector.take().filter(|selector| !selector.is_empty());
        for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
            canonicalize_quantities(container);
        }
    }
    let mut value = template.write().unwrap_or_default();
    if let Some(meta) = value.get_mut("metadata").and_then(Value::as_object_mut) {
        meta.remove("creationTimestamp");
    }
    prune(&mut value);
    value
}

fn canonicalize_quantities(container: &mut Container) {
    let Some(resources) = container.resources.as_mut() else { return };
    let canonical = |quantities: &mut Option<BTreeMap<String, Quantity>>| {
        *quantities = quantities.take().filter(|quantities| !quantities.is_empty());
        for quantity in quantities.iter_mut().flat_map(BTreeMap::values_mut) {
            if let Ok(parsed) = apimachinery::quantity::Quantity::parse(&quantity.0) {
                quantity.0 = parsed.to_string();
            }
        }
    };
    canonical(&mut resources.requests);
    canonical(&mut resources.limits);
}

/// Removes nulls and empty lists. Empty objects stay: some of them mean something (`emptyDir: {}`).
fn prune(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.values_mut().for_each(prune);
            fields.retain(|_, v| !v.is_null() && v.as_array().is_none_or(|items| !items.is_empty()));
        }
        Value::Array(items) => items.iter_mut().for_each(prune),
        _ => {}
    }
}

/// Returns the FNV-1a hash of `text`, encoded without vowels (`rand.SafeEncodeString`).
pub fn hash(text: &[u8]) -> String {
    safe_encode(&fnv1a_32(text.iter().copied()).to_string())
}

/// Maps each byte to a consonant or digit, so that the result cannot spell a word
/// (`k8s.io/apimachinery/pkg/util/rand`).
pub fn safe_encode(text: &str) -> String {
    const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    text.bytes().map(|byte| char::from(ALPHABET[usize::from(byte) % ALPHABET.len()])).collect()
}

/// The annotation of a reused revision with its original number.
pub const FIRST_REVISION: &str = "stead.dev/first-revision";

/// Returns the pod template in a revision's data, as it is stored.
pub fn raw_template(revision: &ControllerRevision) -> Option<&Value> {
    revision.data.as_ref()?.0.get("spec")?.get("template")
}

/// The pod template that a revision holds.
pub fn revision_template(revision: &ControllerRevision) -> PodTemplateSpec {
    // An unparsable template becomes the empty one, which never equals a real template.
    raw_template(revision).and_then(|t| PodTemplateSpec::read(t.into()).ok()).unwrap_or_default()
}

/// Returns the names of the PVCs that all pods of a template mount.
pub(crate) fn shared_claims(template: Option<&PodTemplateSpec>) -> impl Iterator<Item = &str> {
    let spec = template.and_then(|template| template.spec.as_ref());
    let volumes = spec.into_iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| Some(&*volume.persistent_volume_claim.as_ref()?.claim_name))
}
