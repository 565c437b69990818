//! Why nodes will not do for a pod, as data: the scheduler says it of all of them in one line, `stead why` node by
//! node.

use std::fmt;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, Taint};

use super::cluster::{Cluster, FailuresByNode, PreFilterState};
use super::resources::{NodeInfo, Shortage};
use super::{affinity, volumes};
use crate::nodes::is_ready;
use crate::objects::name;
use crate::pods::{is_terminal, node_name};
use crate::volume_binder::matching::volume_of;
use crate::world::World;

/// One reason why a node will not do. It reads as upstream's words for it.
pub(crate) enum FilterFailure<'w> {
    /// It takes no new pods.
    Cordoned,
    /// It is not Ready.
    NotReady,
    /// The pod's `nodeSelector` or required node affinity does not mean it.
    NodeAffinity,
    /// It has a taint that the pod does not tolerate.
    Taint(&'w Taint),
    /// This host port is taken.
    HostPort(i32),
    /// There is too little of something.
    InsufficientResource(Shortage),
    /// The claim's volume is elsewhere.
    VolumeNodeConflict(&'w PersistentVolumeClaim),
    /// The claim is for one pod alone, and another one uses it.
    ClaimInUse(&'w PersistentVolumeClaim, &'w Pod),
    /// It has no volume to give for the claim.
    NoVolume(&'w PersistentVolumeClaim),
    /// It lacks this label, by which the pod's spread constraints count.
    MissingTopologyLabel(String),
    /// With the pod there, the places that this label makes would differ by too many pods.
    MaxSkewExceeded(String),
    /// No pod is near that the pod's required affinity wants there.
    PodAffinity,
    /// A pod is near that the pod's required anti-affinity does not want there.
    PodAntiAffinity,
    /// A pod is near whose required anti-affinity does not want this one there.
    ExistingPodAntiAffinity,
}

impl FilterFailure<'_> {
    /// Whether it can be another answer when pods go from the node.
    pub(super) fn is_resolvable_by_preemption(&self) -> bool {
        match self {
            Self::InsufficientResource(shortage) => shortage.requested <= shortage.capacity,
            Self::HostPort(_)
            | Self::ClaimInUse(..)
            | Self::MaxSkewExceeded(_)
            | Self::PodAntiAffinity
            | Self::ExistingPodAntiAffinity => true,
            _ => false,
        }
    }
}

impl fmt::Display for FilterFailure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = match self {
            Self::Cordoned => "node(s) were unschedulable",
            Self::NotReady => "node(s) were not ready",
            Self::NodeAffinity => "node(s) didn't match Pod's node affinity/selector",
            Self::Taint(taint) => {
                let value = taint.value.as_deref().unwrap_or_default();
                return write!(f, "node(s) had untolerated taint {{{}: {value}}}", taint.key);
            }
            Self::HostPort(_) => "node(s) didn't have free ports for the requested pod ports",
            Self::InsufficientResource(shortage) => return shortage.fmt(f),
            Self::ClaimInUse(..) => {
                "node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod access mode"
            }
            Self::VolumeNodeConflict(_) => "node(s) had volume node affinity conflict",
            Self::NoVolume(_) => "node(s) didn't find available persistent volumes to bind",
            Self::MissingTopologyLabel(_) => {
                "node(s) didn't match pod topology spread constraints (missing required label)"
            }
            Self::MaxSkewExceeded(_) => "node(s) didn't match pod topology spread constraints",
            Self::PodAffinity => "node(s) didn't match pod affinity rules",
            Self::PodAntiAffinity => "node(s) didn't match pod anti-affinity rules",
            Self::ExistingPodAntiAffinity => "node(s) didn't satisfy existing pods anti-affinity rules",
        };
        f.write_str(message)
    }
}

/// Why the node will not do for the pod: whatever stands first in the way, and nothing when it will.
pub(super) fn filter<'w>(state: &PreFilterState<'_, 'w>, info: &NodeInfo<'w>) -> Vec<FilterFailure<'w>> {
    let PreFilterState { world, pod, requests, claims, pod_affinity, spread, removed } = state;
    let node = info.node;
    let cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable).unwrap_or(false);
    if cordoned && !affinity::tolerates_cordon(pod) {
        return vec![FilterFailure::Cordoned];
    }
    if !affinity::matches_node_affinity(pod, node) {
        return vec![FilterFailure::NodeAffinity];
    }
    if let Some(taint) = affinity::untolerated(pod, node, &["NoSchedule", "NoExecute"]) {
        return vec![FilterFailure::Taint(taint)];
    }
    if !is_ready(node) {
        return vec![FilterFailure::NotReady];
    }
    if let Some(port) = info.port_conflict(pod) {
        return vec![FilterFailure::HostPort(port)];
    }
    let shortages = info.shortages(requests);
    if !shortages.is_empty() {
        return shortages.into_iter().map(FilterFailure::InsufficientResource).collect();
    }
    if let Some((claim, holder)) = volumes::exclusive_claim_conflict(world, claims, pod, removed) {
        return vec![FilterFailure::ClaimInUse(claim, holder)];
    }
    let volumes = volumes::filter(world, claims, node);
    if !volumes.is_empty() {
        return volumes;
    }
    spread.filter(node).or_else(|| pod_affinity.filter(node)).into_iter().collect()
}

/// Every node and why it will not do for the pod beside those that are `assumed` to nodes; nothing where no node could
/// help.
pub(crate) fn failures_by_node<'w>(
    world: &'w World,
    pod: &Pod,
    assumed: &[(&'w Pod, String)],
) -> Vec<(&'w Node, Vec<FilterFailure<'w>>)> {
    let Ok(claims) = volumes::pod_claims(world, pod) else { return Vec::new() };
    let pending: Vec<&Pod> = world.pods.aggregate().pending(&world.pods).map(|pod| &**pod).collect();
    let mut cluster = Cluster::new(world, &pending);
    for (pod, node) in assumed {
        if let Some(index) = cluster.index_of(node) {
            cluster.assume(pod, index);
        }
    }
    let failures: FailuresByNode<'w> = cluster.select_node(pod, &claims).err().unwrap_or_default();
    cluster.nodes.iter().map(|info| info.node).zip(failures).collect()
}

/// The pod of the node whose host port this pod wants.
pub(crate) fn port_holder<'w>(world: &'w World, node: &Node, pod: &Pod) -> Option<&'w Pod> {
    let pods = world.pods.iter().map(|other| &**other);
    let mut node_pods =
        pods.filter(|other| node_name(other) == Some(name(&node.metadata)) && !is_terminal(other));
    node_pods.find(|other| {
        let mut info = NodeInfo::new(node);
        info.add(other);
        info.port_conflict(pod).is_some()
    })
}

/// The node that the claim's volume is tied to.
pub(crate) fn node_of_claim<'w>(world: &'w World, claim: &PersistentVolumeClaim) -> Option<&'w str> {
    node_of_volume(volume_of(world, claim)?)
}

/// The node that the volume is tied to, where one name says it (`kubernetes.io/hostname In [NODE]`).
pub(crate) fn node_of_volume(volume: &PersistentVolume) -> Option<&str> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    let terms = &affinity.required.as_ref()?.node_selector_terms;
    let [term] = terms.as_slice() else { return None };
    let [requirement] = term.match_expressions.as_deref()? else { return None };
    let [host] = requirement.values.as_deref()? else { return None };
    (requirement.key == "kubernetes.io/hostname" && requirement.operator == "In").then_some(host)
}
