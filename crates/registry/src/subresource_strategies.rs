//! Rules that one kind alone has, so that those of all kinds ([`crate::Strategy`]) can be read in one go.

use apimachinery::field::FieldError;
use jiff::Timestamp;
use serde_json::Value;

/// A pod's parts with a path of their own: `/ephemeralcontainers`, `/resize` and `/binding`.
pub trait PodSubresourceStrategy: Sync {
    /// What is wrong with changing the `spec.ephemeralContainers` of `old` to those of `new`. `validate(new)` runs
    /// as well.
    fn validate_ephemeral_containers(&self, _new: &Value, _old: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// Takes over what a write of `/resize` may change.
    fn resize(&self, _stored: &mut Value, _submitted: &Value) {}

    /// What of a spec such a write speaks of.
    fn resize_fields(&self, _submitted: &Value) -> Value {
        Value::Null
    }

    /// What is wrong with changing `old` to `new` by a write of `/resize`. `validate(new)` runs as well.
    fn validate_resize(&self, _new: &Value, _old: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// Sets `spec.nodeName` and what goes with it from a `v1.Binding` and its `node`, if that is known. The error is
    /// the sentence of a 409.
    fn bind(
        &self,
        _object: &mut Value,
        _binding: &Value,
        _node: Option<&Value>,
        _now: Timestamp,
    ) -> Result<(), String> {
        Err("this kind cannot be bound to a node".to_owned())
    }
}

/// How a namespace ends: it stays until somebody has emptied it, and says so through `/finalize`.
pub trait FinalizeStrategy: Sync {
    /// Called when a delete marks the object with a deletionTimestamp: a namespace turns `Terminating`.
    fn mark_terminating(&self, _object: &mut Value) {}

    /// Whether something besides `metadata.finalizers` keeps a terminating object: a namespace's
    /// `spec.finalizers`.
    fn has_spec_finalizers(&self, _object: &Value) -> bool {
        false
    }

    /// Takes over what a put to `/finalize` may write.
    fn finalize(&self, _stored: &mut Value, _submitted: &Value) {}
}

/// What all other kinds have.
pub(crate) struct NoSubresources;

impl PodSubresourceStrategy for NoSubresources {}
impl FinalizeStrategy for NoSubresources {}
