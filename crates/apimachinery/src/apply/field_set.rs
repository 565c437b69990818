//! Sets of fields, kept as the JSON that FieldsV1 is (upstream: `fieldpath/{set,serialize}.go`).
//!
//! A key is a step, its value what stands below it. `{}` is a field of the set with nothing below; where fields
//! below belong to the set too, `".": {}` says that the field itself does. A step that leads nowhere never stands.

use serde_json::{Map, Value};

use super::path::{self, SELF_KEY};

/// A set of fields of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FieldSet(pub(super) Map<String, Value>);

/// FieldsV1 that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "fieldsV1: {0:?} is no step of a path: it must begin with f:, k:, v: or i:, and an object must follow"
)]
pub(super) struct MalformedFieldsV1(pub(super) String);

impl FieldSet {
    /// Reads FieldsV1. An error when a key is no step, or a value no object.
    pub(super) fn parse(fields: &Value) -> Result<Self, MalformedFieldsV1> {
        let Value::Object(fields) = fields else { return Err(MalformedFieldsV1(fields.to_string())) };
        let mut out = Map::new();
        for (step, children) in fields.iter().filter(|(step, _)| *step != SELF_KEY) {
            let Value::Object(entries) = children else { return Err(MalformedFieldsV1(step.clone())) };
            let canonical = path::canonical(step).ok_or_else(|| MalformedFieldsV1(step.clone()))?;
            let node = Node {
                member: entries.is_empty() || entries.contains_key(SELF_KEY),
                children: Self::parse(children)?.0,
            };
            node.insert_into(&mut out, canonical);
        }
        Ok(Self(out))
    }

    /// The set as FieldsV1.
    pub(super) fn into_value(self) -> Value {
        Value::Object(self.0)
    }

    /// Whether no field belongs to it.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the fields of the other.
    pub(super) fn add(&mut self, other: &Self) {
        add(&mut self.0, &other.0);
    }

    /// Takes out the fields that the other has. A field below one that the other has stays.
    pub(super) fn subtract(&mut self, other: &Self) {
        subtract(&mut self.0, &other.0);
    }

    /// The fields of either.
    pub(super) fn union(&self, other: &Self) -> Self {
        let mut out = self.clone();
        out.add(other);
        out
    }

    /// The fields that the other does not have. A field below one that the other has stays.
    pub(super) fn difference(&self, other: &Self) -> Self {
        let mut out = self.clone();
        out.subtract(other);
        out
    }

    /// The fields of both.
    pub(super) fn intersection(&self, other: &Self) -> Self {
        self.difference(&self.difference(other))
    }

    /// The paths of its fields, as conflicts show them, in order.
    pub(super) fn paths(&self) -> Vec<String> {
        fn collect(fields: &Map<String, Value>, prefix: &str, out: &mut Vec<String>) {
            for (step, children) in fields.iter().filter(|(step, _)| *step != SELF_KEY) {
                let field_path = format!("{prefix}{}", path::display(step));
                if is_member(children) {
                    out.push(field_path.clone());
                }
                if let Value::Object(children) = children {
                    collect(children, &field_path, out);
                }
            }
        }
        let mut out = Vec::new();
        collect(&self.0, "", &mut out);
        out
    }
}

/// Whether a field whose value in the JSON is this belongs to the set, and not only fields below it.
pub(super) fn is_member(children: &Value) -> bool {
    children.as_object().is_none_or(|fields| fields.is_empty() || fields.contains_key(SELF_KEY))
}

/// A field under construction.
#[derive(Debug, Default)]
pub(super) struct Node {
    /// The field itself belongs to the set.
    pub(super) member: bool,
    /// What belongs to it below.
    pub(super) children: Map<String, Value>,
}

impl Node {
    /// A field with nothing below.
    pub(super) fn leaf() -> Self {
        Self { member: true, children: Map::new() }
    }

    /// Whether nothing of it belongs to the set.
    pub(super) fn is_empty(&self) -> bool {
        !self.member && self.children.is_empty()
    }

    /// Puts it among the fields of its parent, if anything of it belongs to the set.
    pub(super) fn insert_into(mut self, parent: &mut Map<String, Value>, step: String) {
        if self.is_empty() {
            return;
        }
        if self.member && !self.children.is_empty() {
            self.children.insert(SELF_KEY.to_owned(), Value::Object(Map::new()));
        }
        parent.insert(step, Value::Object(self.children));
    }
}

fn add(fields: &mut Map<String, Value>, others: &Map<String, Value>) {
    for (step, theirs) in others.iter().filter(|(step, _)| *step != SELF_KEY) {
        match (fields.get_mut(step), theirs) {
            (Some(ours), Value::Object(their_children)) => {
                let member = is_member(ours) || is_member(theirs);
                update_children(ours, member, |children| add(children, their_children));
            }
            _ => {
                fields.insert(step.clone(), theirs.clone());
            }
        }
    }
}

fn subtract(fields: &mut Map<String, Value>, others: &Map<String, Value>) {
    for (step, theirs) in others.iter().filter(|(step, _)| *step != SELF_KEY) {
        let (Some(ours), Value::Object(their_children)) = (fields.get_mut(step), theirs) else { continue };
        let member = is_member(ours) && !is_member(theirs);
        if !update_children(ours, member, |children| subtract(children, their_children)) {
            fields.remove(step);
        }
    }
}

/// Changes what stands below a field, and says whether the field itself belongs to the set from now on. Whether
/// anything of it is left.
fn update_children(field: &mut Value, member: bool, change: impl FnOnce(&mut Map<String, Value>)) -> bool {
    let Value::Object(children) = field else { return member };
    children.remove(SELF_KEY);
    change(children);
    let is_non_empty = member || !children.is_empty();
    if member && !children.is_empty() {
        children.insert(SELF_KEY.to_owned(), Value::Object(Map::new()));
    }
    is_non_empty
}
