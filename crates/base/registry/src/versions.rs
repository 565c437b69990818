//! Additional API versions of built-in kinds. Objects are stored as the kind in [`crate::KINDS`] and converted in
//! requests and responses. Each version has one file and one entry here.

use apimachinery::field::FieldError;
use apimachinery::meta::ObjectExt;
use apimachinery::schema::Schema;
use apimachinery::schema::normalize::normalize;
use apimachinery::status::Status;
use serde_json::{Map, Value};

use crate::kind::Kind;

mod autoscaling_v1;
mod events_v1;

/// A second version of a kind.
pub struct Version {
    /// The kind as served in this version. It uses the stored kind's strategy, which only sees converted objects.
    pub served: Kind,
    /// The kind that is stored.
    pub stored: &'static Kind,
    /// All field selector labels of this version, each with its name in the stored version.
    pub field_labels: &'static [(&'static str, &'static str)],
    to_stored: fn(&mut Map<String, Value>),
    from_stored: fn(&mut Map<String, Value>),
    /// The required fields that Go writes as `null` if they are unset. Java's client rejects an object without them.
    null_fields: &'static [&'static str],
    /// Version-specific validation on create, applied to the converted object in addition to the stored kind's rules.
    check_new: fn(&Value) -> Vec<FieldError>,
}

/// Every second version that is served.
pub static VERSIONS: &[&Version] = &[&events_v1::VERSION, &autoscaling_v1::VERSION];

impl Version {
    /// Turns an object of this version into one of the stored kind. An object of the stored kind stays as it is.
    pub fn to_stored(&self, object: &mut Value) {
        Self::convert(object, &self.served, self.stored, self.to_stored);
        if let Some(fields) = object.as_object_mut() {
            fields.retain(|field, value| !(value.is_null() && self.null_fields.contains(&field.as_str())));
        }
    }

    /// Turns an object of the stored kind into one of this version, in the form that this version's types have.
    pub fn from_stored(&self, object: &mut Value) {
        Self::convert(object, self.stored, &self.served, self.from_stored);
        if let Some(type_id) = Schema::builtin().gvk(&self.served.api_version(), self.served.kind) {
            normalize(object, type_id);
        }
        if let Some(fields) = object.as_object_mut() {
            for field in self.null_fields {
                fields.entry(*field).or_insert(Value::Null);
            }
        }
    }

    /// Applies this version's create validation to an already converted object. Updates have no extra validation:
    /// upstream intends most of an `events.k8s.io/v1` Event to be immutable but compares it with itself
    /// (`pkg/registry/core/event/strategy.go`), and clients do change its note.
    ///
    /// # Errors
    ///
    /// Returns 422 if the object is invalid.
    pub fn check(&self, new: &Value) -> Result<(), Status> {
        let errors = (self.check_new)(new);
        if errors.is_empty() {
            return Ok(());
        }
        Err(Status::invalid(&self.served.group_kind(), new.name(), &errors))
    }

    fn convert(object: &mut Value, from: &Kind, to: &Kind, change: fn(&mut Map<String, Value>)) {
        let Some(fields) = object.as_object_mut() else { return };
        if fields.get("apiVersion").and_then(Value::as_str) == Some(&*from.api_version()) {
            change(fields);
            fields.insert("apiVersion".to_owned(), to.api_version().into());
        }
    }
}

/// Renames a field.
fn rename(fields: &mut Map<String, Value>, from: &str, to: &str) {
    if let Some(value) = fields.remove(from) {
        fields.insert(to.to_owned(), value);
    }
}
