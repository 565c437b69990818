//! Tells whether a namespace is being deleted, or holds only a copy.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use stead_api::meta::{is_terminating, label, namespace};
use stead_api::restore::REHEARSAL_LABEL;

use crate::world::World;

/// Returns whether the object or its namespace is being deleted, in which case no dependents are created.
pub fn is_self_or_namespace_terminating(world: &World, meta: &ObjectMeta) -> bool {
    is_terminating(meta) || is_namespace_terminating(world, namespace(meta))
}

/// Whether this namespace is being deleted.
pub fn is_namespace_terminating(world: &World, namespace: &str) -> bool {
    world.namespaces.get("", namespace).is_some_and(|object| is_terminating(&object.metadata))
}

/// Returns whether a namespace belongs to a branch.
pub fn is_branch(world: &World, namespace: &str) -> bool {
    has_label(world, namespace, stead_api::branch::LABEL)
}

/// Returns whether a namespace belongs to a rehearsal or a branch, and so gets neither protection nor alerts.
pub fn is_disposable(world: &World, namespace: &str) -> bool {
    has_label(world, namespace, REHEARSAL_LABEL) || is_branch(world, namespace)
}

fn has_label(world: &World, namespace: &str, key: &str) -> bool {
    world.namespaces.get("", namespace).is_some_and(|found| label(&found.metadata, key).is_some())
}
