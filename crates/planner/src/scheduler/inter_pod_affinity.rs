//! Pod affinity and anti-affinity (`pkg/scheduler/framework/plugins/interpodaffinity`).

use std::collections::HashMap;

use apimachinery::labels::Labels;
use k8s_openapi::api::core::v1::{Node, Pod};

use super::filter_failures::FilterFailure;
use super::pod_index::PodIndex;
use super::terms::{AffinityTerm, AffinityTerms};
use crate::objects::namespace;
use crate::pods::{is_terminal, node_name};
use crate::world::World;

/// By a label of nodes and its value: nodes that share both are one place.
type TopologyCounts<'w> = HashMap<(&'w str, &'w str), i64>;

/// What a pod counts that requires to have another one near it, where it is wished for by that one.
const HARD_POD_AFFINITY_WEIGHT: i64 = 1;

/// The places that a node is part of, of those that are known.
fn counts_for_node<'p>(counts: &'p TopologyCounts<'_>, node: &'p Node) -> impl Iterator<Item = i64> + 'p {
    let labels = node.metadata.labels.iter().flatten();
    labels.filter_map(|(key, value)| counts.get(&(key.as_str(), value.as_str())).copied())
}

/// The place that a node is part of, as this label has it.
pub(super) fn topology_pair<'w>(node: &'w Node, key: &str) -> Option<(&'w str, &'w str)> {
    let (key, value) = node.metadata.labels.as_ref()?.get_key_value(key)?;
    Some((key, value))
}

/// Which places hold pods that a new one wants near it, or that keep it away.
pub(super) struct InterPodAffinity<'w> {
    terms: AffinityTerms,
    /// Where pods are that all of [`AffinityTerms::affinity`] mean.
    affinity_counts: TopologyCounts<'w>,
    /// Whether it is such a pod itself.
    matches_itself: bool,
    /// Where pods are that one of [`AffinityTerms::anti_affinity`] means.
    anti_affinity_counts: TopologyCounts<'w>,
    /// Where pods are that do not want it near.
    existing_anti_affinity_counts: TopologyCounts<'w>,
}

impl<'w> InterPodAffinity<'w> {
    /// `indexes`: the pods that there are, all layers together.
    pub(super) fn compute(world: &'w World, indexes: &[&PodIndex], pod: &Pod) -> Self {
        let terms = AffinityTerms::from_pod(pod);
        let [mut affinity_counts, mut anti_affinity_counts, mut existing_anti_affinity_counts] =
            [TopologyCounts::new(), TopologyCounts::new(), TopologyCounts::new()];
        for index in indexes {
            if !terms.affinity.is_empty() {
                let selectors = terms.affinity.iter().map(AffinityTerm::selector);
                let matches_all = |ns: &str, labels: &dyn Labels| {
                    terms.affinity.iter().all(|term| term.matches(world, ns, labels))
                };
                index.for_each_match(selectors, matches_all, |node, count| {
                    terms
                        .affinity
                        .iter()
                        .for_each(|term| add_count(&mut affinity_counts, world, node, term, count.all));
                });
            }
            for term in &terms.anti_affinity {
                let matches = |ns: &str, labels: &dyn Labels| term.matches(world, ns, labels);
                index.for_each_match([term.selector()], matches, |node, count| {
                    add_count(&mut anti_affinity_counts, world, node, term, count.all);
                });
            }
            for (other_terms, per_node) in index.by_affinity() {
                for term in other_terms.anti_affinity.iter().filter(|term| term.matches_pod(world, pod)) {
                    per_node.iter().for_each(|(node, pods)| {
                        add_count(&mut existing_anti_affinity_counts, world, node, term, *pods)
                    });
                }
            }
        }
        for counts in [&mut affinity_counts, &mut anti_affinity_counts, &mut existing_anti_affinity_counts] {
            counts.retain(|_, pods| *pods > 0);
        }
        let matches_itself = terms.affinity.iter().all(|term| term.matches_pod(world, pod));
        Self { terms, affinity_counts, matches_itself, anti_affinity_counts, existing_anti_affinity_counts }
    }

    /// Why the pod cannot be on the node, if it cannot.
    pub(super) fn filter(&self, node: &'w Node) -> Option<FilterFailure<'w>> {
        let has = |counts: &TopologyCounts<'w>, term: &AffinityTerm| {
            topology_pair(node, &term.topology_key).is_some_and(|pair| counts.contains_key(&pair))
        };
        let required = &self.terms.affinity;
        // The first of a group that wants to be together finds nobody there: it may begin anywhere.
        let is_first_of_group = || {
            let has_topology_keys =
                required.iter().all(|term| topology_pair(node, &term.topology_key).is_some());
            has_topology_keys && self.affinity_counts.is_empty() && self.matches_itself
        };
        if !required.iter().all(|term| has(&self.affinity_counts, term)) && !is_first_of_group() {
            return Some(FilterFailure::PodAffinity);
        }
        if self.terms.anti_affinity.iter().any(|term| has(&self.anti_affinity_counts, term)) {
            return Some(FilterFailure::PodAntiAffinity);
        }
        if !self.existing_anti_affinity_counts.is_empty()
            && counts_for_node(&self.existing_anti_affinity_counts, node).next().is_some()
        {
            return Some(FilterFailure::ExistingPodAntiAffinity);
        }
        None
    }
}

/// Counts pods in the place of a node, unless that is gone.
fn add_count<'w>(
    counts: &mut TopologyCounts<'w>,
    world: &'w World,
    node: &str,
    term: &AffinityTerm,
    pods: i64,
) {
    let node = world.nodes.get("", node);
    if let Some(pair) = node.and_then(|node| topology_pair(node, &term.topology_key)) {
        *counts.entry(pair).or_default() += pods;
    }
}

/// How much the pod, and those that are there, would like it to be on each of the nodes.
pub(super) fn scores(world: &World, indexes: &[&PodIndex], pod: &Pod, nodes: &[&Node]) -> Vec<i64> {
    let (mut counts, terms) = (TopologyCounts::new(), AffinityTerms::from_pod(pod));
    for index in indexes {
        for (weight, term) in &terms.preferred {
            let matches = |ns: &str, labels: &dyn Labels| term.matches(world, ns, labels);
            index.for_each_match([term.selector()], matches, |node, count| {
                add_count(&mut counts, world, node, term, weight * count.all);
            });
        }
        for (other_terms, per_node) in index.by_affinity() {
            let required = other_terms.affinity.iter().map(|term| (HARD_POD_AFFINITY_WEIGHT, term));
            let terms = required.chain(other_terms.preferred.iter().map(|(weight, term)| (*weight, term)));
            for (weight, term) in terms.filter(|(_, term)| term.matches_pod(world, pod)) {
                per_node
                    .iter()
                    .for_each(|(node, pods)| add_count(&mut counts, world, node, term, weight * pods));
            }
        }
    }
    nodes.iter().map(|node| counts_for_node(&counts, node).sum()).collect()
}

/// A pod on the node, or elsewhere in its place, that keeps the new one away, with the label that makes it one place:
/// for people who want to know. `is_own_rule`: the new one does not want it near; else it is the other way round.
pub(crate) fn conflicting_pod<'w>(
    world: &'w World,
    node: &Node,
    pod: &Pod,
    is_own_rule: bool,
) -> Option<(&'w Pod, String)> {
    let own_terms = AffinityTerms::from_pod(pod);
    let other_terms = world.pods.iter().filter(|other| !is_terminal(other));
    other_terms.map(|other| &**other).find_map(|other| {
        let other_node = world.nodes.get("", node_name(other)?)?;
        let other_terms;
        let (terms, target) = if is_own_rule {
            (&own_terms.anti_affinity, other)
        } else {
            other_terms = AffinityTerms::from_pod(other);
            (&other_terms.anti_affinity, pod)
        };
        let mut terms = terms.iter().filter(|term| {
            let domain = topology_pair(node, &term.topology_key);
            domain.is_some() && domain == topology_pair(other_node, &term.topology_key)
        });
        let term =
            terms.find(|term| term.matches(world, namespace(&target.metadata), &target.metadata.labels))?;
        Some((other, term.topology_key.clone()))
    })
}
