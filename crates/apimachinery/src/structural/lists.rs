//! Lists that are sets or maps hold each item once (upstream: `schema/listtype`).

use std::collections::HashMap;

use serde_json::{Map, Value};

use super::Node;
use super::limits::is_full;
use crate::field::{FieldError, Path};
use crate::schema::trail::Trail;

pub(super) fn check(object: &Value, root: Node<'_>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    // What all objects have is checked as theirs.
    for (name, value) in object.as_object().into_iter().flatten().filter(|(name, _)| *name != "metadata") {
        if let Some(Some(inside)) = root.field(name) {
            walk(value, inside, &Trail::top().field(name), &mut errors);
        }
    }
    errors
}

fn walk(value: &Value, node: Node<'_>, trail: &Trail<'_>, errors: &mut Vec<FieldError>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                if let Some(inside) = node.property(name) {
                    walk(value, inside, &trail.field(name), errors);
                } else if let Some(Some(inside)) = node.additional() {
                    walk(value, inside, &trail.key(name), errors);
                }
            }
        }
        Value::Array(items) => {
            let path = || trail.path();
            match node.list_type() {
                "set" | "map" if is_full(errors) => return,
                "set" => errors.extend(doubles(items.iter().cloned(), &path)),
                "map" => errors.extend(check_map(items, node, &path)),
                _ => {}
            }
            if let Some(inside) = node.items() {
                for (at, item) in items.iter().enumerate() {
                    walk(item, inside, &trail.index(at), errors);
                }
            }
        }
        _ => {}
    }
}

fn check_map(items: &[Value], node: Node<'_>, path: &dyn Fn() -> Path) -> Vec<FieldError> {
    if let Some(at) = items.iter().position(|item| !item.is_object() && !item.is_null()) {
        let words = "must be an object for an array of list-type map";
        return vec![FieldError::invalid(&path().index(at), items[at].clone(), words)];
    }
    let keys = |item: &Value| -> Value {
        let keys = node.list_map_keys().filter_map(|key| Some((key.to_owned(), item.get(key)?.clone())));
        keys.collect::<Map<String, Value>>().into()
    };
    doubles(items.iter().map(keys), path)
}

/// The second appearance of each value that stands several times.
fn doubles(values: impl Iterator<Item = Value>, path: &dyn Fn() -> Path) -> Vec<FieldError> {
    let mut seen: HashMap<String, usize> = HashMap::new();
    let mut errors = Vec::new();
    for (at, value) in values.enumerate() {
        let times = seen.entry(value.to_string()).or_default();
        *times += 1;
        if *times == 2 && !is_full(&errors) {
            errors.push(FieldError::duplicate(&path().index(at), value));
        }
    }
    errors
}
