//! The definition of each kind, one file per kind: its names, scope, defaults, validation and printer columns.
//!
//! Routes, storage keys, discovery, OpenAPI, the printer and the CLI all derive from the [`KINDS`] table. This crate
//! never stores or serves objects. **Invariant: a kind is one file and one line in that table.**
//!
//! ```
//! let sts = registry::by_name("sts").expect("a built-in kind");
//! assert_eq!(sts.resource(), "statefulsets.apps");
//! assert_eq!(registry::key(sts, "default", "postgres"), "/apps/statefulsets/default/postgres");
//! ```
//!
//! # Design choices
//!
//! - A status that only holds counters is flushed later, because its controller recomputes it after a crash
//!   (`Strategy::is_status_recomputable`). One that records a fact, such as the current revision, is durable.
//! - Pod deletions by controllers are also flushed later (`Kind::deferred_status_sync`). A commit includes all
//!   earlier writes, so a replacement is never durable without the deletion.

pub mod admission;
pub mod aggregation;
pub mod bootstrap;
mod check;
mod custom;
pub mod eviction;
pub mod flow_schemas;
pub mod ingress;
pub mod kind;
mod kinds;
mod lookup;
mod meta;
pub mod nodes;
mod pod_spec;
pub mod policies;
mod print;
pub mod rbac;
pub mod reviews;
mod semantics;
pub mod serving_cert;
pub mod structural;
mod subresource_strategies;
pub mod tokens;
mod value;
mod versions;

pub use bootstrap::bootstrap_objects;
pub use check::MAX_ERRORS;
pub use custom::{Catalogue, ConversionWebhook, CustomVersion, DEFINITIONS, Definition, version_rank};
pub use kind::{ClusterView, Column, Kind, Scale, Scope, Strategy, Subresource};
pub use kinds::{
    Allocations, KINDS, METRICS_KINDS, MetricsSource, REVIEW_KINDS, SCALE, STEAD_GROUP, missing_class_phrase,
    with_location_of,
};
// The kinds that the API server itself looks up.
pub use kinds::{ENDPOINT_SLICE, NAMESPACE, NODE, POD, SECRET, SERVICE};
pub use lookup::{
    GC_KINDS, GcKind, by_gvk, by_name, by_resource, encrypted_prefixes, key, metrics_source,
    namespace_and_resource, namespace_prefix, resource_prefix, served, storage_prefix,
};
pub use meta::{validate_object_meta, validate_object_meta_update};
pub use semantics::{GarbageCollectionPolicy, Semantics};
pub use subresource_strategies::{FinalizeStrategy, PodSubresourceStrategy};
pub use versions::{VERSIONS, Version};

/// Returns whether `entry` has the form `KIND[.GROUP]/NAME` with a kind that is not built in.
pub fn names_custom_resource(entry: &str) -> bool {
    entry.split_once('/').is_some_and(|(kind, name)| {
        let kind = kind.to_lowercase();
        let is_valid = |text| apimachinery::names::dns1123_subdomain(text).is_ok();
        is_valid(&kind) && is_valid(name) && by_name(&kind).is_none()
    })
}
