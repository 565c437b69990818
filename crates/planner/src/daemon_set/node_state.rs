//! A node, as a DaemonSet sees it: whether it is to have a pod, and which are there.

use k8s_openapi::api::core::v1::{Node, Pod};

use super::DaemonSetView;
use super::revisions::Revision;
use crate::objects::{is_terminating, label, name};
use crate::pods::{is_terminal, node_name, spec};
use crate::scheduler::{matches_node_affinity, untolerated};

/// What a node is to a set (`NodeShouldRunDaemonPod`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Eligibility {
    /// It is to have a pod.
    ShouldRun,
    /// A pod that is there may stay, and none is made: the node has got a taint with the effect `NoSchedule`.
    KeepExisting,
    /// It is to have none; or there is no such node.
    #[default]
    Ineligible,
}

/// A node with the set's pods. Those that have ended and are being deleted are left out: nobody waits for them.
#[derive(Default)]
pub(super) struct NodeState<'w> {
    pub(super) node: Option<&'w Node>,
    pub(super) eligibility: Eligibility,
    /// Those with a node first, then the eldest.
    pub(super) pods: Vec<&'w Pod>,
}

impl<'w> NodeState<'w> {
    /// `sample_pod` is a pod as the set would make it, for any node.
    pub(super) fn new(node: &'w Node, sample_pod: &Pod) -> Self {
        Self { node: Some(node), eligibility: eligibility(sample_pod, node), pods: Vec::new() }
    }

    /// `podByCreationTimestampAndPhase`.
    pub(super) fn sort(&mut self) {
        self.pods.sort_by_key(|pod| {
            let meta = &pod.metadata;
            (node_name(pod).is_none(), meta.creation_timestamp.clone(), meta.name.clone())
        });
    }

    /// The pods that count: they have not ended, and nobody asked them to.
    pub(super) fn live(&self) -> impl Iterator<Item = &'w Pod> {
        self.pods.iter().copied().filter(|pod| !is_terminal(pod) && !is_terminating(&pod.metadata))
    }

    /// The pods that have ended, and that nobody has deleted yet.
    pub(super) fn finished(&self) -> impl Iterator<Item = &'w Pod> {
        self.pods.iter().copied().filter(|pod| is_terminal(pod) && !is_terminating(&pod.metadata))
    }

    /// The first pod that is on its way out.
    pub(super) fn terminating(&self) -> Option<&'w Pod> {
        self.pods.iter().copied().find(|pod| is_terminating(&pod.metadata))
    }

    /// The eldest live pod of the template as it is now, and the eldest of an earlier one.
    pub(super) fn new_and_old_pod(&self, revision: &Revision<'_>) -> (Option<&'w Pod>, Option<&'w Pod>) {
        (
            self.live().find(|pod| revision.is_pod_updated(pod)),
            self.live().find(|pod| !revision.is_pod_updated(pod)),
        )
    }
}

fn eligibility(sample_pod: &Pod, node: &Node) -> Eligibility {
    let name_matches = node_name(sample_pod).is_none_or(|wanted| wanted == name(&node.metadata));
    if !name_matches
        || !matches_node_affinity(sample_pod, node)
        || untolerated(sample_pod, node, &["NoExecute"]).is_some()
    {
        return Eligibility::Ineligible;
    }
    if untolerated(sample_pod, node, &["NoSchedule"]).is_some() {
        Eligibility::KeepExisting
    } else {
        Eligibility::ShouldRun
    }
}

/// Why no node is to have a pod, by the first of them.
pub(super) fn explain_no_eligible_node(view: &DaemonSetView<'_>) -> String {
    let sample_pod = super::pods::template_pod(view.set, view.spec);
    let mut nodes = view.nodes.values().filter_map(|state| state.node);
    let Some(node) = nodes.next() else { return "there is none".to_owned() };
    let selector = spec(&sample_pod).and_then(|spec| spec.node_selector.as_ref());
    let missing = selector.into_iter().flatten();
    let missing = missing.filter(|(key, value)| label(&node.metadata, key) != Some(value.as_str()));
    let missing: Vec<String> = missing.map(|(key, value)| format!("{key}={value}")).collect();
    let reason = if !missing.is_empty() {
        format!("lacks {} of its nodeSelector", missing.join(" and "))
    } else if matches_node_affinity(&sample_pod, node)
        && let Some(taint) = untolerated(&sample_pod, node, &["NoExecute", "NoSchedule"])
    {
        format!("has the taint {}, which its pods do not tolerate", taint.key)
    } else {
        "is not one that its nodeAffinity or nodeName means".to_owned()
    };
    let others = match nodes.count() {
        0 => String::new(),
        count => format!(", and {count} more will not do either"),
    };
    format!("{} {reason}{others}", name(&node.metadata))
}
