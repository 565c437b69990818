//! What pods ask of other pods (`podAffinity`, `podAntiAffinity`), ready to match.

use std::collections::BTreeSet;

use apimachinery::labels::{Labels, Selector};
use k8s_openapi::api::core::v1::{Affinity, Pod, PodAffinityTerm, PodAntiAffinity, WeightedPodAffinityTerm};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};

use crate::objects::{label, namespace, selector};
use crate::pods::spec;
use crate::world::World;

/// Other pods, and how near they are meant to be.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AffinityTerm {
    /// Namespaces of theirs, by name.
    namespaces: BTreeSet<String>,
    /// The same by labels.
    namespace_selector: Selector,
    selector: Selector,
    /// Nodes with the same value of this label are one place.
    pub(crate) topology_key: String,
}

impl AffinityTerm {
    fn from_api(pod: &Pod, term: &PodAffinityTerm) -> Self {
        let mut namespaces: BTreeSet<String> = term.namespaces.iter().flatten().cloned().collect();
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.insert(namespace(&pod.metadata).to_owned());
        }
        let keys = [(&term.match_label_keys, "In"), (&term.mismatch_label_keys, "NotIn")];
        Self {
            namespaces,
            namespace_selector: selector(term.namespace_selector.as_ref()),
            selector: selector_with_keys(pod, term.label_selector.as_ref(), &keys),
            topology_key: term.topology_key.clone(),
        }
    }

    /// Whether it means pods of this namespace with these labels.
    pub(super) fn matches(&self, world: &World, namespace: &str, labels: &dyn Labels) -> bool {
        let selects_namespace = || {
            let labels = world.namespaces.get("", namespace).and_then(|ns| ns.metadata.labels.as_ref());
            self.namespace_selector.matches(&labels)
        };
        (self.namespaces.contains(namespace) || selects_namespace()) && self.selector.matches(labels)
    }

    /// Whether it means this pod.
    pub(super) fn matches_pod(&self, world: &World, pod: &Pod) -> bool {
        self.matches(world, namespace(&pod.metadata), &pod.metadata.labels)
    }

    /// The labels of the pods that it means, as people write selectors.
    pub(crate) fn selector(&self) -> &Selector {
        &self.selector
    }
}

/// A selector that also wants (`In`) or does not want (`NotIn`) the pod's own values of some labels: `matchLabelKeys`.
pub(super) fn selector_with_keys(
    pod: &Pod,
    label_selector: Option<&LabelSelector>,
    keys: &[(&Option<Vec<String>>, &str)],
) -> Selector {
    if label_selector.is_none() || keys.iter().all(|(keys, _)| keys.is_none()) {
        return selector(label_selector);
    }
    let mut label_selector = label_selector.cloned().unwrap_or_default();
    for (keys, operator) in keys {
        for key in keys.iter().flatten() {
            let Some(value) = label(&pod.metadata, key) else { continue };
            label_selector.match_expressions.get_or_insert_default().push(LabelSelectorRequirement {
                key: key.clone(),
                operator: (*operator).to_owned(),
                values: Some(vec![value.to_owned()]),
            });
        }
    }
    selector(&label_selector)
}

/// All that a pod asks of others.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AffinityTerms {
    /// It must be near pods that all of these mean.
    pub(crate) affinity: Vec<AffinityTerm>,
    /// It must not be near a pod that any of these means.
    pub(crate) anti_affinity: Vec<AffinityTerm>,
    /// How much it wants to be near such pods; below zero: not to be.
    pub(super) preferred: Vec<(i64, AffinityTerm)>,
}

impl AffinityTerms {
    pub(crate) fn from_pod(pod: &Pod) -> Self {
        let Some(affinity) = affinity(pod) else { return Self::default() };
        let terms = |required: Option<&Vec<PodAffinityTerm>>| -> Vec<AffinityTerm> {
            required.into_iter().flatten().map(|term| AffinityTerm::from_api(pod, term)).collect()
        };
        let weighted =
            |preferred: Option<&Vec<WeightedPodAffinityTerm>>, sign: i64| -> Vec<(i64, AffinityTerm)> {
                let all = preferred.into_iter().flatten();
                all.map(|entry| {
                    (sign * i64::from(entry.weight), AffinityTerm::from_api(pod, &entry.pod_affinity_term))
                })
                .collect()
            };
        let (pod_affinity, anti_affinity) =
            (affinity.pod_affinity.as_ref(), affinity.pod_anti_affinity.as_ref());
        let mut preferred = weighted(
            pod_affinity.and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref()),
            1,
        );
        preferred.extend(weighted(
            anti_affinity.and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref()),
            -1,
        ));
        Self {
            affinity: terms(
                pod_affinity.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref()),
            ),
            anti_affinity: terms(anti_affinity.and_then(required_anti_affinity)),
            preferred,
        }
    }
}

fn required_anti_affinity(anti_affinity: &PodAntiAffinity) -> Option<&Vec<PodAffinityTerm>> {
    anti_affinity.required_during_scheduling_ignored_during_execution.as_ref()
}

/// The pod's affinity, where it speaks of other pods.
pub(super) fn affinity(pod: &Pod) -> Option<&Affinity> {
    let affinity = spec(pod)?.affinity.as_ref()?;
    (affinity.pod_affinity.is_some() || affinity.pod_anti_affinity.is_some()).then_some(affinity)
}

/// A text that is the same for pods that ask the same of others; none for those that ask nothing.
pub(super) fn cache_key(pod: &Pod) -> Option<String> {
    let affinity = affinity(pod)?;
    let (pod_affinity, anti_affinity) = (&affinity.pod_affinity, &affinity.pod_anti_affinity);
    let mut text =
        serde_json::to_string(&(namespace(&pod.metadata), pod_affinity, anti_affinity)).unwrap_or_default();
    if text.contains("atchLabelKeys") {
        // Then it depends on the pod's own labels, too.
        text.push_str(&serde_json::to_string(&pod.metadata.labels).unwrap_or_default());
    }
    Some(text)
}
