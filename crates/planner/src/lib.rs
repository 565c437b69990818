//! The pure controllers: each is a function from what is to what to do next.
//!
//! A [`Planner`] sees a [`World`] (the objects as last heard of) and answers with a [`Plan`]: the writes to
//! make, when to be asked again at the latest, and **what it waits for**. It is not a loop and not a client:
//! `controllers` and `node` feed it and carry out what it says. **Its one rule: no IO, no clock, no
//! randomness; the same world gives the same plan, and a world that needs nothing gives an empty one.**
//!
//! ```
//! use planner::stateful_set::StatefulSetPlanner;
//! use planner::{Action, Key, Planner, World};
//!
//! let mut world = World::default();
//! let set = serde_json::json!({
//!     "metadata": {"name": "web", "namespace": "default", "uid": "1"},
//!     "spec": {"replicas": 3, "selector": {}, "template": {"spec": {"containers": []}}},
//! });
//! world.apply(("apps/v1", "StatefulSet"), set)?;
//! let plan = StatefulSetPlanner.plan(&world, &Key::new("default", "web"), jiff::Timestamp::UNIX_EPOCH);
//! // The revision, then the first pod; the second waits until the first is Ready.
//! let made = |action: &Action| match action {
//!     Action::Create(object) => Some(object["kind"].as_str().unwrap_or_default().to_owned()),
//!     _ => None,
//! };
//! assert_eq!(plan.actions.iter().filter_map(made).collect::<Vec<_>>(), ["ControllerRevision", "Pod"]);
//! # Ok::<(), serde_json::Error>(())
//! ```

mod actors;
pub mod check;
pub mod cluster_role_aggregation;
pub mod conditions;
mod controller_ref;
pub mod cron_job;
pub mod custom_resources;
pub mod daemon_set;
pub mod deployment;
pub mod disruption;
pub mod endpoint_slice;
pub mod ephemeral_volume;
pub mod explain;
pub mod fencing;
pub mod garbage_collector;
pub mod heartbeats;
mod history;
pub mod horizontal_pod_autoscaler;
pub mod job;
pub mod metrics;
mod names;
pub mod namespace;
pub mod network_policy;
pub mod node_lifecycle;
pub mod node_pressure;
pub mod node_restriction;
pub mod nodes;
mod numbers;
mod objects;
pub mod overlay;
mod phases;
pub mod plan;
pub mod pod_actions;
pub mod pod_gc;
mod pods;
pub mod rebuild;
pub mod relocation;
pub mod replica_set;
pub mod replication_controller;
pub mod resource_quota;
pub mod scheduler;
pub mod servers;
pub mod service_cidrs;
pub mod service_proxy;
pub mod snapshot;
pub mod stateful_set;
pub mod taint_eviction;
mod template;
pub mod token_cleaner;
pub mod ttl_after_finished;
pub mod volume_binder;
pub mod world;

use jiff::Timestamp;

pub use actors::is_acted_on;
pub use phases::claim_phase;
pub use plan::{Action, EventType, ObjectRef, Plan, RejectedWrite, Waiting};
pub use pods::{claimed_volumes, container_of, field_path};
pub use world::{Change, Key, KindName, Object, World};

/// A controller without its loop.
pub trait Planner: Send + Sync {
    /// The controller's name as upstream calls it, for instance `statefulset`: logs and events carry it.
    fn name(&self) -> &'static str;

    /// The user that its writes are made as: upstream's, so that the default roles say what it may do.
    fn user(&self) -> &'static str;

    /// The kinds that are its business, the one that people ask about first: the API does not warn that nobody acts on
    /// them, and `stead why` says of their objects what their plans wait for. None for who looks after all kinds alike.
    fn acts_on(&self) -> &'static [KindName] {
        &[]
    }

    /// What to plan again because `object` changed (or appeared, or went): called with the object as it was
    /// and as it is. `world` already holds the change.
    fn keys(&self, world: &World, object: &Object) -> Vec<Key>;

    /// What to do about `key` now. An empty plan when there is nothing to do.
    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan;

    /// How an object of its kinds is that waits for nothing, as `stead why` goes on after its name: `is complete`.
    fn status_summary(&self, _world: &World, _object: &Object, _now: Timestamp) -> Option<String> {
        None
    }

    /// What to write because the API refused a write of the plan for `key`: for kinds that tell of it in their status.
    /// The plan itself is made again in any case.
    fn plan_after_rejection(
        &self,
        _rejection: &RejectedWrite,
        _world: &World,
        _key: &Key,
        _now: Timestamp,
    ) -> Plan {
        Plan::default()
    }

    /// What `plan`, made for `key`, would break of the rules of its kinds ([`check`]), in plain words. Tests and debug
    /// builds ask at every plan.
    fn violations(&self, _world: &World, _key: &Key, _plan: &Plan, _now: Timestamp) -> Vec<String> {
        Vec::new()
    }
}

/// Every planner that `controllers` runs.
pub static PLANNERS: &[&dyn Planner] = &[
    &stateful_set::StatefulSetPlanner,
    &endpoint_slice::EndpointSlicePlanner,
    &scheduler::Scheduler,
    &volume_binder::VolumeBinder,
    &garbage_collector::GarbageCollector,
    &namespace::NamespacePlanner,
    &disruption::DisruptionController,
    &replica_set::ReplicaSetPlanner,
    &deployment::DeploymentPlanner,
    &cluster_role_aggregation::ClusterRoleAggregation,
    &node_lifecycle::NodeLifecycle,
    &taint_eviction::TaintEviction,
    &pod_gc::PodGarbageCollector,
    &fencing::Fencing,
    &rebuild::Rebuild,
    &snapshot::SnapshotController,
    &cron_job::CronJobPlanner,
    &job::JobPlanner,
    &ttl_after_finished::TtlAfterFinished,
    &token_cleaner::TokenCleaner,
    &horizontal_pod_autoscaler::HorizontalPodAutoscalerPlanner,
    &resource_quota::ResourceQuotaPlanner,
    &daemon_set::DaemonSetPlanner,
    &replication_controller::ReplicationControllerPlanner,
    &custom_resources::CrdPlanner,
    &ephemeral_volume::EphemeralVolumes,
    &overlay::NodeIpam,
    &service_cidrs::ServiceCidrs,
];
