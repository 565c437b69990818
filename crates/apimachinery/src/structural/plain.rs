//! Which words a schema may use, and together with which others (upstream:
//! `ValidateCustomResourceDefinitionOpenAPISchema` in `apiextensions/validation/validation.go`).

use serde_json::Value;

use super::limits::is_full;
use super::{META, Node};
use crate::field::{FieldError, Path};

/// The values of `type`.
const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];

/// Words of JSON Schema that definitions may not use.
const UNSUPPORTED: [&str; 6] =
    ["id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"];

/// Where a schema stands.
#[derive(Clone, Copy, Default)]
struct Place<'a> {
    is_root: bool,
    /// Inside the metadata of an object.
    in_meta: bool,
    /// Why there may be no default; empty where there may be.
    no_defaults: &'a str,
}

pub(super) fn check(schema: &Value, path: &Path) -> Vec<FieldError> {
    let mut errors = Vec::new();
    walk(Node(schema), path, Place { is_root: true, ..Place::default() }, &mut errors);
    errors
}

fn walk(node: Node<'_>, path: &Path, place: Place<'_>, errors: &mut Vec<FieldError>) {
    words(node, path, place, errors);
    let below = Place { is_root: false, ..place };
    if let Some(Some(inside)) = node.additional() {
        let reason = "inside additionalProperties applying to object metadata";
        let place = if place.in_meta { Place { no_defaults: reason, ..below } } else { below };
        walk(inside, &path.child("additionalProperties"), place, errors);
    }
    for (name, property) in node.properties().into_iter().flatten() {
        let is_meta = (place.is_root || node.is_embedded()) && META.contains(&name.as_str());
        let reason = format!("in top-level {name}");
        let mut place = Place { in_meta: below.in_meta || is_meta, ..below };
        if is_meta && node.0.as_object().is_some() && path_is_root(path) {
            place.no_defaults = &reason;
        }
        walk(Node(property), &path.child("properties").key(name), place, errors);
    }
    if let Some(not) = node.0.get("not") {
        walk(Node(not), &path.child("not"), below, errors);
    }
    for word in ["allOf", "oneOf", "anyOf"] {
        for (at, inner) in node.list(word).iter().enumerate() {
            walk(Node(inner), &path.child(word).index(at), below, errors);
        }
    }
    if let Some(items) = node.items().filter(|items| items.0.is_object()) {
        walk(items, &path.child("items"), below, errors);
    }
    lists(node, path, errors);
}

/// The whole schema's own path ends so.
fn path_is_root(path: &Path) -> bool {
    path.as_str().ends_with("openAPIV3Schema")
}

fn words(node: Node<'_>, path: &Path, place: Place<'_>, errors: &mut Vec<FieldError>) {
    let mut forbid = |word: &str, why: &str| errors.push(FieldError::forbidden(&path.child(word), why));
    if node.0.get("default").is_some_and(|default| !default.is_null()) && !place.no_defaults.is_empty() {
        forbid("default", &format!("must not be set {}", place.no_defaults));
    }
    for word in UNSUPPORTED.iter().filter(|word| node.is_set(word)) {
        forbid(word, &format!("{word} is not supported"));
    }
    if node.0.get("items").is_some_and(Value::is_array) {
        forbid("items", "items must be a schema object and not an array");
    }
    if place.in_meta && node.is_embedded() {
        forbid("x-kubernetes-embedded-resource", "must not be used inside of resource meta");
    }
    if node.says("uniqueItems") {
        let why = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        forbid("uniqueItems", why);
    }
    if node.properties().is_some_and(|all| !all.is_empty())
        && node.0.get("additionalProperties").is_some_and(|additional| *additional != Value::Bool(true))
    {
        forbid("additionalProperties", "additionalProperties and properties are mutual exclusive");
    }
    let type_name = node.type_name();
    if type_name == "null" {
        forbid("type", "type cannot be set to null, use nullable as an alternative");
    } else if !type_name.is_empty() && !TYPES.contains(&type_name) {
        errors.push(FieldError::not_supported(&path.child("type"), type_name, &TYPES));
    }
    let preserve = "x-kubernetes-preserve-unknown-fields";
    if node.0.get(preserve) == Some(&Value::Bool(false)) {
        errors.push(FieldError::invalid(&path.child(preserve), false, "must be true or undefined"));
    }
    let map_type = node.text("x-kubernetes-map-type");
    if !map_type.is_empty() {
        must_be(node, path, "object", "x-kubernetes-map-type", errors);
        if !matches!(map_type, "atomic" | "granular") {
            let at = path.child("x-kubernetes-map-type");
            errors.push(FieldError::not_supported(&at, map_type, &["atomic", "granular"]));
        }
    }
}

/// What a word needs the type to be.
fn must_be(node: Node<'_>, path: &Path, wanted: &str, word: &str, errors: &mut Vec<FieldError>) {
    let (at, words) = (path.child("type"), format!("must be {wanted} if {word} is specified"));
    match node.type_name() {
        is if is == wanted => {}
        "" => errors.push(FieldError::required(&at, words)),
        other => errors.push(FieldError::invalid(&at, other, words)),
    }
}

fn lists(node: Node<'_>, path: &Path, errors: &mut Vec<FieldError>) {
    const TYPE: &str = "x-kubernetes-list-type";
    const KEYS: &str = "x-kubernetes-list-map-keys";
    let (list_type, keys) = (node.list_type(), node.list_map_keys().collect::<Vec<&str>>());
    if !keys.is_empty() && list_type != "map" {
        let words = "must be map if x-kubernetes-list-map-keys is non-empty";
        errors.push(match list_type {
            "" => FieldError::required(&path.child(TYPE), words),
            other => FieldError::invalid(&path.child(TYPE), other, words),
        });
    }
    if list_type.is_empty() {
        return;
    }
    must_be(node, path, "array", TYPE, errors);
    let (items, at) = (node.items(), path.child("items"));
    match list_type {
        "atomic" => {}
        "set" => {
            let (is_split, word) = match items.map(Node::type_name) {
                Some("array") => (items.is_some_and(|i| !matches!(i.list_type(), "" | "atomic")), TYPE),
                Some("object") => (items.is_some_and(|i| !i.is_atomic_map()), "x-kubernetes-map-type"),
                _ => (false, TYPE),
            };
            if is_split {
                let words = "must be atomic as item of a list with x-kubernetes-list-type=set";
                let said = items.map(|items| items.text(word)).unwrap_or_default();
                errors.push(FieldError::invalid(&at.child(word), said, words));
            }
        }
        "map" if keys.is_empty() => {
            let words = "must not be empty if x-kubernetes-list-type is map";
            errors.push(FieldError::required(&path.child(KEYS), words));
        }
        "map" => match items {
            None => {
                errors.push(FieldError::required(&at, "must have a schema if x-kubernetes-list-type is map"));
            }
            Some(items) => map_items(items, &keys, path, errors),
        },
        other => errors.push(FieldError::not_supported(&path.child(TYPE), other, &["atomic", "set", "map"])),
    }
    if let Some(items) = items.filter(|items| items.is_nullable() && matches!(list_type, "set" | "map")) {
        let words = format!("cannot be nullable when x-kubernetes-list-type is {list_type}");
        errors.extend(items.is_nullable().then(|| FieldError::forbidden(&at.child("nullable"), words)));
    }
}

/// The items of a list of type `map`, and the fields that tell them apart.
fn map_items(items: Node<'_>, keys: &[&str], path: &Path, errors: &mut Vec<FieldError>) {
    let at = path.child("items");
    if !items.is_object() {
        let words = "must be object if parent array's x-kubernetes-list-type is map";
        errors.push(FieldError::invalid(&at.child("type"), items.type_name(), words));
    }
    let listed = || Value::from(keys.iter().map(|key| Value::from(*key)).collect::<Vec<Value>>());
    let list = path.child("x-kubernetes-list-map-keys");
    for (nth, key) in keys.iter().enumerate() {
        if is_full(errors) {
            return;
        }
        if keys[..nth].contains(key) {
            errors.push(FieldError::invalid(&list, listed(), "must not contain duplicate entries"));
        }
        let Some(field) = items.property(key) else {
            errors.push(FieldError::invalid(&list, listed(), "entries must all be names of item properties"));
            continue;
        };
        let place = at.child("properties").key(key);
        if field.is_list() || field.is_object() {
            let words = "must be a scalar type if parent array's x-kubernetes-list-type is map";
            errors.push(FieldError::invalid(&place.child("type"), field.type_name(), words));
        }
        if !items.list("required").iter().any(|name| name == key) && field.default().is_none() {
            let words = "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property";
            errors.push(FieldError::required(&place.child("default"), words));
        }
        if field.is_nullable() {
            let words = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable";
            errors.push(FieldError::forbidden(&place.child("nullable"), words));
        }
    }
}
