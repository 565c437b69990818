//! Tells a user's edits of a generated object from the changes of its template and options.

use std::collections::BTreeSet;

use apimachinery::annotations::{EMPTIED, LAST_APPLIED, MEMBERS};
use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// The label with the checksum of an object as it was generated.
const CHECKSUM_LABEL: &str = "stead.dev/checksum";
/// The key that a ceiling adds to the scripts of a database.
const CEILING_KEY: &str = "stead-keep-at-most";
const CHECKSUM_BYTES: usize = 6;
/// The fields of a StatefulSet's spec that `stead new` reads from the cluster, so that changing them is no edit.
const ADOPTED_FIELDS: [&str; 2] = ["replicas", "volumeClaimTemplates"];

/// What is known about an object as it was generated.
#[derive(Debug, PartialEq)]
pub enum Original {
    /// The object without any edits.
    Verified(Value),
    /// The last applied manifest, if there is one. It may contain edits.
    Unverified(Option<Value>),
    /// The manifest of another template revision was edited and then applied.
    Edited,
}

/// Returns `live` as it was generated. `regenerated` is today's output for the recorded options.
pub fn original(live: &Value, regenerated: Option<&Value>) -> Original {
    let applied: Option<Value> =
        live.annotation(LAST_APPLIED).and_then(|text| serde_json::from_str(text).ok());
    let applied = applied.filter(|applied| applied["metadata"].is_object());
    let adopt = |object: &Value| {
        let mut object = object.clone();
        object["metadata"]["namespace"] = live.namespace().into();
        if live["kind"] == "StatefulSet" && object["spec"].is_object() {
            for field in ADOPTED_FIELDS {
                object["spec"][field] = live["spec"][field].clone();
            }
            // A restore changes both counts.
            if let Some(members) = live.annotation(MEMBERS)
                && object.annotation(MEMBERS).is_some()
            {
                object["metadata"]["annotations"][MEMBERS] = members.into();
            }
        }
        object
    };
    let Some(recorded) = live["metadata"]["labels"][CHECKSUM_LABEL].as_str() else {
        return Original::Unverified(applied.as_ref().map(adopt));
    };
    match regenerated.into_iter().chain(&applied).find(|object| checksum(object) == recorded) {
        Some(object) => Original::Verified(adopt(object)),
        None if applied.is_some() => Original::Edited,
        None => Original::Unverified(None),
    }
}

/// Returns whether an object of a saved manifest differs from its checksum.
pub fn is_edited(object: &Value) -> bool {
    object["metadata"]["labels"][CHECKSUM_LABEL].as_str().is_some_and(|recorded| recorded != checksum(object))
}

/// Returns an object without its status and bookkeeping.
pub fn content(object: &Value) -> Value {
    let mut metadata = json!({"name": object.name()});
    for (field, bookkeeping) in [("labels", &[CHECKSUM_LABEL][..]), ("annotations", &[LAST_APPLIED, EMPTIED])]
    {
        let mut entries = object.meta_map(field).cloned().unwrap_or_default();
        entries.retain(|key, _| !bookkeeping.contains(&key.as_str()));
        if !entries.is_empty() {
            metadata[field] = entries.into();
        }
    }
    let mut content = object.as_object().cloned().unwrap_or_default();
    content.remove("status");
    content.insert("metadata".to_owned(), metadata);
    content.into()
}

/// The checksums are stored, so this function must not change.
pub(crate) fn checksum(object: &Value) -> String {
    let mut content = content(object);
    if object["kind"] == "StatefulSet"
        && let Some(spec) = content["spec"].as_object_mut()
    {
        spec.retain(|field, _| !ADOPTED_FIELDS.contains(&field.as_str()));
    }
    let digest = Sha256::digest(content.to_string());
    // The prefix keeps YAML parsers from reading a number.
    format!("sha-{}", hex::encode(&digest[..CHECKSUM_BYTES]))
}

/// Returns the fields in which `live` differs from both `original` and `updated`: the edits that the update discards.
/// All three must have the server's defaults.
pub fn discarded(original: &Value, live: &Value, updated: &Value) -> Vec<String> {
    let mut paths = Vec::new();
    collect([original, live, updated].map(content).each_ref(), "", &mut paths);
    paths
}

fn collect(versions: [&Value; 3], path: &str, paths: &mut Vec<String>) {
    let [original, live, updated] = versions;
    if live == original || live == updated {
        return;
    }
    if versions.iter().all(|version| version.is_object()) {
        let keys: BTreeSet<_> =
            versions.iter().filter_map(|version| version.as_object()).flat_map(|map| map.keys()).collect();
        for key in keys.into_iter().filter(|key| ![MEMBERS, CEILING_KEY].contains(&key.as_str())) {
            collect(versions.map(|version| &version[key]), &format!("{path}.{key}"), paths);
        }
    } else if let [Some(original), Some(live), Some(updated)] = versions.map(by_name) {
        collect([&original, &live, &updated], path, paths);
    } else {
        paths.push(path.trim_start_matches('.').to_owned());
    }
}

/// Converts a list whose items have unique names to an object.
fn by_name(list: &Value) -> Option<Value> {
    let items = list.as_array()?;
    let named = items.iter().filter_map(|item| Some((item["name"].as_str()?.to_owned(), item.clone())));
    let named = serde_json::Map::from_iter(named);
    (named.len() == items.len()).then(|| named.into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn key_of_a_ceiling_is_no_edit() {
        let generated = json!({"kind": "ConfigMap", "metadata": {}, "data": {"script": "x"}});
        let live = json!({"kind": "ConfigMap", "metadata": {}, "data": {"script": "x", "own": "y", CEILING_KEY: "90 1"}});
        assert_eq!(discarded(&generated, &live, &generated), ["data.own"]);
    }
}
