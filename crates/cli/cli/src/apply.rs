//! Client-side apply: computes a three-way patch from the last-applied annotation, the manifest and the live object.

use apimachinery::meta::ObjectExt;
use apimachinery::patch::three_way;
use apimachinery::schema::Schema;
use serde_json::Value;

use crate::api::PatchType;
use crate::error::Error;

/// The annotation that holds the last applied manifest (`k8s.io/api/core/v1.LastAppliedConfigAnnotation`).
pub(crate) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Returns the manifest with its last-applied annotation set, ready to send.
pub(crate) fn with_last_applied(manifest: &Value) -> Value {
    let mut bare = manifest.clone();
    annotations(&mut bare).remove(LAST_APPLIED);
    let mut annotated = bare.clone();
    annotations(&mut annotated).insert(LAST_APPLIED.to_owned(), encode(&bare).into());
    annotated
}

fn annotations(object: &mut Value) -> &mut serde_json::Map<String, Value> {
    let annotations = object.meta_mut().entry("annotations").or_insert(Value::Null);
    if !annotations.is_object() {
        *annotations = Value::Object(serde_json::Map::new());
    }
    annotations.as_object_mut().expect("made an object above")
}

/// Encodes JSON like Go, with HTML characters escaped and a trailing newline, so that alternating with kubectl causes
/// no diff.
fn encode(object: &Value) -> String {
    let mut out = String::new();
    for c in object.to_string().chars() {
        match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => out.push(c),
        }
    }
    out.push('\n');
    out
}

/// Returns the patch from `current` to the annotated manifest `desired`. It is empty if nothing changes.
///
/// # Errors
///
/// Fails if the annotation is invalid or a list item lacks its merge key.
pub(crate) fn patch(desired: &Value, current: &Value) -> Result<(PatchType, Value), Error> {
    let original: Value = match current.annotation(LAST_APPLIED) {
        None => Value::Object(serde_json::Map::new()),
        Some(text) => serde_json::from_str(text).map_err(|e| {
            Error::plain(format!("the annotation {LAST_APPLIED} is damaged ({e}): remove it"))
        })?,
    };
    let string_field = |field: &str| desired[field].as_str().unwrap_or_default();
    match Schema::builtin().gvk(string_field("apiVersion"), string_field("kind")) {
        Some(type_id) => {
            let patch = three_way::three_way_strategic(&original, desired, current, type_id)
                .map_err(|e| Error::plain(e.to_string()))?;
            Ok((PatchType::Strategic, patch))
        }
        None => Ok((PatchType::Merge, three_way::three_way_merge(&original, desired, current))),
    }
}

/// Whether a patch changes nothing.
pub(crate) fn is_empty(patch: &Value) -> bool {
    patch.as_object().is_some_and(serde_json::Map::is_empty)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn annotation_matches_kubectl() {
        let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "c", "namespace": "default"}, "data": {"run": "a && b > c"}});
        let annotated = with_last_applied(&manifest);
        assert_eq!(
            annotated.annotation(LAST_APPLIED),
            Some(
                "{\"apiVersion\":\"v1\",\"data\":{\"run\":\"a \\u0026\\u0026 b \\u003e c\"},\"kind\":\"ConfigMap\",\
                 \"metadata\":{\"annotations\":{},\"name\":\"c\",\"namespace\":\"default\"}}\n"
            )
        );
        assert_eq!(with_last_applied(&annotated), annotated);
    }

    #[test]
    fn reapplying_yields_empty_patch() {
        let desired = with_last_applied(
            &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"a": "1"}}),
        );
        let mut current = desired.clone();
        current.meta_mut().insert("uid".to_owned(), "u".into());
        let (patch_type, patch) = patch(&desired, &current).expect("a patch");
        assert_eq!(patch_type, PatchType::Strategic);
        assert!(is_empty(&patch), "{patch}");
    }

    #[test]
    fn removed_fields_are_deleted_and_unmanaged_fields_kept() {
        let manifest = |data: Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": data});
        let mut current = with_last_applied(&manifest(json!({"a": "1", "b": "2"})));
        current["data"]["theirs"] = "3".into();
        let desired = with_last_applied(&manifest(json!({"a": "1"})));
        let (_, patch) = patch(&desired, &current).expect("a patch");
        assert_eq!(patch["data"], json!({"b": null}));
    }

    #[test]
    fn invalid_annotation_is_reported() {
        let current = json!({"metadata": {"annotations": {LAST_APPLIED: "{"}}});
        let desired = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}});
        let error = patch(&desired, &current).expect_err("refused").to_string();
        assert!(error.contains("is damaged"), "{error}");
    }
}
