//! The input and output of planners, and the rules about objects that they share with the API server and the nodes.
//!
//! A [`Planner`] takes a [`World`] (the cached objects) and returns a [`Plan`]: the writes to perform, the requeue
//! delay, and what it is waiting for. The controllers are in the `planner` and `storage-plan` crates. Most crates
//! depend on this one, so a rule that only controllers use belongs there.
//!
//! Fields that controllers read on every reconcile, and each node's allocated resources, are updated when an object
//! changes ([`world::CachedFields`], [`world::Aggregate`]). Planning a thousand replicas then reads no pod.

pub mod actors;
pub mod autoscaling;
pub mod backup_coverage;
pub mod budgets;
pub mod cause;
pub mod configuration;
pub mod csi;
pub mod definitions;
pub mod ephemeral_volumes;
pub mod fencing;
pub mod gitops;
pub mod group;
pub mod holds;
pub mod host_path;
pub mod identity;
pub mod image_sharing;
pub mod inventory;
pub mod jobs;
pub mod namespaces;
pub mod node_restriction;
pub mod nodes;
pub mod numbers;
pub mod objects;
pub mod open_ports;
pub mod operator;
pub mod overlay;
pub mod phases;
pub mod plan;
mod planner;
pub mod pod_owners;
pub mod pods;
pub mod quota;
pub mod recovery;
pub mod references;
pub mod related;
pub mod releases;
pub mod relocation;
pub mod replacement;
pub mod scheduling;
pub mod servers;
pub mod services;
pub mod snapshots;
pub mod state_restore;
pub mod stateful_sets;
pub mod storage;
mod suggested_fix;
pub mod takeover;
pub mod template;
pub mod update_hold;
pub mod webhooks;
pub mod workload;
pub mod world;

pub use cause::Waiting;
pub use identity::{Key, KindName, ObjectRef};
pub use plan::{Action, EventType, Plan, RejectedWrite};
pub use planner::Planner;
pub use suggested_fix::SuggestedFix;
pub use world::{Change, Object, World};
