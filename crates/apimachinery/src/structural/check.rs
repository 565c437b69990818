//! Whether values are what a schema says, in upstream's words (`k8s.io/kube-openapi/pkg/validation`, and
//! `apiextensions-apiserver/pkg/apiserver/validation`, which makes errors of fields of what that finds).

use serde_json::{Map, Number, Value};

use super::limits::is_full;
use super::ratchet::{OldItems, is_unchanged};
use super::{Node, formats, patterns};
use crate::field::{FieldError, Path};
use crate::schema::trail::Trail;

/// Validates the value at `base`, except for the parts that are unchanged since `old`.
pub(super) fn check(node: Node<'_>, value: &Value, old: Option<&Value>, base: &Path) -> Vec<FieldError> {
    Checker { base }.value(node, value, old, &Trail::top()).errors
}

/// Reports nulls where the schema has a type and no default, and is not nullable.
pub(super) fn nulls(root: Node<'_>, object: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    Checker { base: &Path::root() }.nulls(Some(root), object, &Trail::top(), &mut errors);
    errors
}

/// What came of a comparison with a schema.
#[derive(Default)]
pub(super) struct Found {
    pub(super) errors: Vec<FieldError>,
    /// How much was right: of several schemas of which none fits, the one is told that fits best.
    pub(super) matched: usize,
    /// Whether further errors are discarded.
    pub(super) is_full: bool,
}

impl Found {
    pub(super) fn merge(&mut self, other: Self) {
        if !other.errors.is_empty() && !self.is_full {
            self.errors.extend(other.errors);
            self.is_full = is_full(&self.errors);
        }
        self.matched += other.matched;
    }

    /// Notes one comparison.
    fn note(&mut self, error: Option<FieldError>) {
        self.merge(Self {
            matched: usize::from(error.is_none()),
            errors: Vec::from_iter(error),
            is_full: false,
        });
    }
}

pub(super) struct Checker<'a> {
    base: &'a Path,
}

impl Checker<'_> {
    fn nulls(&self, node: Option<Node<'_>>, value: &Value, trail: &Trail<'_>, errors: &mut Vec<FieldError>) {
        let Some(node) = node else { return };
        match value {
            Value::Null if node.default().is_none() && !is_full(errors) => {
                errors.extend(self.wrong_type(node, value, trail));
            }
            Value::Object(fields) => {
                for (name, value) in fields {
                    self.nulls(node.field(name).flatten(), value, &trail.field(name), errors);
                }
            }
            Value::Array(items) => {
                for (at, item) in items.iter().enumerate().filter(|(_, item)| !item.is_null()) {
                    self.nulls(node.items(), item, &trail.index(at), errors);
                }
            }
            _ => {}
        }
    }

    pub(super) fn value(
        &self,
        node: Node<'_>,
        value: &Value,
        old: Option<&Value>,
        trail: &Trail<'_>,
    ) -> Found {
        let mut found = Found::default();
        if old.is_some_and(|old| is_unchanged(node, value, old)) {
            return found;
        }
        found.note(self.wrong_type(node, value, trail));
        if !value.is_null() {
            found.merge(self.nested(node, value, trail));
        }
        match value {
            Value::String(text) => self.string(node, text, trail, &mut found),
            Value::Number(number) => self.number(node, number, trail, &mut found),
            Value::Array(items) => self.list(node, items, old, trail, &mut found),
            _ => {}
        }
        let allowed = node.list("enum");
        if !allowed.is_empty() && !allowed.iter().any(|one| same(one, value)) {
            let words: Vec<String> = allowed
                .iter()
                .map(|one| one.as_str().map_or_else(|| one.to_string(), str::to_owned))
                .collect();
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            found.errors.push(FieldError::not_supported(&self.path(trail), value.clone(), &words));
        }
        if let Value::Object(fields) = value {
            self.fields(node, fields, old, trail, &mut found);
        }
        found
    }

    /// The field, as errors name it.
    pub(super) fn path(&self, trail: &Trail<'_>) -> Path {
        match trail.path() {
            path if path.as_str().is_empty() => self.base.clone(),
            path if path.as_str().starts_with('[') => Path::new(&format!("{}{path}", self.base)),
            path => self.base.child(path.as_str()),
        }
    }

    fn invalid(&self, trail: &Trail<'_>, value: impl Into<Value>, words: &str) -> FieldError {
        FieldError::invalid(&self.path(trail), value, format!("{} in body {words}", trail.path()))
    }

    fn wrong_type(&self, node: Node<'_>, value: &Value, trail: &Trail<'_>) -> Option<FieldError> {
        let wanted = if node.is_int_or_string() { "integer,string" } else { node.type_name() };
        let is = match value {
            _ if wanted.is_empty() => return None,
            Value::Null if node.is_nullable() => return None,
            Value::Null => "null",
            Value::Bool(_) => "boolean",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
            Value::Number(_) if wanted == "number" => return None,
            Value::Number(number) if is_whole(number) => "integer",
            Value::Number(_) => "number",
        };
        if wanted.split(',').any(|wanted| wanted == is) {
            return None;
        }
        let words = format!("{} in body must be of type {wanted}: {is:?}", trail.path());
        Some(FieldError::type_invalid(&self.path(trail), is, words))
    }

    fn string(&self, node: Node<'_>, text: &str, trail: &Trail<'_>, found: &mut Found) {
        // Of these only the first is told.
        let length = text.chars().count() as u64;
        let pattern = node.text("pattern");
        let error = if let Some(max) = limit(node, "maxLength").filter(|max| length > *max) {
            Some(FieldError::too_long(&self.path(trail), usize::try_from(max).unwrap_or(usize::MAX)))
        } else if let Some(min) = limit(node, "minLength").filter(|min| length < *min) {
            Some(self.invalid(trail, text, &format!("should be at least {min} chars long")))
        } else if !pattern.is_empty() && !patterns::matches(pattern, text) {
            Some(self.invalid(trail, text, &format!("should match '{pattern}'")))
        } else {
            None
        };
        found.note(error);
        let format = node.text("format");
        if formats::is_known(format) {
            let error = (!formats::fits(format, text)).then(|| {
                let words = format!("{} in body must be of type {format}: {text:?}", trail.path());
                FieldError::type_invalid(&self.path(trail), text, words)
            });
            found.note(error);
        }
    }

    fn number(&self, node: Node<'_>, number: &Number, trail: &Trail<'_>, found: &mut Found) {
        let (value, shown) = (number.as_f64().unwrap_or_default(), Value::Number(number.clone()));
        let (type_name, format) = (node.type_name(), node.text("format"));
        let overflows = match (type_name, format) {
            ("integer", "int32") => value < f64::from(i32::MIN) || value > f64::from(i32::MAX),
            ("number", "float") => (value as f32).is_infinite(),
            _ => false,
        };
        if overflows {
            let words =
                format!("Checked value must be of type {type_name} with format {format} in {}", trail.path());
            found.errors.push(nowhere(words));
        }
        let bound = |word: &str| node.0.get(word).and_then(Value::as_f64);
        let multiple = bound("multipleOf").filter(|factor| *factor > 0.0 && !is_multiple(value, *factor));
        let above =
            bound("maximum").filter(|max| value > *max || value == *max && node.says("exclusiveMaximum"));
        let below =
            bound("minimum").filter(|min| value < *min || value == *min && node.says("exclusiveMinimum"));
        let than = |word: &str, excluded: &str, bound: f64| match node.says(excluded) {
            true => format!("should be {word} than {bound}"),
            false => format!("should be {word} than or equal to {bound}"),
        };
        let words = [
            multiple.map(|factor| format!("should be a multiple of {factor}")),
            below.map(|min| than("greater", "exclusiveMinimum", min)),
            above.map(|max| than("less", "exclusiveMaximum", max)),
        ];
        found.matched += usize::from(words.iter().all(Option::is_none));
        found.errors.extend(words.iter().flatten().map(|words| self.invalid(trail, shown.clone(), words)));
    }

    fn list(
        &self,
        node: Node<'_>,
        items: &[Value],
        old: Option<&Value>,
        trail: &Trail<'_>,
        found: &mut Found,
    ) {
        if let Some(inside) = node.items() {
            let old = OldItems::new(node, old);
            for (at, item) in items.iter().enumerate() {
                if found.is_full {
                    return;
                }
                found.merge(self.value(inside, item, old.get(item), &trail.index(at)));
            }
        }
        let count = items.len() as u64;
        if let Some(min) = limit(node, "minItems").filter(|min| count < *min) {
            found.errors.push(self.invalid(trail, count, &format!("should have at least {min} items")));
        }
        if let Some(max) = limit(node, "maxItems").filter(|max| count > *max) {
            found.errors.push(FieldError::too_many(&self.path(trail), items.len(), to_usize(max)));
        }
        found.matched += 1;
    }

    fn fields(
        &self,
        node: Node<'_>,
        fields: &Map<String, Value>,
        old: Option<&Value>,
        trail: &Trail<'_>,
        found: &mut Found,
    ) {
        let count = fields.len() as u64;
        if let Some(min) = limit(node, "minProperties").filter(|min| count < *min) {
            found.errors.push(self.invalid(trail, count, &format!("should have at least {min} properties")));
        }
        if let Some(max) = limit(node, "maxProperties").filter(|max| count > *max) {
            found.errors.push(FieldError::too_many(&self.path(trail), fields.len(), to_usize(max)));
        }
        for (name, value) in fields {
            if let Some(Some(inside)) = node.field(name).filter(|_| !found.is_full) {
                // The old object was converted to the request's version, so its type always looks unchanged.
                let is_type =
                    || matches!(name.as_str(), "apiVersion" | "kind") && self.path(trail) == Path::root();
                let old = old.and_then(|old| old.get(name)).filter(|_| !is_type());
                found.merge(self.value(inside, value, old, &trail.field(name)));
            }
        }
        for name in node.list("required").iter().filter_map(Value::as_str) {
            let here = trail.field(name);
            let is_missing = !found.is_full && !fields.contains_key(name);
            found.note(is_missing.then(|| FieldError::required(&self.path(&here), "")));
        }
    }
}

/// An error that upstream tells of no field.
pub(super) fn nowhere(words: String) -> FieldError {
    FieldError::invalid(&Path::new("<nil>"), "", words)
}

fn limit(node: Node<'_>, word: &str) -> Option<u64> {
    node.0.get(word).and_then(Value::as_u64)
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

fn is_whole(number: &Number) -> bool {
    number.is_i64() || number.as_f64().is_some_and(|n| n.fract() == 0.0 && n.abs() < 2_f64.powi(53))
}

fn is_multiple(value: f64, factor: f64) -> bool {
    let times = if factor < 1.0 { 1.0 / factor * value } else { value / factor };
    (times - times.round()).abs() < 1e-9 * times.abs().max(1.0)
}

/// Whether two values are the same to JSON, where 1 and 1.0 are one number.
fn same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) => one == other || one.as_f64() == other.as_f64(),
        (Value::Null, Value::Null) => false,
        _ => one == other,
    }
}
