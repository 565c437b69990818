//! Fields taken out of an object (upstream: `typed/remove.go`).

use serde_json::{Map, Value};

use super::field_set::{FieldSet, is_member};
use super::merge_strategy::MergeStrategy;
use super::path::{self, SELF_KEY};

/// The value without the fields of the set. What nothing is left of stays, empty: to have an empty `securityContext` is
/// not the same as to have none.
pub(super) fn remove(value: &Value, fields: &FieldSet, strategy: MergeStrategy<'_>) -> Value {
    remove_fields(value, &fields.0, strategy)
}

fn remove_fields(value: &Value, fields: &Map<String, Value>, strategy: MergeStrategy<'_>) -> Value {
    // What is left of a value whose step is this; `None` when it goes.
    let remainder = |step: &str, value: &Value| match fields.get(step) {
        Some(children) if is_member(children) => None,
        Some(Value::Object(children)) => Some(remove_fields(value, children, strategy.descend(step))),
        _ => Some(value.clone()),
    };
    match (strategy, value) {
        (MergeStrategy::Fields(_), Value::Object(entries)) if !entries.is_empty() => {
            let kept = entries.iter().filter_map(|(name, value)| {
                remainder(&path::field(name), value).map(|value| (name.clone(), value))
            });
            Value::Object(kept.collect())
        }
        (MergeStrategy::Set | MergeStrategy::Keyed(_), Value::Array(items)) if !items.is_empty() => {
            let step = |item: &Value| strategy.path_element(item).unwrap_or_default();
            Value::Array(items.iter().filter_map(|item| remainder(&step(item), item)).collect())
        }
        _ => value.clone(),
    }
}

/// The set, and each named field that something of the set stands below; entries of maps and items of lists are
/// not (upstream: `Set.EnsureNamedFieldsAreMembers`).
pub(super) fn with_named_fields(fields: &FieldSet, strategy: MergeStrategy<'_>) -> FieldSet {
    FieldSet(mark_named_fields(&fields.0, strategy))
}

fn mark_named_fields(fields: &Map<String, Value>, strategy: MergeStrategy<'_>) -> Map<String, Value> {
    let mut out = Map::new();
    for (step, children) in fields {
        let mut entries = children
            .as_object()
            .map(|children| mark_named_fields(children, strategy.descend(step)))
            .unwrap_or_default();
        let is_named = path::field_name(step).is_some_and(|name| strategy.is_named_field(name));
        if is_named && !entries.is_empty() {
            entries.insert(SELF_KEY.to_owned(), Value::Object(Map::new()));
        }
        out.insert(step.clone(), Value::Object(entries));
    }
    out
}
