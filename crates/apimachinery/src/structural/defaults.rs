//! Fills in what a schema says of fields that nobody set (upstream: `schema/defaulting`).

use serde_json::Value;

use super::SchemaNode;

/// Drops nulls that the schema does not allow; those stay that a default takes the place of.
pub(super) fn drop_nulls(value: &mut Value, node: Option<SchemaNode<'_>>) {
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            let child = node.and_then(|node| node.field(name)).flatten();
            let should_drop =
                value.is_null() && child.is_some_and(|i| !i.is_nullable() && i.default().is_none());
            if !should_drop {
                drop_nulls(value, child);
            }
            !should_drop
        }),
        Value::Array(items) => {
            let child = node.and_then(SchemaNode::items);
            items.iter_mut().for_each(|item| drop_nulls(item, child));
        }
        _ => {}
    }
}

/// Sets what is absent, and what is null and may not be.
pub(super) fn apply_defaults(value: &mut Value, node: Option<SchemaNode<'_>>) {
    let Some(node) = node else { return };
    match value {
        Value::Object(fields) => {
            for (name, property) in node.properties().into_iter().flatten() {
                let property = SchemaNode(property);
                let Some(default) = property.default() else { continue };
                if fields.get(name).is_none_or(|value| value.is_null() && !property.is_nullable()) {
                    fields.insert(name.clone(), default.clone());
                }
            }
            for (name, value) in fields {
                if node.property(name).is_none() {
                    default_null(value, node.additional_properties().flatten());
                }
                apply_defaults(value, node.field(name).flatten());
            }
        }
        Value::Array(items) => {
            for item in items {
                default_null(item, node.items());
                apply_defaults(item, node.items());
            }
        }
        _ => {}
    }
}

/// An entry of a map or a list takes its default when it is null and may not be.
fn default_null(value: &mut Value, node: Option<SchemaNode<'_>>) {
    if let Some(node) = node.filter(|node| value.is_null() && !node.is_nullable()) {
        *value = node.default().cloned().unwrap_or_default();
    }
}
