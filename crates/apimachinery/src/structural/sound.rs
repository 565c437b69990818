//! Which schemas are structural: each field has one place that says what it is, and what stands in `allOf`, `anyOf`,
//! `oneOf` and `not` only restricts its values (upstream: `schema/validation.go`, `complete.go`,
//! `defaulting/validation.go`).

use serde_json::{Value, json};

use super::patterns::Pattern;
use super::rules::{self, Rules};
use super::{META, Node, check, embedded, limits, plain, prune};
use crate::field::{FieldError, Path};

/// What is wrong with the schema that stands at `path` in a definition.
pub fn check_schema(schema: &Value, path: &Path) -> Vec<FieldError> {
    if let Some(error) = limits::check_paths(schema, path) {
        return vec![error];
    }
    let mut errors = Vec::new();
    if Node(schema).is_nullable() {
        let at = Path::new(&format!("{path}.nullable"));
        errors.push(FieldError::forbidden(&at, "nullable cannot be true at the root"));
    }
    let mut form = Vec::new();
    shape(Node(schema), Level::Root, path, &mut form);
    // Upstream requires restricted fields to be declared only for the combinators at the root.
    restrictions(Node(schema), Some(Node(schema)), path, path, &mut form);
    if form.is_empty() {
        defaults(Node(schema), false, path, &mut form);
    }
    form.sort_by_cached_key(ToString::to_string);
    errors.extend(form);
    errors.extend(plain::check(schema, path));
    if errors.is_empty() {
        // Of another schema nobody knows what its rules are about.
        errors = rules::check_rules(Node(schema), path);
    }
    errors
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Item,
    Field,
}

fn shape(node: Node<'_>, level: Level, path: &Path, errors: &mut Vec<FieldError>) {
    if node.is_list() && node.items().is_none() {
        errors.push(FieldError::required(&path.child("items"), "must be specified"));
    }
    if let Some(items) = node.items().filter(|items| items.0.is_object()) {
        shape(items, Level::Item, &path.child("items"), errors);
    }
    for (name, property) in node.properties().into_iter().flatten() {
        shape(Node(property), Level::Field, &path.child("properties").key(name), errors);
    }
    if let Some(additional) = node.additional() {
        let at = path.child("additionalProperties");
        if level == Level::Root {
            errors.push(FieldError::forbidden(&at, "must not be used at the root"));
        }
        if node.is_embedded() {
            errors.push(FieldError::forbidden(
                &at,
                "must not be used if x-kubernetes-embedded-resource is set",
            ));
        }
        if let Some(inside) = additional {
            shape(inside, Level::Field, &at, errors);
        }
    }
    for word in ["x-kubernetes-preserve-unknown-fields", "x-kubernetes-embedded-resource"] {
        if node.is_int_or_string() && node.says(word) {
            let words = "must be false if x-kubernetes-int-or-string is true";
            errors.push(FieldError::invalid(&path.child(word), true, words));
        }
    }
    nested_in(node, path, true, errors);
    type_of(node, level, path, errors);
    if level == Level::Root || node.is_embedded() {
        metadata(node, level, path, errors);
    }
    if node.is_embedded() && !node.preserves() && node.properties().is_none_or(serde_json::Map::is_empty) {
        let words = "must not be empty if x-kubernetes-embedded-resource is true without \
            x-kubernetes-preserve-unknown-fields";
        errors.push(FieldError::required(&path.child("properties"), words));
    }
}

fn type_of(node: Node<'_>, level: Level, path: &Path, errors: &mut Vec<FieldError>) {
    let (at, is) = (path.child("type"), node.type_name());
    if node.is_embedded() && is != "object" {
        let words = "must be object if x-kubernetes-embedded-resource is true";
        errors.push(match is {
            "" => FieldError::required(&at, words),
            other => FieldError::invalid(&at, other, words),
        });
    } else if is.is_empty() && !node.is_int_or_string() && !node.preserves() {
        let words = match level {
            Level::Root => "must not be empty at the root",
            Level::Item => "must not be empty for specified array items",
            Level::Field => "must not be empty for specified object fields",
        };
        errors.push(FieldError::required(&at, words));
    }
    if level == Level::Root && !is.is_empty() && is != "object" {
        errors.push(FieldError::invalid(&at, is, "must be object at the root"));
    }
}

/// What a schema says of `apiVersion`, `kind` and `metadata`, which are the same for all objects.
fn metadata(node: Node<'_>, level: Level, path: &Path, errors: &mut Vec<FieldError>) {
    for (name, wanted) in [(META[0], "string"), (META[1], "string"), (META[2], "object")] {
        let Some(property) = node.property(name) else { continue };
        let at = path.child("properties").key(name);
        if property.type_name() != wanted {
            let words = format!("must be {wanted}");
            errors.push(FieldError::invalid(&at.child("type"), property.type_name(), words));
        }
        if name != "metadata" || level != Level::Root {
            continue;
        }
        let is_name = |name: &String| matches!(name.as_str(), "name" | "generateName");
        let only_names = property.properties().is_none_or(|all| all.keys().all(is_name));
        let others = property.0.as_object().into_iter().flatten();
        let mut others = others.filter(|(word, _)| {
            property.is_set(word) && !matches!(word.as_str(), "type" | "properties" | "default")
        });
        if !only_names || others.next().is_some() {
            let words = "must not specify anything other than name and generateName, but metadata is implicitly specified";
            errors.push(FieldError::forbidden(&at, words));
        }
    }
}

/// The schemas that only restrict values. `may_name_types`: here `anyOf` may say that a value is an integer or a
/// string.
fn nested_in(node: Node<'_>, path: &Path, may_name_types: bool, errors: &mut Vec<FieldError>) {
    let both = json!([{"type": "integer"}, {"type": "string"}]);
    for word in ["anyOf", "allOf", "oneOf"] {
        if word == "anyOf" && may_name_types && node.0.get("anyOf") == Some(&both) {
            continue;
        }
        for (at, inner) in node.list(word).iter().enumerate() {
            let may_name_types = may_name_types && word == "allOf" && at == 0;
            nested(Node(inner), &path.child(word).index(at), may_name_types, errors);
        }
    }
    if let Some(not) = node.0.get("not") {
        nested(Node(not), &path.child("not"), false, errors);
    }
    let pattern = node.text("pattern");
    if let Err(error) = Pattern::parse(pattern) {
        let words = format!("must be a valid regular expression, but isn't: {error}");
        errors.push(FieldError::invalid(&path.child("pattern"), pattern, words));
    }
}

fn nested(node: Node<'_>, path: &Path, may_name_types: bool, errors: &mut Vec<FieldError>) {
    const FORBIDDEN: [(&str, &str); 12] = [
        ("type", "must be empty to be structural"),
        ("additionalProperties", "must be undefined to be structural"),
        ("default", "must be undefined to be structural"),
        ("title", "must be empty to be structural"),
        ("description", "must be empty to be structural"),
        ("nullable", "must be false to be structural"),
        ("x-kubernetes-preserve-unknown-fields", "must be false to be structural"),
        ("x-kubernetes-embedded-resource", "must be false to be structural"),
        ("x-kubernetes-int-or-string", "must be false to be structural"),
        ("x-kubernetes-list-map-keys", "must be empty to be structural"),
        ("x-kubernetes-list-type", "must be undefined to be structural"),
        ("x-kubernetes-map-type", "must be undefined to be structural"),
    ];
    nested_in(node, path, may_name_types, errors);
    if let Some(items) = node.items() {
        nested(items, &path.child("items"), false, errors);
    }
    for (name, property) in node.properties().into_iter().flatten() {
        let at = path.child("properties").key(name);
        if name == "metadata" {
            errors.push(FieldError::forbidden(&at, "must not be specified in a nested context"));
        }
        nested(Node(property), &at, false, errors);
    }
    for (word, why) in FORBIDDEN {
        if node.is_set(word) {
            errors.push(FieldError::forbidden(&path.child(word), why));
        }
    }
}

/// `node`: what restricts; `of`: the schema of what it restricts.
fn restrictions(node: Node<'_>, of: Option<Node<'_>>, at: &Path, place: &Path, errors: &mut Vec<FieldError>) {
    for word in ["allOf", "anyOf", "oneOf"] {
        for (nth, inner) in node.list(word).iter().enumerate() {
            restriction(Node(inner), of, at, &place.child(word).index(nth), errors);
        }
    }
    if let Some(not) = node.0.get("not") {
        restriction(Node(not), of, at, &place.child("not"), errors);
    }
}

fn restriction(node: Node<'_>, of: Option<Node<'_>>, at: &Path, place: &Path, errors: &mut Vec<FieldError>) {
    let Some(known) = of else {
        errors.push(FieldError::required(at, format!("because it is defined in {place}")));
        return;
    };
    restrictions(node, of, at, place, errors);
    if let Some(items) = node.items() {
        restriction(items, known.items(), &at.child("items"), &place.child("items"), errors);
    }
    for (name, property) in node.properties().into_iter().flatten() {
        let (at, place) = (at.child("properties").key(name), place.child("properties").key(name));
        restriction(Node(property), known.property(name), &at, &place, errors);
    }
}

/// Validates defaults. As upstream, this skips `additionalProperties` and does not prune inside object metadata.
fn defaults(node: Node<'_>, in_meta: bool, path: &Path, errors: &mut Vec<FieldError>) {
    if let Some(default) = node.default().filter(|_| !limits::is_full(errors)) {
        let at = path.child("default");
        let mut pruned = json!({"default": default});
        let around = json!({"properties": {"default": node.0}});
        prune::prune(&mut pruned, Node(&around));
        if !in_meta && pruned["default"] != *default {
            errors.push(FieldError::invalid(&at, default.clone(), "must not have unknown fields"));
        }
        let inside =
            embedded::check(&json!({"default": default}), Node(&around)).into_iter().map(|mut error| {
                error.field = path.child(error.field.as_str());
                error
            });
        errors.extend(inside);
        let mut found = check::check(node, default, None, &at);
        if found.is_empty() {
            let rules = Rules::read(node, node.is_embedded());
            found = rules.map(|rules| rules.check(node, default, None, &at)).unwrap_or_default();
        }
        errors.extend(found);
    }
    if let Some(items) = node.items() {
        defaults(items, in_meta, &path.child("items"), errors);
    }
    for (name, property) in node.properties().into_iter().flatten() {
        let in_meta = in_meta || node.is_embedded() && name == "metadata";
        defaults(Node(property), in_meta, &path.child("properties").key(name), errors);
    }
}
