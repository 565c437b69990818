//! Shared building blocks of the Kubernetes API: metadata, selectors, quantities, patches and `Status` errors.
//!
//! This crate contains no client, no server and no kind-specific logic. **Its one rule: no IO, no clock, no
//! randomness**; time and random suffixes are arguments, so that everything here can be tested as data.
//!
//! Objects are passed as [`serde_json::Value`]: the API is generic over kinds, and [`meta::ObjectExt`] reads the fields
//! they all share. Kind-specific code converts the value to the `k8s-openapi` type.
//!
//! Cron schedules, JSON patches, JSONPath and YAML 1.1 scalars are hand-written because they must behave as upstream's
//! Go libraries do, and protobuf because one field table then serves all kinds without generated code.
//!
//! ```
//! use apimachinery::{labels::Selector, meta::ObjectExt, patch::strategic, schema::Schema};
//! use serde_json::json;
//!
//! let mut pod = json!({"metadata": {"name": "db-0", "labels": {"app": "db"}},
//!     "spec": {"containers": [{"name": "db"}]}});
//! assert!(Selector::parse("app in (db,web)")?.matches(&pod.meta_map("labels")));
//!
//! let pod_type = Schema::builtin().gvk("v1", "Pod").expect("a built-in kind");
//! let patch = json!({"spec": {"containers": [{"name": "db", "image": "postgres:17"}]}});
//! strategic::apply(&mut pod, &patch, pod_type)?;
//! assert_eq!(pod["spec"]["containers"][0]["image"], "postgres:17");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod annotations;
pub mod apply;
pub mod cidr;
pub mod duration;
pub mod field;
pub mod fields;
pub mod footprint;
pub mod formats;
pub mod hash;
pub mod image_reference;
pub mod inject;
pub mod interner;
pub mod jsonpath;
pub mod labels;
pub mod meta;
pub mod names;
pub mod ordinals;
pub mod partitions;
pub mod patch;
pub mod patterns;
pub mod protobuf;
pub mod quantity;
pub mod replication;
pub mod resource_list;
pub mod schedule;
pub mod schema;
pub mod size;
pub mod spelling;
pub mod status;
pub mod sysctl;
pub mod text;
pub mod time;
pub mod value;
pub mod yaml;
