//! Migrates field ownership from client-side to server-side apply, so that fields removed from a manifest are deleted
//! (`k8s.io/client-go/util/csaupgrade`).

use apimachinery::meta::ObjectExt;
use serde_json::{Map, Value, json};

use crate::apply::LAST_APPLIED;

/// The field manager that owns the last-applied annotation after `kubectl` switches to server-side apply. Keeping the
/// annotation allows switching back.
pub(crate) const LAST_APPLIED_MANAGER: &str = "kubectl-last-applied";

/// Returns the configuration for [`LAST_APPLIED_MANAGER`] to apply, unless an Apply manager already owns the
/// annotation.
pub(crate) fn last_applied_patch(object: &Value) -> Option<Value> {
    let text = object.annotation(LAST_APPLIED)?;
    if entries(object).iter().any(|entry| entry["operation"] == "Apply" && owns_annotation(entry)) {
        return None;
    }
    let mut metadata = json!({"name": object.name(), "annotations": {LAST_APPLIED: text}});
    if !object.namespace().is_empty() {
        metadata["namespace"] = object.namespace().into();
    }
    Some(json!({"apiVersion": object["apiVersion"], "kind": object["kind"], "metadata": metadata}))
}

/// Returns a JSON patch that transfers client-side apply's fields to `manager`, or `None` if there are none. The server
/// rejects the patch if the object has changed.
pub(crate) fn upgrade_managed_fields_patch(object: &Value, manager: &str) -> Option<Value> {
    let is_update = |entry: &Value| entry["operation"] == "Update" && entry["subresource"].is_null();
    let (old, mut kept): (Vec<Value>, Vec<Value>) =
        entries(object).iter().cloned().partition(|entry| is_update(entry) && owns_annotation(entry));
    if old.is_empty() {
        return None;
    }
    let is_new_owner = |entry: &&mut Value| {
        entry["operation"] == "Apply" && entry["manager"] == manager && entry["subresource"].is_null()
    };
    let new_owner = kept.iter_mut().find(is_new_owner)?;
    let version = new_owner["apiVersion"].clone();
    for entry in old.iter().filter(|entry| entry["apiVersion"] == version) {
        if let (Some(fields), Some(additional)) =
            (new_owner["fieldsV1"].as_object_mut(), entry["fieldsV1"].as_object())
        {
            merge_field_sets(fields, additional);
        }
    }
    Some(json!([
        {"op": "replace", "path": "/metadata/managedFields", "value": kept},
        {"op": "replace", "path": "/metadata/resourceVersion", "value": object.resource_version()},
    ]))
}

fn entries(object: &Value) -> &[Value] {
    object["metadata"]["managedFields"].as_array().map(Vec::as_slice).unwrap_or_default()
}

fn owns_annotation(entry: &Value) -> bool {
    !entry["fieldsV1"]["f:metadata"]["f:annotations"][format!("f:{LAST_APPLIED}")].is_null()
}

/// Merges one field set into another. An empty map marks an owned field; if the field also has children, a `.` key
/// marks it instead.
fn merge_field_sets(fields: &mut Map<String, Value>, additional: &Map<String, Value>) {
    for (name, children) in additional {
        match (fields.get_mut(name).and_then(Value::as_object_mut), children.as_object()) {
            (Some(existing), Some(children)) => {
                if existing.is_empty() != children.is_empty() {
                    existing.insert(".".to_owned(), json!({}));
                }
                merge_field_sets(existing, children);
            }
            _ => drop(fields.insert(name.clone(), children.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(manager: &str, operation: &str, fields: &Value) -> Value {
        json!({"manager": manager, "operation": operation, "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": fields})
    }

    #[test]
    fn server_side_manager_takes_over_client_side_fields() {
        let annotation = json!({".": {}, format!("f:{LAST_APPLIED}"): {}});
        let mut status = entry("node", "Update", &json!({"f:status": {}}));
        status["subresource"] = "status".into();
        let object = json!({"metadata": {"resourceVersion": "7", "managedFields": [
            entry("kubectl", "Apply", &json!({"f:data": {"f:a": {}}, "f:spec": {}})),
            entry("kubectl-client-side-apply", "Update",
                &json!({"f:data": {".": {}, "f:b": {}}, "f:spec": {"f:c": {}}, "f:metadata": {"f:annotations": annotation}})),
            entry("other", "Update", &json!({"f:data": {"f:theirs": {}}})),
            status,
        ]}});
        let patch = upgrade_managed_fields_patch(&object, "kubectl").expect("a patch");
        let managed = patch[0]["value"].as_array().expect("a list");
        let managers: Vec<_> =
            managed.iter().map(|entry| entry["manager"].as_str().unwrap_or_default()).collect();
        assert_eq!(managers, ["kubectl", "other", "node"]);
        let all = json!({"f:data": {".": {}, "f:a": {}, "f:b": {}}, "f:spec": {".": {}, "f:c": {}},
            "f:metadata": {"f:annotations": annotation}});
        assert_eq!(managed[0]["fieldsV1"], all);
        assert_eq!(patch[1]["value"], "7");
        assert_eq!(
            upgrade_managed_fields_patch(&json!({"metadata": {"managedFields": managed}}), "kubectl"),
            None
        );
    }
}
