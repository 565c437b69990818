//! The rules for recreating a workload's objects, which restores and `stead move` share.

pub mod accounts;
pub mod addresses;
pub mod clean;
pub mod dependencies;
pub mod ownership;

use apimachinery::meta::ObjectExt;
use serde_json::Value;

/// Returns the object's kind.
pub fn kind(object: &Value) -> &str {
    object["kind"].as_str().unwrap_or_default()
}

/// Returns a name such as `secret/db`.
pub fn id(object: &Value) -> String {
    format!("{}/{}", kind(object).to_lowercase(), object.name())
}

pub(crate) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns the items of a field that is a list.
pub fn items<'v>(object: &'v mut Value, field: &str) -> impl Iterator<Item = &'v mut Value> + use<'v> {
    object.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Removes fields from an object.
pub fn remove(object: &mut Value, fields: &[&str]) {
    if let Some(object) = object.as_object_mut() {
        object.retain(|field, _| !fields.contains(&field.as_str()));
    }
}
