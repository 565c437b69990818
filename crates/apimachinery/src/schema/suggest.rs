//! What somebody probably meant who wrote a field that a type does not have.

use std::fmt;

use crate::spelling;

use super::{ElementType, FieldShape, Schema, TypeId};

/// How many structs below the wrong place are looked into for the field.
const MAX_DEPTH: usize = 3;

/// What was probably meant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Suggestion {
    /// A field with nearly the same name.
    Similar(&'static str),
    /// A field of just this name, further inside.
    Nested(String),
}

impl fmt::Display for Suggestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Similar(name) => write!(f, "did you mean {name:?}?"),
            Self::Nested(path) => write!(f, "did you mean {path:?}, further inside?"),
        }
    }
}

impl Suggestion {
    pub(super) fn find(schema: &Schema, type_id: TypeId, unknown: &str) -> Option<Self> {
        let similar = spelling::nearest(unknown, schema.fields(type_id).iter().map(|field| field.name));
        if let Some(name) = similar {
            return Some(Self::Similar(name));
        }
        (1..=MAX_DEPTH).find_map(|depth| find_nested(schema, type_id, unknown, depth)).map(Self::Nested)
    }
}

/// The path, `depth` structs down, of a field called `name`.
fn find_nested(schema: &Schema, type_id: TypeId, name: &str, depth: usize) -> Option<String> {
    schema.fields(type_id).iter().find_map(|field| {
        let FieldShape::One(ElementType::Type(inner)) = field.shape else { return None };
        let rest = match depth {
            1 => schema.field(inner, name)?.name.to_owned(),
            _ => find_nested(schema, inner, name, depth - 1)?,
        };
        Some(format!("{}.{rest}", field.name))
    })
}
