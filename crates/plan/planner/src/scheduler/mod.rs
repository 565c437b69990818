//! The scheduler (`pkg/scheduler`): filter, score, bind.
//!
//! One plan handles all pending pods, by priority and then age, and accounts for each placement, so capacity is never
//! assigned twice. [`reasons`] lists the reasons in `waiting_on`.

mod preemption;
mod schedule;
pub(crate) mod selected_node;

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use plan_core::objects::{name, namespace};
use plan_core::pods::{is_terminal, node_name};
use plan_core::scheduling::cluster::Cluster;
use plan_core::scheduling::{SCHEDULER_NAME, priority, resources};
use plan_core::world::pod_index;
use plan_core::{Key, KindName, Object, Plan, Planner, World};

/// The reasons in the scheduler's `waiting_on`, and the preemption reasons.
pub mod reasons {
    /// No node fits. The message summarises the filter failures.
    pub const UNSCHEDULABLE: &str = "Unschedulable";
    /// A PVC is missing, terminating or unbound, or an unrelated PVC has the name of the pod's ephemeral volume.
    pub const CLAIM_NOT_READY: &str = "ClaimNotReady";
    /// A node is selected, and the PVC's volume is being provisioned there.
    pub const VOLUME_BINDING: &str = "VolumeBinding";
    /// The pod has scheduling gates.
    pub const SCHEDULING_GATED: &str = "SchedulingGated";
    /// Preempted lower-priority pods are still terminating.
    pub const PREEMPTING: &str = "Preempting";
    /// Event reason: the pod was deleted for one of higher priority.
    pub const PREEMPTED: &str = "Preempted";
    /// The `DisruptionTarget` reason of a preempted pod.
    pub const PREEMPTION_BY_SCHEDULER: &str = "PreemptionByScheduler";
}

/// The scheduler.
pub struct Scheduler;

impl Planner for Scheduler {
    fn name(&self) -> &'static str {
        SCHEDULER_NAME
    }

    fn user(&self) -> &'static str {
        "system:kube-scheduler"
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[("v1", "Pod"), ("storage.k8s.io/v1", "CSINode"), ("storage.k8s.io/v1", "CSIStorageCapacity")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let is_relevant = match object {
            Object::Pod(pod) => {
                let current = world.pods.get(namespace(&pod.metadata), name(&pod.metadata));
                let is_deleted = current.is_none_or(|current| current.metadata.uid != pod.metadata.uid);
                node_name(pod).is_none()
                    || is_terminal(pod)
                    || is_deleted
                    || current.is_some_and(|current| affects_pending_pods(world, pod, current))
            }
            // Pod affinity terms can select namespaces by label, and a snapshot determines the node of its copies.
            Object::Namespace(_) | Object::VolumeSnapshot(_) | Object::VolumeSnapshotContent(_) => {
                world.pods.aggregate().pending(&world.pods).next().is_some()
            }
            // A move holds its PVCs.
            Object::VolumeMove(_) => true,
            Object::Restore(restore) => !restore.status.stopped.is_empty(),
            Object::Node(_)
            | Object::CSIDriver(_)
            | Object::CSINode(_)
            | Object::CSIStorageCapacity(_)
            | Object::VolumeAttachment(_)
            | Object::PersistentVolume(_)
            | Object::PersistentVolumeClaim(_)
            | Object::StorageClass(_) => true,
            _ => false,
        };
        if is_relevant { vec![Key::new("", SCHEDULER_NAME)] } else { Vec::new() }
    }

    fn plan(&self, world: &World, _key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan { independent: true, ..Plan::default() };
        let mut pending: Vec<&Pod> = world.pods.aggregate().pending(&world.pods).map(|pod| &**pod).collect();
        selected_node::do_plan_placed_pods(world, &mut plan);
        if pending.is_empty() {
            return plan;
        }
        pending.sort_by_key(|pod| {
            (-i64::from(priority(pod)), pod.metadata.creation_timestamp.clone(), name_order(pod))
        });
        let mut cluster = Cluster::new(world, &pending);
        for pod in pending {
            schedule::schedule(&mut cluster, pod, now, &mut plan);
        }
        // A victim's `DisruptionTarget` condition must be written before it is deleted.
        plan.independent = cluster.evicted.is_empty();
        plan
    }
}

/// Returns whether a pod's change may affect pending pods: it released resources, matches affinity terms differently,
/// or was just created with a node already assigned.
fn affects_pending_pods(world: &World, before: &Arc<Pod>, now: &Arc<Pod>) -> bool {
    if world.pods.aggregate().pending(&world.pods).next().is_none() {
        return false;
    }
    if Arc::ptr_eq(before, now) {
        return now.status.as_ref().is_none_or(|status| status.start_time.is_none());
    }
    if !pod_index::is_indexed_identically(before, now) {
        return true;
    }
    let new_requests = resources::requests(now);
    resources::requests(before).into_iter().any(|(resource, old_amount)| {
        new_requests.get(resource).is_none_or(|new_amount| *new_amount < old_amount)
    })
}

/// Returns the tie-breaker for pods of equal age: the name, with a trailing ordinal compared numerically.
fn name_order(pod: &Pod) -> (String, i64) {
    let name = name(&pod.metadata);
    plan_core::stateful_sets::identity::parent_and_ordinal(name)
        .map_or((name.to_owned(), 0), |(parent, ordinal)| (parent.to_owned(), ordinal))
}
