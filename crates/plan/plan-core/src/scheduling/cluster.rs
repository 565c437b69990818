//! The scheduler's view of the cluster during one plan, including that plan's own placements.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Node, Pod};

use super::filter_failures::{self, FilterFailure};
use super::inter_pod_affinity::InterPodAffinity;
use super::resources::{NodeInfo, ResourceAmounts, requests};
use super::spread::TopologySpread;
use super::volumes::{PodClaims, pod_claims};
use super::{csi, disks, nominated_node, priority, score};
use crate::objects::{is_terminating, name, uid};
use crate::pods::{is_terminal, node_name};
use crate::world::World;
use crate::world::pod_index::PodIndex;

/// The filter failures of each node, in the order of [`Cluster::nodes`].
pub type FailuresByNode<'w> = Vec<Vec<FilterFailure<'w>>>;

/// The cached cluster state plus the decisions of the current plan.
pub struct Cluster<'w> {
    /// The cached objects.
    pub world: &'w World,
    /// The nodes, sorted by name.
    pub nodes: Vec<NodeInfo<'w>>,
    /// The pods that this plan has placed, with their node's index in [`Self::nodes`].
    placed: Vec<(usize, &'w Pod)>,
    pod_index: PodIndex,
    /// The pods that are waiting for preemption, with the index of their nominated node.
    nominated: Vec<(usize, &'w Pod)>,
    /// The `ReadWriteOncePod` PVCs that this plan has assigned to a pod.
    pub assigned_claims: BTreeSet<(String, String)>,
    /// The UIDs of the pods that this plan preempts.
    pub evicted: BTreeSet<&'w str>,
    /// Pods by node name, built on first use by preemption.
    pods_by_node: Option<BTreeMap<&'w str, Vec<&'w Pod>>>,
}

/// The pods that a preemption dry run treats as removed.
#[derive(Default)]
pub struct RemovedPods<'w> {
    pub(super) uids: BTreeSet<&'w str>,
    pod_index: PodIndex,
}

impl<'w> RemovedPods<'w> {
    /// Treats the pod as removed from the named node.
    pub fn remove(&mut self, pod: &'w Pod, node: &str) {
        self.uids.insert(uid(&pod.metadata));
        self.pod_index.remove(pod, node);
    }

    /// Undoes the removal of a pod.
    pub fn restore(&mut self, pod: &'w Pod, node: &str) {
        self.uids.remove(uid(&pod.metadata));
        self.pod_index.add(pod, node);
    }
}

/// The pod being scheduled, with state precomputed from the other pods (upstream: PreFilter).
pub(super) struct PreFilterState<'p, 'w> {
    pub(super) world: &'w World,
    pub(super) pod: &'p Pod,
    /// The pod's resource requests.
    pub(super) requests: ResourceAmounts<'p>,
    pub(super) claims: &'p PodClaims<'w>,
    pub(super) pod_affinity: InterPodAffinity<'w>,
    pub(super) spread: TopologySpread<'w>,
    /// The UIDs of the pods that are treated as removed.
    pub(super) removed: &'p BTreeSet<&'w str>,
}

impl<'w> Cluster<'w> {
    /// Creates the state at the start of a plan. `pending` are the pending pods.
    pub fn new(world: &'w World, pending: &[&'w Pod]) -> Self {
        let placements = world.pods.aggregate();
        let mut cluster = Self {
            world,
            nodes: crate::nodes::workload_nodes(world).map(|node| placements.node_info(node)).collect(),
            placed: Vec::new(),
            pod_index: PodIndex::default(),
            nominated: Vec::new(),
            assigned_claims: BTreeSet::new(),
            evicted: BTreeSet::new(),
            pods_by_node: None,
        };
        for pod in pending {
            if let Some(index) = nominated_node(pod).and_then(|node| cluster.index_of(node)) {
                cluster.nominated.push((index, pod));
            }
        }
        cluster
    }

    /// Returns the named node's index in [`Self::nodes`].
    pub fn index_of(&self, node: &str) -> Option<usize> {
        self.nodes.binary_search_by(|info| name(&info.node.metadata).cmp(node)).ok()
    }

    /// Accounts for the pod on a node for the rest of the plan.
    pub fn assume(&mut self, pod: &'w Pod, index: usize) {
        self.nodes[index].add(pod);
        if let Ok(claims) = pod_claims(self.world, pod) {
            disks::assume(self.world, &claims, &mut self.nodes[index]);
        }
        self.pod_index.add(pod, name(&self.nodes[index].node.metadata));
        self.placed.push((index, pod));
        self.clear_nomination(pod);
    }

    /// Nominates a node for the pod, and clears the nominations of lower-priority pods there.
    pub fn nominate(&mut self, pod: &'w Pod, index: usize) {
        self.clear_nomination(pod);
        self.nominated.retain(|(node_index, other)| *node_index != index || priority(other) >= priority(pod));
        self.nominated.push((index, pod));
    }

    /// Clears the pod's nomination.
    pub fn clear_nomination(&mut self, pod: &Pod) {
        self.nominated.retain(|(_, other)| !std::ptr::eq(*other, pod));
    }

    /// Returns the index of the best node for the pod.
    ///
    /// # Errors
    ///
    /// Returns each node's filter failures if none fits.
    pub fn select_node(&self, pod: &Pod, claims: &PodClaims<'w>) -> Result<usize, FailuresByNode<'w>> {
        let removed = RemovedPods::default();
        let state = self.pre_filter(pod, claims, &removed, None);
        let failures: FailuresByNode<'w> = (0..self.nodes.len())
            .map(|index| self.filter_node(&state, &self.nodes[index], index, &removed))
            .collect();
        let feasible: Vec<usize> =
            failures.iter().enumerate().filter(|(_, all)| all.is_empty()).map(|(index, _)| index).collect();
        // Keep an already selected node: a volume may be provisioning there, or pods were preempted for this one.
        let chosen = claims.selected_node().or_else(|| nominated_node(pod));
        let chosen = chosen.and_then(|node| self.index_of(node)).filter(|index| feasible.contains(index));
        match (chosen, &feasible[..]) {
            (Some(index), _) => Ok(index),
            (None, []) => Err(failures),
            (None, [only]) => Ok(*only),
            (None, several) => {
                let infos: Vec<&NodeInfo<'w>> = several.iter().map(|index| &self.nodes[*index]).collect();
                let indexes = [self.world.pods.aggregate().pod_index(), &self.pod_index];
                let space = infos.iter().map(|info| disks::score(self.world, claims, info)).collect();
                Ok(several[score::best_node(self.world, &indexes, pod, &infos, space)])
            }
        }
    }

    fn pre_filter<'p>(
        &self,
        pod: &'p Pod,
        claims: &'p PodClaims<'w>,
        removed: &'p RemovedPods<'w>,
        extra: Option<&PodIndex>,
    ) -> PreFilterState<'p, 'w> {
        let cached = self.world.pods.aggregate().pod_index();
        let layers = [Some(cached), Some(&self.pod_index), Some(&removed.pod_index), extra];
        let indexes: Vec<&PodIndex> = layers.into_iter().flatten().collect();
        PreFilterState {
            world: self.world,
            pod,
            requests: requests(pod),
            claims,
            pod_affinity: InterPodAffinity::compute(self.world, &indexes, pod),
            spread: TopologySpread::compute(&indexes, &self.nodes, pod),
            removed: &removed.uids,
        }
    }

    /// Runs the filters on `info`, both without and with the node's nominated pods.
    fn filter_node(
        &self,
        state: &PreFilterState<'_, 'w>,
        info: &NodeInfo<'w>,
        index: usize,
        removed: &RemovedPods<'w>,
    ) -> Vec<FilterFailure<'w>> {
        let failures = filter_failures::filter(state, info);
        let placed = self.placed.iter().filter(|(node_index, _)| *node_index == index).map(|(_, pod)| *pod);
        if failures.is_empty()
            && let Some(failure) = csi::filter(state, info.node, placed)
        {
            return vec![FilterFailure::Csi(failure)];
        }
        let has_precedence = |(node_index, other): &&(usize, &'w Pod)| {
            *node_index == index && priority(other) >= priority(state.pod) && !std::ptr::eq(*other, state.pod)
        };
        let mut nominated = self.nominated.iter().filter(has_precedence).peekable();
        if !failures.is_empty() || nominated.peek().is_none() {
            return failures;
        }
        let (mut info, mut nominated_index) = (info.clone(), PodIndex::default());
        for (_, other) in nominated {
            info.add(other);
            nominated_index.add(other, name(&info.node.metadata));
        }
        filter_failures::filter(
            &self.pre_filter(state.pod, state.claims, removed, Some(&nominated_index)),
            &info,
        )
    }

    /// Returns whether the pod would fit on `info` if the pods in `removed` were removed.
    pub fn would_fit(
        &self,
        pod: &Pod,
        claims: &PodClaims<'w>,
        (info, index): (&NodeInfo<'w>, usize),
        removed: &RemovedPods<'w>,
    ) -> bool {
        let state = self.pre_filter(pod, claims, removed, None);
        self.filter_node(&state, info, index, removed).is_empty()
    }

    /// Returns the pod's filter failures on a node once the pods that are leaving that node have terminated.
    pub fn failures_without(
        &self,
        pod: &Pod,
        claims: &PodClaims<'w>,
        index: usize,
        is_leaving: impl Fn(&Pod) -> bool,
    ) -> Vec<FilterFailure<'w>> {
        let node = self.node(index);
        let mut info = NodeInfo::new(node);
        let mut removed = RemovedPods::default();
        for other in
            crate::nodes::pods_on(self.world, name(&node.metadata)).filter(|other| !is_terminal(other))
        {
            if is_leaving(other) {
                removed.remove(other, name(&node.metadata));
            } else {
                info.add(other);
            }
        }
        self.filter_node(&self.pre_filter(pod, claims, &removed, None), &info, index, &removed)
    }

    /// Returns whether the pod is terminating or preempted by this plan.
    pub fn is_being_deleted(&self, pod: &Pod) -> bool {
        is_terminating(&pod.metadata) || self.evicted.contains(uid(&pod.metadata))
    }

    /// Returns the node's unfinished cached pods, ordered by namespace and name.
    pub fn pods_by_node(&mut self, index: usize) -> &[&'w Pod] {
        let (world, node) = (self.world, self.node(index));
        let by_node = self.pods_by_node.get_or_insert_with(|| {
            let mut by_node: BTreeMap<&str, Vec<&Pod>> = BTreeMap::new();
            for pod in world.pods.iter().filter(|pod| !is_terminal(pod)) {
                if let Some(node) = node_name(pod) {
                    by_node.entry(node).or_default().push(pod);
                }
            }
            by_node
        });
        by_node.get(name(&node.metadata)).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the node with only the pods that this plan has placed on it.
    pub fn with_placed(&self, index: usize) -> NodeInfo<'w> {
        let mut info = NodeInfo::new(self.node(index));
        self.placed.iter().filter(|(node_index, _)| *node_index == index).for_each(|(_, pod)| info.add(pod));
        info
    }

    /// Returns the node at this index of `nodes`.
    pub fn node(&self, index: usize) -> &'w Node {
        self.nodes[index].node
    }
}
