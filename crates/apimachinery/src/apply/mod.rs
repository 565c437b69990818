//! Server-side apply: who owns which field, and what an applied configuration makes of an object (KEP-555;
//! upstream: `sigs.k8s.io/structured-merge-diff` and `k8s.io/apimachinery/pkg/util/managedfields`).
//!
//! [`apply()`] merges a configuration into an object and refuses what belongs to others; [`update`] keeps
//! `metadata.managedFields` after any other write. Both take the moment as an argument and read what they need of
//! types from the [schema](crate::schema).
//!
//! A set of fields is kept as FieldsV1 itself: sets are read, compared and written without a form of their own.

mod compare;
mod conflict;
mod field_manager;
mod field_set;
mod last_applied;
mod managed_fields;
mod merge;
mod merge_strategy;
mod path;
mod policy_patch;
mod remove;
#[cfg(test)]
mod tests;
mod to_field_set;

pub use conflict::{Conflict, message};
pub use field_manager::{ApplyError, WriteContext, apply, update};
pub use managed_fields::{Manager, Operation, equal_ignoring_timestamps};
pub use merge_strategy::TypeInfo;
pub use policy_patch::apply_policy_patch;
