//! The cluster as one plan sees it: what there is, and what the plan itself has given away by now.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Node, Pod};

use super::filter_failures::{self, FilterFailure};
use super::inter_pod_affinity::InterPodAffinity;
use super::pod_index::PodIndex;
use super::resources::{NodeInfo, ResourceAmounts, requests};
use super::spread::TopologySpread;
use super::volumes::PodClaims;
use super::{nominated_node, priority, score};
use crate::objects::{is_terminating, name, uid};
use crate::pods::{is_terminal, node_name};
use crate::world::World;

/// Why each node will not do, in the order of [`Cluster::nodes`].
pub(super) type FailuresByNode<'w> = Vec<Vec<FilterFailure<'w>>>;

/// See the module.
pub(super) struct Cluster<'w> {
    pub(super) world: &'w World,
    /// By name.
    pub(super) nodes: Vec<NodeInfo<'w>>,
    /// Pods that the plan has placed, with the place of their node in [`Self::nodes`].
    placed: Vec<(usize, &'w Pod)>,
    pod_index: PodIndex,
    /// Pods that wait while their room is being made, and where.
    nominated: Vec<(usize, &'w Pod)>,
    /// The claims for one pod alone that a pod of this plan has.
    pub(super) assigned_claims: BTreeSet<(String, String)>,
    /// The uids of pods that the plan sends away.
    pub(super) evicted: BTreeSet<&'w str>,
    /// Pods by their nodes: read once, and only where somebody is to make room.
    pods_by_node: Option<BTreeMap<&'w str, Vec<&'w Pod>>>,
}

/// Pods that are thought away: what would be without them.
#[derive(Default)]
pub(super) struct RemovedPods<'w> {
    pub(super) uids: BTreeSet<&'w str>,
    pod_index: PodIndex,
}

impl<'w> RemovedPods<'w> {
    /// Thinks a pod away from the node of this name.
    pub(super) fn remove(&mut self, pod: &'w Pod, node: &str) {
        self.uids.insert(uid(&pod.metadata));
        self.pod_index.remove(pod, node);
    }

    /// Takes that back.
    pub(super) fn restore(&mut self, pod: &'w Pod, node: &str) {
        self.uids.remove(uid(&pod.metadata));
        self.pod_index.add(pod, node);
    }
}

/// A pod that wants a node, with what all the others mean for it (upstream: PreFilter).
pub(super) struct PreFilterState<'p, 'w> {
    pub(super) world: &'w World,
    pub(super) pod: &'p Pod,
    /// What it asks for.
    pub(super) requests: ResourceAmounts<'p>,
    pub(super) claims: &'p PodClaims<'w>,
    pub(super) pod_affinity: InterPodAffinity<'w>,
    pub(super) spread: TopologySpread<'w>,
    /// The uids of pods that are thought away.
    pub(super) removed: &'p BTreeSet<&'w str>,
}

impl<'w> Cluster<'w> {
    /// The cluster before the plan; these pods `wait` for a node.
    pub(super) fn new(world: &'w World, pending: &[&'w Pod]) -> Self {
        let placements = world.pods.aggregate();
        let mut cluster = Self {
            world,
            nodes: world.nodes.iter().map(|node| placements.node_info(node)).collect(),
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

    /// Where the node of this name is in [`Self::nodes`].
    pub(super) fn index_of(&self, node: &str) -> Option<usize> {
        self.nodes.binary_search_by(|info| name(&info.node.metadata).cmp(node)).ok()
    }

    /// Counts a pod on a node from now on.
    pub(super) fn assume(&mut self, pod: &'w Pod, index: usize) {
        self.nodes[index].add(pod);
        self.pod_index.add(pod, name(&self.nodes[index].node.metadata));
        self.placed.push((index, pod));
        self.clear_nomination(pod);
    }

    /// Keeps room for a pod on a node. Less important ones that counted on room there look for another place.
    pub(super) fn nominate(&mut self, pod: &'w Pod, index: usize) {
        self.clear_nomination(pod);
        self.nominated.retain(|(node_index, other)| *node_index != index || priority(other) >= priority(pod));
        self.nominated.push((index, pod));
    }

    /// No room is kept for the pod any more.
    pub(super) fn clear_nomination(&mut self, pod: &Pod) {
        self.nominated.retain(|(_, other)| !std::ptr::eq(*other, pod));
    }

    /// The node that suits the pod best.
    ///
    /// # Errors
    /// Why none does.
    pub(super) fn select_node(&self, pod: &Pod, claims: &PodClaims<'w>) -> Result<usize, FailuresByNode<'w>> {
        let removed = RemovedPods::default();
        let state = self.pre_filter(pod, claims, &removed, None);
        let failures: FailuresByNode<'w> = (0..self.nodes.len())
            .map(|index| self.filter_node(&state, &self.nodes[index], index, &removed))
            .collect();
        let feasible: Vec<usize> =
            failures.iter().enumerate().filter(|(_, all)| all.is_empty()).map(|(index, _)| index).collect();
        // A node that was chosen stays chosen: a volume may be in the making there, or pods have gone for this one.
        let chosen = claims.selected_node().or_else(|| nominated_node(pod));
        let chosen = chosen.and_then(|node| self.index_of(node)).filter(|index| feasible.contains(index));
        match (chosen, &feasible[..]) {
            (Some(index), _) => Ok(index),
            (None, []) => Err(failures),
            (None, [only]) => Ok(*only),
            (None, several) => {
                let infos: Vec<&NodeInfo<'w>> = several.iter().map(|index| &self.nodes[*index]).collect();
                let indexes = [self.world.pods.aggregate().pod_index(), &self.pod_index];
                Ok(several[score::best_node(self.world, &indexes, pod, &infos)])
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

    /// Why the node, as `info` has it, will not do: as it is now, and with the pods that are expected there.
    fn filter_node(
        &self,
        state: &PreFilterState<'_, 'w>,
        info: &NodeInfo<'w>,
        index: usize,
        removed: &RemovedPods<'w>,
    ) -> Vec<FilterFailure<'w>> {
        let failures = filter_failures::filter(state, info);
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

    /// Whether the node, as `info` has it, would do for the pod if others were not there.
    pub(super) fn would_fit(
        &self,
        pod: &Pod,
        claims: &PodClaims<'w>,
        (info, index): (&NodeInfo<'w>, usize),
        removed: &RemovedPods<'w>,
    ) -> bool {
        let state = self.pre_filter(pod, claims, removed, None);
        self.filter_node(&state, info, index, removed).is_empty()
    }

    /// Whether a pod ends anyway.
    pub(super) fn is_being_deleted(&self, pod: &Pod) -> bool {
        is_terminating(&pod.metadata) || self.evicted.contains(uid(&pod.metadata))
    }

    /// The pods of a node that the world knows and that have not ended, by namespace and name.
    pub(super) fn pods_by_node(&mut self, index: usize) -> &[&'w Pod] {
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

    /// The node with what the plan itself has put there, and nothing else.
    pub(super) fn with_placed(&self, index: usize) -> NodeInfo<'w> {
        let mut info = NodeInfo::new(self.node(index));
        self.placed.iter().filter(|(node_index, _)| *node_index == index).for_each(|(_, pod)| info.add(pod));
        info
    }

    pub(super) fn node(&self, index: usize) -> &'w Node {
        self.nodes[index].node
    }
}
