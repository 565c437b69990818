//! Structured scheduler filter failures. The scheduler summarises them in one line, and `stead why` explains them per
//! node.

use std::fmt;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, Taint};

use super::cluster::{Cluster, FailuresByNode, PreFilterState};
use super::resources::{NodeInfo, Shortage};
use super::{affinity, disks, volumes};
use crate::nodes::is_ready;
use crate::objects::name;
use crate::pods::{is_terminal, node_name};
use crate::releases;
use crate::storage::capacity::Unfit;
use crate::storage::disk_failure;
use crate::storage::matching::volume_of;
use crate::world::World;

/// A reason why a pod does not fit a node. `Display` gives upstream's message.
pub enum FilterFailure<'w> {
    /// The node is cordoned.
    Cordoned,
    /// The node is not Ready.
    NotReady,
    /// The disk of the node's data directory has failed, so no container can start.
    DiskFailed,
    /// The node does not match the pod's `nodeSelector` or required node affinity.
    NodeAffinity,
    /// The node has a taint that the pod does not tolerate.
    Taint(&'w Taint),
    /// The node's release of stead is older than [`releases::MINIMUM`].
    Outdated,
    /// The pod's CSI volumes do not fit the node.
    Csi(super::csi::CsiFailure<'w>),
    /// This host port is taken.
    HostPort(i32),
    /// The node has too little of a resource.
    InsufficientResource(Shortage),
    /// The node does not match the node affinity of the PVC's volume.
    VolumeNodeConflict(&'w PersistentVolumeClaim),
    /// The data of the PVC's `hostPath` PV is on this other node.
    HostDataOnOtherNode(&'w PersistentVolumeClaim, &'w str),
    /// The node lacks the disk or the space to provision the PVC.
    DiskUnfit(&'w PersistentVolumeClaim, Unfit),
    /// The PVC's data source is on this other node.
    SourceOnOtherNode(&'w PersistentVolumeClaim, &'w str),
    /// The node of the PVC's data source is not known yet, for this reason.
    SourceNotReady(&'w PersistentVolumeClaim, String),
    /// Another pod uses this `ReadWriteOncePod` PVC.
    ClaimInUse(&'w PersistentVolumeClaim, &'w Pod),
    /// No volume on the node matches the PVC.
    NoVolume(&'w PersistentVolumeClaim),
    /// The node lacks this topology key of the pod's spread constraints.
    MissingTopologyLabel(String),
    /// Placing the pod would exceed `maxSkew` for this topology key.
    MaxSkewExceeded(String),
    /// No pod in the topology domain matches the pod's required affinity.
    PodAffinity,
    /// A pod in the topology domain matches the pod's required anti-affinity.
    PodAntiAffinity,
    /// An existing pod's required anti-affinity excludes this pod.
    ExistingPodAntiAffinity,
}

impl FilterFailure<'_> {
    /// Returns whether removing pods from the node can resolve the failure.
    pub fn is_resolvable_by_preemption(&self) -> bool {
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
            Self::DiskFailed => "node(s) had a failed disk",
            Self::NodeAffinity => "node(s) didn't match Pod's node affinity/selector",
            Self::Taint(taint) => {
                let value = taint.value.as_deref().unwrap_or_default();
                return write!(f, "node(s) had untolerated taint {{{}: {value}}}", taint.key);
            }
            Self::Outdated => "node(s) ran an outdated release of stead",
            Self::Csi(failure) => return failure.fmt(f),
            Self::HostPort(_) => "node(s) didn't have free ports for the requested pod ports",
            Self::InsufficientResource(shortage) => return shortage.fmt(f),
            Self::DiskUnfit(_, unfit) => &unfit.summary(),
            Self::SourceOnOtherNode(..) => "node(s) did not have the PVC's data source",
            Self::SourceNotReady(_, reason) => &format!("node(s) could not populate a PVC ({reason})"),
            Self::ClaimInUse(..) => {
                "node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod access mode"
            }
            Self::VolumeNodeConflict(_) => "node(s) had volume node affinity conflict",
            Self::HostDataOnOtherNode(..) => "node(s) did not have the data of a hostPath PV",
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

/// Runs the filters in order and returns the failures of the first that fails. Empty if the pod fits.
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
    if disk_failure::of_disk(node, None).is_some() {
        return vec![FilterFailure::DiskFailed];
    }
    if releases::outdated(node).is_some() {
        return vec![FilterFailure::Outdated];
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
    let disks = disks::filter(world, claims, info);
    if !disks.is_empty() {
        return disks;
    }
    spread.filter(node).or_else(|| pod_affinity.filter(node)).into_iter().collect()
}

/// Returns each node's filter failures, counting the pods in `assumed` as placed. Empty if the problem does not depend
/// on the node.
pub fn failures_by_node<'w>(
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

/// Returns the pod on the node that uses a host port that `pod` needs.
pub fn port_holder<'w>(world: &'w World, node: &Node, pod: &Pod) -> Option<&'w Pod> {
    let pods = world.pods.iter().map(|other| &**other);
    let mut node_pods =
        pods.filter(|other| node_name(other) == Some(name(&node.metadata)) && !is_terminal(other));
    node_pods.find(|other| {
        let mut info = NodeInfo::new(node);
        info.add(other);
        info.port_conflict(pod).is_some()
    })
}

/// Returns the node that the PVC's volume is tied to.
pub fn node_of_claim<'w>(world: &'w World, claim: &PersistentVolumeClaim) -> Option<&'w str> {
    node_of_volume(volume_of(world, claim)?)
}

/// Returns the volume's node if its affinity is exactly `kubernetes.io/hostname In [NODE]`.
pub fn node_of_volume(volume: &PersistentVolume) -> Option<&str> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    let terms = &affinity.required.as_ref()?.node_selector_terms;
    let [term] = terms.as_slice() else { return None };
    let [requirement] = term.match_expressions.as_deref()? else { return None };
    let [host] = requirement.values.as_deref()? else { return None };
    (requirement.key == "kubernetes.io/hostname" && requirement.operator == "In").then_some(host)
}
