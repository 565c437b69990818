//! The scheduler's cache and queue: pending pods and per-node resource usage (`pkg/scheduler/backend/{cache,queue}`).
//!
//! The state is updated with every pod change, so scheduling one pod needs no scan of the others. Capacity can also be
//! reserved for pods that are being created ([`crate::scheduling::reservation`]).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod};

use super::claim_users::ClaimUsers;
use super::pod_index::{PodIndex, is_indexed_identically};
use crate::identity::Key;
use crate::objects::name;
use crate::pods::{is_terminal, node_name};
use crate::scheduling::resources::{
    HostPort, NodeInfo, add_default_requests, default_requests, host_ports, requests_with_pod_slot,
};
use crate::scheduling::{needs_scheduling, priority};
use crate::world::{Aggregate, Pods};

/// The incrementally maintained scheduling state of all pods.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Placements {
    /// Usage by node name, even if the node does not exist.
    usage: HashMap<Box<str>, NodeUsage>,
    /// The bound pods, indexed by labels and affinity terms.
    pod_index: PodIndex,
    /// All pods, indexed by their PVCs.
    claim_users: ClaimUsers,
    /// The number of bound pods at each priority.
    priorities: BTreeMap<i32, usize>,
    /// The pending pods of this scheduler.
    pending: BTreeSet<Arc<Key>>,
    /// The number of reservations for pods that are being created.
    reservations: usize,
}

/// The resources used by one node's pods.
#[derive(Clone, Debug, Default, PartialEq)]
struct NodeUsage {
    pods: usize,
    /// Total requests by resource. `i128` cannot overflow even if every pod requests the maximum.
    requested: BTreeMap<Box<str>, i128>,
    /// The sum of the pods' default requests for scoring ([`default_requests`]).
    default_requests: [i64; 2],
    /// The number of pods using each host port. Pods that bypassed the scheduler may share one.
    host_ports: BTreeMap<HostPort, usize>,
}

impl Aggregate<Pod> for Placements {
    fn update(&mut self, key: &Arc<Key>, old: Option<&Pod>, new: Option<&Pod>) {
        self.claim_users.update(key, old, new);
        let old = old.and_then(bound_pod);
        let new_bound = new.and_then(bound_pod);
        if let Some((pod, node)) = old {
            self.remove_usage(pod, node);
        }
        if let Some((pod, node)) = new_bound {
            self.add_usage(pod, node);
        }
        let is_same = |((old, from), (new, to)): (BoundPod<'_>, BoundPod<'_>)| {
            from == to && is_indexed_identically(old, new)
        };
        // Most changes are status updates, which do not affect the index.
        if !old.zip(new_bound).is_some_and(is_same) {
            old.into_iter().for_each(|(pod, node)| self.pod_index.remove(pod, node));
            new_bound.into_iter().for_each(|(pod, node)| self.pod_index.add(pod, node));
        }
        if new.is_some_and(needs_scheduling) {
            self.pending.insert(Arc::clone(key));
        } else {
            self.pending.remove(key);
        }
    }
}

/// An unfinished, bound pod and its node's name.
type BoundPod<'p> = (&'p Pod, &'p str);

fn bound_pod(pod: &Pod) -> Option<BoundPod<'_>> {
    if is_terminal(pod) {
        return None;
    }
    node_name(pod).map(|node| (pod, node))
}

impl Placements {
    /// Reserves capacity for a pod that is being created.
    pub(crate) fn reserve(&mut self, pod: &Pod, node: &str) {
        self.reservations += 1;
        self.add_usage(pod, node);
        self.pod_index.add(pod, node);
    }

    /// Releases a reservation made by [`Self::reserve`].
    pub(crate) fn unreserve(&mut self, pod: &Pod, node: &str) {
        self.reservations -= 1;
        self.remove_usage(pod, node);
        self.pod_index.remove(pod, node);
    }

    /// Returns whether any reservation exists. A reserved pod briefly counts twice, until its creator sees it in the
    /// cache.
    pub fn has_reservations(&self) -> bool {
        self.reservations > 0
    }

    /// Returns the index of bound pods.
    pub(crate) fn pod_index(&self) -> &PodIndex {
        &self.pod_index
    }

    pub(super) fn claim_users(&self) -> &ClaimUsers {
        &self.claim_users
    }

    /// Returns whether any bound pod has a lower priority.
    pub fn has_lower_priority(&self, priority: i32) -> bool {
        self.priorities.first_key_value().is_some_and(|(lowest, _)| *lowest < priority)
    }

    fn add_usage(&mut self, pod: &Pod, node: &str) {
        *self.priorities.entry(priority(pod)).or_default() += 1;
        let usage = self.usage.entry(node.into()).or_default();
        usage.pods += 1;
        add_default_requests(&mut usage.default_requests, default_requests(pod), 1);
        for (resource, amount) in requests_with_pod_slot(pod) {
            match usage.requested.get_mut(resource) {
                Some(sum) => *sum += i128::from(amount),
                None => drop(usage.requested.insert(resource.into(), amount.into())),
            }
        }
        for port in host_ports(pod) {
            *usage.host_ports.entry(port).or_default() += 1;
        }
    }

    fn remove_usage(&mut self, pod: &Pod, node: &str) {
        let priority = priority(pod);
        if let Some(pods) = self.priorities.get_mut(&priority) {
            *pods -= 1;
            if *pods == 0 {
                self.priorities.remove(&priority);
            }
        }
        let Some(usage) = self.usage.get_mut(node) else { return };
        usage.pods -= 1;
        if usage.pods == 0 {
            self.usage.remove(node);
            return;
        }
        add_default_requests(&mut usage.default_requests, default_requests(pod), -1);
        for (resource, amount) in requests_with_pod_slot(pod) {
            if let Some(sum) = usage.requested.get_mut(resource) {
                *sum -= i128::from(amount);
            }
        }
        for port in host_ports(pod) {
            if let Some(pods) = usage.host_ports.get_mut(&port) {
                *pods -= 1;
            }
        }
        usage.host_ports.retain(|_, pods| *pods > 0);
    }

    /// Returns the node with its current usage.
    pub(crate) fn node_info<'w>(&'w self, node: &'w Node) -> NodeInfo<'w> {
        let mut info = NodeInfo::new(node);
        if let Some(usage) = self.usage.get(name(&node.metadata)) {
            let amount = |sum: i128| i64::try_from(sum).unwrap_or(i64::MAX);
            info.requested =
                usage.requested.iter().map(|(resource, sum)| (&**resource, amount(*sum))).collect();
            info.host_ports = usage.host_ports.keys().cloned().collect();
            info.default_requests = usage.default_requests;
        }
        info
    }

    /// Returns this scheduler's pending pods, ordered by namespace and name.
    pub fn pending<'w>(&'w self, pods: &'w Pods) -> impl Iterator<Item = &'w Arc<Pod>> {
        self.pending.iter().filter_map(|key| pods.get(&key.namespace, &key.name))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    /// Generates a pod with arbitrary requests, node and phase.
    fn pod() -> impl Strategy<Value = Value> {
        let node = prop::option::of(prop::sample::select(vec!["a", "b"]));
        let phase = prop::sample::select(vec!["Pending", "Running", "Failed"]);
        let port = prop::option::of(80_u16..82);
        let attributes = (prop::option::of("[ab]"), any::<bool>(), prop::option::of(0_i32..3));
        (node, phase, prop::option::of(0_u32..4), port, attributes).prop_map(
            |(node, phase, cpu, port, attributes)| {
                let requests = cpu.map(|cpu| json!({"cpu": cpu.to_string(), "memory": i64::MAX.to_string()}));
                let ports: Vec<Value> =
                    port.iter().map(|p| json!({"containerPort": p, "hostPort": p})).collect();
                let (app, terminating, priority) = attributes;
                let term = json!({"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": app}}});
                let anti_affinity =
                    json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
                json!({"metadata": {"labels": app.as_ref().map(|app| json!({"app": app})),
                    "deletionTimestamp": terminating.then_some("2026-01-01T00:00:00Z")},
                "spec": {"nodeName": node, "priority": priority, "affinity": app.map(|_| anti_affinity),
                    "containers": [{"name": "c", "ports": ports, "resources": {"requests": requests}}]},
                "status": {"phase": phase}})
            },
        )
    }

    proptest! {
        /// After any sequence of changes, the incremental state equals a full rebuild.
        #[test]
        fn incremental_state_matches_full_rebuild(steps in prop::collection::vec((0_usize..5, prop::option::of(pod())), 0..40)) {
            let mut world = crate::world::World::default();
            for (revision, (number, object)) in (1..).zip(steps) {
                let kind = ("v1", "Pod");
                let name = format!("db-{number}");
                let _ = match object {
                    None => world.remove(kind, &Key::new("shop", &name), revision),
                    Some(mut object) => {
                        for (field, value) in
                            [("name", name.as_str()), ("namespace", "shop"), ("resourceVersion", &revision.to_string())]
                        {
                            object["metadata"][field] = value.into();
                        }
                        world.apply(kind, object).expect("a pod")
                    }
                };
            }
            let mut rebuilt = Placements::default();
            for pod in world.pods.iter() {
                rebuilt.update(&Arc::new(Key::from_meta(&pod.metadata)), None, Some(pod));
            }
            let mut incremental = world.pods.aggregate().clone();
            // A zero total is equivalent to a missing entry.
            for usage in incremental.usage.values_mut().chain(rebuilt.usage.values_mut()) {
                usage.requested.retain(|_, sum| *sum != 0);
            }
            prop_assert_eq!(incremental, rebuilt);
        }
    }
}
