//! Structural schemas of custom resources (upstream: `apiextensions-apiserver/pkg/apiserver/schema`): pruning,
//! defaulting, value validation, and validation of the schemas themselves.
//!
//! A [`Structural`] interprets the CRD's OpenAPI schema directly. Only regular expressions and CEL rules are compiled,
//! on first use.

mod cel_types;
mod check;
mod combinators;
mod defaults;
mod embedded;
pub(crate) mod formats;
mod keywords;
mod limits;
mod lists;
pub(crate) mod patterns;
mod prune;
mod ratchet;
mod rules;
mod size_bounds;
#[cfg(test)]
mod tests;
mod validation;

use std::sync::OnceLock;

use serde_json::{Map, Value};

use crate::cel::Type;
use crate::field::{ErrorType, FieldError, Path};
use rules::Rules;

pub(crate) use formats::fits as has_format;
pub use rules::check_costs;
pub use validation::check_schema;

/// Returns the CEL type, named `name`, of objects with this schema.
pub fn object_type(schema: &Value, name: &str) -> Type {
    cel_types::type_of(SchemaNode(schema), true, name).unwrap_or(Type::Dyn)
}

/// The fields that every object has; schemas need not declare them.
const META_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// The schema of a kind in one version.
#[derive(Debug, Default)]
pub struct Structural {
    schema: Value,
    /// `x-kubernetes-validations`; `None` where there are none.
    rules: OnceLock<Option<Rules>>,
}

impl Structural {
    /// Wraps a CRD's `openAPIV3Schema`, dropping the descriptions, which are not needed here.
    pub fn new(schema: &Value) -> Self {
        let mut schema = schema.clone();
        drop_descriptions(&mut schema);
        Self { schema, ..Self::default() }
    }

    /// Removes unknown fields and returns their paths, such as `spec.replica`.
    pub fn prune(&self, object: &mut Value) -> Vec<String> {
        prune::prune(object, self.root())
    }

    /// Removes nulls that the schema does not allow, then applies defaults.
    pub fn set_defaults(&self, object: &mut Value) {
        defaults::drop_nulls(object, Some(self.root()));
        // Validation reports an object that exceeds the limit.
        if limits::check_defaults(object, self.root()).is_none() {
            defaults::apply_defaults(object, Some(self.root()));
        }
    }

    /// Validates an object against the schema, with upstream's messages.
    pub fn check(&self, object: &Value) -> Vec<FieldError> {
        self.check_values(object, None)
    }

    /// Validates an object against the schema and its CEL rules. On an update, unchanged values may stay invalid.
    pub fn validate(&self, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let mut errors = self.check_values(object, old);
        errors.extend(self.check_rules(object, old, &errors));
        errors
    }

    /// Validates a write to the status subresource.
    pub fn validate_status(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = match (self.root().field("status"), object.get("status")) {
            (Some(Some(schema)), Some(status)) => {
                check::check(schema, status, old.get("status"), &Path::new("status"))
            }
            _ => Vec::new(),
        };
        errors.extend(self.check_object_wide(object, Some(old)));
        errors.extend(self.check_rules(object, Some(old), &errors));
        errors
    }

    /// Reports the nulls that [`Self::set_defaults`] would drop. Server-side apply rejects them.
    pub fn check_nulls(&self, object: &Value) -> Vec<FieldError> {
        check::check_nulls(self.root(), object)
    }

    fn check_values(&self, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let mut errors = check::check(self.root(), object, old, &Path::root());
        let mut embedded = embedded::check(object, self.root());
        // A truncated report could hide new errors behind old ones.
        if let Some(old) = old.filter(|_| !embedded.is_empty() && !limits::is_full(&embedded)) {
            let old_errors = embedded::check(old, self.root());
            embedded.retain(|error| !old_errors.contains(error));
        }
        errors.extend(embedded);
        errors.extend(self.check_object_wide(object, old));
        errors
    }

    /// Runs the checks that ratchet for the object as a whole: each applies only if the old object passes it.
    fn check_object_wide(&self, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let root = self.root();
        let mut errors = lists::check(object, root);
        if !errors.is_empty() && old.is_some_and(|old| !lists::check(old, root).is_empty()) {
            errors.clear();
        }
        errors.extend(
            limits::check_defaults(object, root)
                .filter(|_| old.is_none_or(|old| limits::check_defaults(old, root).is_none())),
        );
        errors
    }

    /// Evaluates the CEL rules, unless `errors` show that the object lacks the types and bounds that they rely on.
    fn check_rules(&self, object: &Value, old: Option<&Value>, errors: &[FieldError]) -> Vec<FieldError> {
        let rules = self.rules.get_or_init(|| Rules::compile(self.root(), true));
        let Some(rules) = rules else { return Vec::new() };
        let is_blocking = |error: &FieldError| {
            use ErrorType::{NotSupported, Required, TooLong, TooMany, TypeInvalid};
            matches!(error.error_type, NotSupported | Required | TooLong | TooMany | TypeInvalid)
        };
        if errors.iter().any(is_blocking) {
            let detail = "some validation rules were not checked because the object was invalid; correct the existing errors \
                to complete validation";
            return vec![FieldError::invalid(&Path::new("<nil>"), Value::Null, detail)];
        }
        rules.check(self.root(), object, old, &Path::root())
    }

    /// The schema of the whole object.
    pub(crate) fn root(&self) -> SchemaNode<'_> {
        SchemaNode(&self.schema)
    }
}

/// Removes descriptions, which make up most of a schema. Keys of the same name under `properties`, `default` or `enum`
/// are data and are kept.
fn drop_descriptions(schema: &mut Value) {
    let Value::Object(fields) = schema else { return };
    fields.retain(|keyword, _| {
        !matches!(keyword.as_str(), "description" | "example" | "externalDocs" | "title")
    });
    for (keyword, value) in fields {
        match (keyword.as_str(), value) {
            ("properties", Value::Object(properties)) => properties.values_mut().for_each(drop_descriptions),
            ("items" | "additionalProperties" | "not", inner) => drop_descriptions(inner),
            ("allOf" | "anyOf" | "oneOf", Value::Array(schemas)) => {
                schemas.iter_mut().for_each(drop_descriptions)
            }
            _ => {}
        }
    }
}

/// A node of a schema.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SchemaNode<'a>(&'a Value);

impl<'a> SchemaNode<'a> {
    /// Returns whether the keyword is set to `true`.
    fn is_true(self, keyword: &str) -> bool {
        self.0.get(keyword) == Some(&Value::Bool(true))
    }

    /// Whether a keyword has a value other than the zero value of its Go type.
    fn is_set(self, keyword: &str) -> bool {
        match self.0.get(keyword) {
            None | Some(Value::Null | Value::Bool(false)) => false,
            Some(Value::String(text)) => !text.is_empty() || matches!(keyword, "default" | "$ref"),
            Some(Value::Array(items)) => !items.is_empty() || keyword == "default",
            Some(Value::Object(fields)) => {
                !fields.is_empty() || !matches!(keyword, "definitions" | "patternProperties")
            }
            Some(_) => true,
        }
    }

    /// Whether the schema declares all the fields that CEL adds to a resource. Its own declarations then apply.
    fn declares_meta(self) -> bool {
        let is_string =
            |node: Self, name| node.property(name).is_some_and(|field| field.type_name() == "string");
        is_string(self, "apiVersion")
            && is_string(self, "kind")
            && self
                .property("metadata")
                .is_some_and(|meta| is_string(meta, "name") && is_string(meta, "generateName"))
    }

    /// Returns a string keyword's value; empty if unset.
    fn text(self, keyword: &str) -> &'a str {
        self.0.get(keyword).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns a list keyword's value; empty if unset.
    fn list(self, keyword: &str) -> &'a [Value] {
        self.0.get(keyword).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns a bound such as `maxItems`, treating negative values as zero.
    fn limit(self, keyword: &str) -> Option<u64> {
        let value = self.0.get(keyword)?;
        value.as_u64().or_else(|| value.as_i64().map(|_| 0))
    }

    /// Returns the `type` keyword.
    fn type_name(self) -> &'a str {
        self.text("type")
    }

    fn is_nullable(self) -> bool {
        self.is_true("nullable")
    }

    fn is_int_or_string(self) -> bool {
        self.is_true("x-kubernetes-int-or-string")
    }

    /// Returns whether unknown fields are preserved.
    pub(crate) fn preserves_unknown_fields(self) -> bool {
        self.is_true("x-kubernetes-preserve-unknown-fields")
    }

    /// Returns whether values are embedded resources with their own `apiVersion` and `kind`.
    pub(crate) fn is_embedded(self) -> bool {
        self.is_true("x-kubernetes-embedded-resource")
    }

    /// Returns whether the schema has `properties` or `additionalProperties`.
    pub(crate) fn has_fields(self) -> bool {
        self.properties().is_some_and(|schemas| !schemas.is_empty()) || self.additional_properties().is_some()
    }

    fn default(self) -> Option<&'a Value> {
        self.0.get("default").filter(|default| !default.is_null())
    }

    fn properties(self) -> Option<&'a Map<String, Value>> {
        self.0.get("properties").and_then(Value::as_object)
    }

    /// Returns the schema of a declared property.
    pub(crate) fn property(self, name: &str) -> Option<Self> {
        self.properties()?.get(name).map(SchemaNode)
    }

    /// Returns the `additionalProperties` schema; `Some(None)` allows any value.
    fn additional_properties(self) -> Option<Option<Self>> {
        match self.0.get("additionalProperties")? {
            Value::Bool(allows) => allows.then_some(None),
            schema => Some(Some(SchemaNode(schema))),
        }
    }

    /// Returns a field's schema from `properties` or `additionalProperties`; `Some(None)` allows any value.
    pub(crate) fn field(self, name: &str) -> Option<Option<Self>> {
        self.property(name).map(Some).or_else(|| self.additional_properties())
    }

    /// The schema of a list's items.
    pub(crate) fn items(self) -> Option<Self> {
        self.0.get("items").map(SchemaNode)
    }

    /// Returns `atomic`, `set` or `map`. Lists are atomic if this is unset.
    pub(crate) fn list_type(self) -> &'a str {
        self.text("x-kubernetes-list-type")
    }

    /// Returns the fields that identify the items of a `map` list.
    pub(crate) fn list_map_keys(self) -> impl Iterator<Item = &'a str> {
        self.list("x-kubernetes-list-map-keys").iter().filter_map(Value::as_str)
    }

    /// Whether an object has one owner and is replaced as a whole.
    pub(crate) fn is_atomic_map(self) -> bool {
        self.text("x-kubernetes-map-type") == "atomic"
    }

    /// Whether values are objects.
    pub(crate) fn is_object(self) -> bool {
        self.type_name() == "object"
    }

    /// Whether values are lists.
    pub(crate) fn is_list(self) -> bool {
        self.type_name() == "array"
    }

    /// Returns the default value of the property `name`.
    pub(crate) fn property_default(self, name: &str) -> Option<&'a Value> {
        self.property(name)?.default()
    }
}
