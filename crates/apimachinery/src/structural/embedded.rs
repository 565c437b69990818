//! Objects within objects: where a schema says `x-kubernetes-embedded-resource`, a value says what it is, as any object
//! does (upstream: `schema/objectmeta`).

use serde_json::Value;

use super::Node;
use super::limits::is_full;
use crate::field::{FieldError, Path};
use crate::names;
use crate::schema::trail::Trail;
use crate::schema::{Schema, check as shape};

pub(super) fn check(object: &Value, root: Node<'_>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (name, value) in object.as_object().into_iter().flatten() {
        if let Some(Some(inside)) = root.field(name) {
            walk(value, inside, &Trail::top().field(name), &mut errors);
        }
    }
    errors
}

fn walk(value: &Value, node: Node<'_>, trail: &Trail<'_>, errors: &mut Vec<FieldError>) {
    match value {
        Value::Object(fields) => {
            if node.is_embedded() && !is_full(errors) {
                errors.extend(resource(value, &trail.path()));
            }
            for (name, value) in fields {
                if let Some(Some(inside)) = node.field(name) {
                    walk(value, inside, &trail.field(name), errors);
                }
            }
        }
        Value::Array(items) => {
            if let Some(inside) = node.items() {
                for (at, item) in items.iter().enumerate() {
                    walk(item, inside, &trail.index(at), errors);
                }
            }
        }
        _ => {}
    }
}

fn resource(object: &Value, path: &Path) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for field in ["apiVersion", "kind"] {
        let at = path.child(field);
        match &object[field] {
            Value::Null => errors.push(FieldError::required(&at, "")),
            Value::String(text) if text.is_empty() => {
                errors.push(FieldError::invalid(&at, "", "must not be empty"));
            }
            Value::String(text) if field == "apiVersion" && text.matches('/').count() > 1 => {
                let words = format!("unexpected GroupVersion string: {text}");
                errors.push(FieldError::invalid(&at, text.as_str(), words));
            }
            Value::String(text) if field == "kind" => {
                if let Err(why) = names::dns1035_label(&text.to_lowercase()) {
                    let words = format!("may have mixed case, but should otherwise match: {why}");
                    errors.push(FieldError::invalid(&at, text.as_str(), words));
                }
            }
            Value::String(_) => {}
            other => errors.push(FieldError::invalid(&at, other.clone(), "must be a string")),
        }
    }
    let metadata = &object["metadata"];
    if let Some(type_id) = Schema::builtin().type_named("meta.v1.ObjectMeta").filter(|_| !metadata.is_null())
    {
        let found = shape::check(metadata, type_id).errors;
        for mut error in found {
            if is_full(&errors) {
                break;
            }
            error.field = path.child("metadata").child(error.field.as_str());
            errors.push(error);
        }
    }
    errors
}
