//! Where pods are, by their labels and by what they ask of others: what pod affinity and spreading count.
//!
//! Pods that are alike are counted together, so that a thousand replicas are looked at as one. It is kept with the
//! world's pods ([`super::Placements`]), and made anew for what a plan adds to them or takes away: there, counts can be
//! below zero.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;

use apimachinery::labels::{Labels, Selector};
use k8s_openapi::api::core::v1::Pod;

use super::terms::{self, AffinityTerms};
use crate::job::COMPLETION_INDEX;
use crate::objects::{is_terminating, namespace};
use crate::stateful_set::{POD_INDEX_LABEL, POD_NAME_LABEL};

/// Labels by which pods differ that were made from one template.
const PER_POD_LABELS: [&str; 3] = [POD_NAME_LABEL, POD_INDEX_LABEL, COMPLETION_INDEX];

type LabelSet = BTreeMap<String, String>;

/// So many pods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PodCount {
    /// All that have not ended.
    pub(super) all: i64,
    /// Those of them that are not being deleted.
    pub(super) active: i64,
}

/// Pods with the same labels, but for [`PER_POD_LABELS`].
#[derive(Clone, Debug, Default, PartialEq)]
struct LabelGroup {
    /// By the node's name.
    by_node: HashMap<Box<str>, PodCount>,
    /// The same by the labels that each has for itself.
    by_pod_labels: HashMap<(LabelSet, Box<str>), PodCount>,
}

/// Pods that ask the same of others.
#[derive(Clone, Debug, PartialEq)]
struct AffinityGroup {
    terms: Arc<AffinityTerms>,
    /// By the node's name.
    by_node: HashMap<Box<str>, i64>,
}

/// See the module.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct PodIndex {
    /// By namespace and labels.
    by_labels: HashMap<Box<str>, HashMap<LabelSet, LabelGroup>>,
    /// By what they ask, as text.
    by_affinity: HashMap<String, AffinityGroup>,
}

/// Whether two versions of a pod on the same node count alike.
pub(super) fn is_indexed_identically(one: &Pod, other: &Pod) -> bool {
    let affinity = terms::affinity;
    one.metadata.labels == other.metadata.labels
        && is_terminating(&one.metadata) == is_terminating(&other.metadata)
        && affinity(one) == affinity(other)
}

impl PodIndex {
    /// Counts the pod in on the node of this name.
    pub(super) fn add(&mut self, pod: &Pod, node: &str) {
        self.update(pod, node, 1);
    }

    /// Counts it out.
    pub(super) fn remove(&mut self, pod: &Pod, node: &str) {
        self.update(pod, node, -1);
    }

    fn update(&mut self, pod: &Pod, node: &str, delta: i64) {
        let active = if is_terminating(&pod.metadata) { 0 } else { delta };
        let change = |count: &mut PodCount| {
            count.all += delta;
            count.active += active;
        };
        let is_zero = |count: &PodCount| *count == PodCount::default();
        let labels = pod.metadata.labels.clone().unwrap_or_default();
        let (per_pod, shared): (LabelSet, LabelSet) =
            labels.into_iter().partition(|(key, _)| PER_POD_LABELS.contains(&key.as_str()));
        let update_namespace = |groups: &mut HashMap<LabelSet, LabelGroup>| {
            let update_group = |group: &mut LabelGroup| {
                adjust(&mut group.by_node, node.into(), PodCount::default, change, is_zero);
                adjust(&mut group.by_pod_labels, (per_pod, node.into()), PodCount::default, change, is_zero);
            };
            adjust(groups, shared, LabelGroup::default, update_group, |group| group.by_pod_labels.is_empty());
        };
        adjust(
            &mut self.by_labels,
            namespace(&pod.metadata).into(),
            HashMap::new,
            update_namespace,
            HashMap::is_empty,
        );
        if let Some(affinity_key) = terms::cache_key(pod) {
            let new =
                || AffinityGroup { terms: Arc::new(AffinityTerms::from_pod(pod)), by_node: HashMap::new() };
            let change = |entry: &mut AffinityGroup| {
                adjust(&mut entry.by_node, node.into(), i64::default, |n| *n += delta, |n| *n == 0);
            };
            adjust(&mut self.by_affinity, affinity_key, new, change, |entry| entry.by_node.is_empty());
        }
    }

    /// Tells on which nodes pods are for which `matches` holds, by their namespace and labels. `selectors` are those
    /// that it asks.
    pub(super) fn for_each_match<'s>(
        &self,
        selectors: impl IntoIterator<Item = &'s Selector>,
        matches: impl Fn(&str, &dyn Labels) -> bool,
        mut visit: impl FnMut(&str, PodCount),
    ) {
        let mut requirements = selectors.into_iter().flat_map(Selector::requirements);
        let uses_per_pod_label = requirements.any(|requirement| PER_POD_LABELS.contains(&requirement.key()));
        for (ns, groups) in &self.by_labels {
            for (shared, group) in groups {
                if uses_per_pod_label {
                    for ((per_pod, node), count) in &group.by_pod_labels {
                        if matches(ns, &MergedLabels(per_pod, shared)) {
                            visit(node, *count);
                        }
                    }
                } else if matches(ns, shared) {
                    group.by_node.iter().for_each(|(node, count)| visit(node, *count));
                }
            }
        }
    }

    /// What pods ask of others, with how many of them are on which node.
    pub(super) fn by_affinity(&self) -> impl Iterator<Item = (&AffinityTerms, &HashMap<Box<str>, i64>)> {
        self.by_affinity.values().map(|entry| (&*entry.terms, &entry.by_node))
    }
}

/// The labels of one pod: those of its own, and those that it shares.
struct MergedLabels<'l>(&'l LabelSet, &'l LabelSet);

impl Labels for MergedLabels<'_> {
    fn label(&self, key: &str) -> Option<&str> {
        self.0.label(key).or_else(|| self.1.label(key))
    }
}

/// Changes an entry, and drops it when nothing is left of it.
fn adjust<K: Eq + Hash, V>(
    map: &mut HashMap<K, V>,
    key: K,
    new: impl FnOnce() -> V,
    change: impl FnOnce(&mut V),
    is_empty: impl Fn(&V) -> bool,
) {
    match map.entry(key) {
        Entry::Occupied(mut occupied) => {
            change(occupied.get_mut());
            if is_empty(occupied.get()) {
                occupied.remove();
            }
        }
        Entry::Vacant(vacant) => {
            let mut value = new();
            change(&mut value);
            if !is_empty(&value) {
                vacant.insert(value);
            }
        }
    }
}
