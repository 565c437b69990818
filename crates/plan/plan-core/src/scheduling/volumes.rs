//! The scheduling constraints of a pod's PVCs (`volumebinding`).

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};

use super::affinity::selects;
use super::filter_failures::FilterFailure;
use crate::ephemeral_volumes::{self, is_left_over, is_owned_by};
use crate::holds::held_by;
use crate::host_path::required_node;
use crate::objects::{annotation, is_terminating, name, namespace, uid};
use crate::phases::claim_phase;
use crate::pods::claimed_volumes;
use crate::storage::SELECTED_NODE;
use crate::storage::consumers::consumers;
use crate::storage::matching::{
    best_volume, class_name, is_bound, named_volume, volume_name, waits_for_consumer,
};
use crate::world::World;

/// A pod's PVCs, grouped by binding state.
#[derive(Default)]
pub struct PodClaims<'w> {
    /// The PVCs that have a volume.
    pub bound: Vec<&'w PersistentVolumeClaim>,
    /// The `WaitForFirstConsumer` PVCs, which are bound once a node is selected.
    pub delayed: Vec<&'w PersistentVolumeClaim>,
    /// The bound PVCs whose `hostPath` data is on only one node, with that node.
    host_data: Vec<(&'w PersistentVolumeClaim, &'w str)>,
}

impl PodClaims<'_> {
    /// Returns the node that an earlier plan selected for the pod's PVCs.
    pub(super) fn selected_node(&self) -> Option<&str> {
        self.delayed.iter().find_map(|claim| annotation(&claim.metadata, SELECTED_NODE))
    }

    /// Returns a PVC that the pod must wait for after node selection: a delayed one, or a bound one that is still
    /// Pending. The node would not mount it and would record a warning.
    pub fn pending_claim(&self) -> Option<&PersistentVolumeClaim> {
        let is_pending = |claim: &&&PersistentVolumeClaim| claim_phase(claim) == Some("Pending");
        self.delayed.first().or_else(|| self.bound.iter().find(is_pending)).copied()
    }

    /// Returns whether all PVCs are Bound and none is `ReadWriteOncePod`.
    pub(super) fn are_bound_and_shareable(&self) -> bool {
        self.pending_claim().is_none() && !self.bound.iter().any(|claim| is_read_write_once_pod(claim))
    }
}

/// A PVC problem that makes the pod unschedulable on every node.
pub enum ClaimProblem {
    /// The PVC does not exist.
    Missing(String),
    /// The PVC of an ephemeral volume has not been created yet.
    NotCreated(String),
    /// The PVC has an ephemeral volume's name but another owner.
    NotOwned(String, String),
    /// The PVC is being deleted.
    Terminating(String),
    /// A restore holds the PVC.
    Restoring(String),
    /// A VolumeMove holds the PVC.
    Moving(String),
    /// The PVC's volume no longer exists.
    Lost(String),
    /// The PVC uses immediate binding and is not bound yet.
    Unbound(String),
}

impl ClaimProblem {
    /// Returns upstream's message.
    pub fn message(&self) -> String {
        match self {
            Self::Missing(claim) => format!("persistentvolumeclaim \"{claim}\" not found"),
            Self::NotCreated(claim) => format!(
                "waiting for ephemeral volume controller to create the persistentvolumeclaim \"{claim}\""
            ),
            Self::NotOwned(_, message) => message.clone(),
            Self::Terminating(claim) => format!("persistentvolumeclaim \"{claim}\" is being deleted"),
            Self::Restoring(claim) => format!("persistentvolumeclaim \"{claim}\" is being restored"),
            Self::Moving(claim) => format!("persistentvolumeclaim \"{claim}\" is being moved"),
            Self::Lost(claim) => {
                format!("persistentvolumeclaim \"{claim}\" bound to non-existent persistentvolume")
            }
            Self::Unbound(_) => "pod has unbound immediate PersistentVolumeClaims".to_owned(),
        }
    }

    /// Returns the PVC's name.
    pub fn claim(&self) -> &str {
        match self {
            Self::Missing(claim)
            | Self::NotCreated(claim)
            | Self::NotOwned(claim, _)
            | Self::Terminating(claim)
            | Self::Restoring(claim)
            | Self::Moving(claim)
            | Self::Lost(claim)
            | Self::Unbound(claim) => claim,
        }
    }
}

/// Groups the pod's PVCs by binding state, or returns the first problem.
pub fn pod_claims<'w>(world: &'w World, pod: &Pod) -> Result<PodClaims<'w>, ClaimProblem> {
    let mut claims = PodClaims::default();
    for (volume, claim_name) in claimed_volumes(pod) {
        let is_ephemeral = volume.ephemeral.is_some();
        let claim_name = claim_name.into_owned();
        let claim = match world.claims.get(namespace(&pod.metadata), &claim_name) {
            Some(claim) if !is_ephemeral || !is_left_over(pod, claim) => claim,
            _ if is_ephemeral => return Err(ClaimProblem::NotCreated(claim_name)),
            _ => return Err(ClaimProblem::Missing(claim_name)),
        };
        if is_terminating(&claim.metadata) {
            return Err(ClaimProblem::Terminating(claim_name));
        }
        if held_by(claim).is_some() {
            return Err(ClaimProblem::Restoring(claim_name));
        }
        if crate::holds::holder(world, claim).is_some() {
            return Err(ClaimProblem::Moving(claim_name));
        }
        if is_ephemeral && !is_owned_by(pod, claim) {
            let message = ephemeral_volumes::not_owner_message(pod, &claim_name);
            return Err(ClaimProblem::NotOwned(claim_name, message));
        }
        if is_bound(claim) {
            if named_volume(world, claim).is_none() || claim_phase(claim) == Some("Lost") {
                return Err(ClaimProblem::Lost(claim_name));
            }
            claims.bound.push(claim);
            claims.host_data.extend(required_node(world, pod, &claim_name).map(|node| (&**claim, node)));
        } else if waits_for_consumer(world, claim) && volume_name(claim).is_none() {
            claims.delayed.push(claim);
        } else {
            return Err(ClaimProblem::Unbound(claim_name));
        }
    }
    Ok(claims)
}

/// Returns a `ReadWriteOncePod` PVC that another pod uses, and that pod (`volumerestrictions`). Pods whose UID is in
/// `removed` are ignored.
pub(super) fn exclusive_claim_conflict<'w>(
    world: &'w World,
    claims: &PodClaims<'w>,
    pod: &Pod,
    removed: &BTreeSet<&str>,
) -> Option<(&'w PersistentVolumeClaim, &'w Pod)> {
    let exclusive = claims.bound.iter().copied().filter(|claim| is_read_write_once_pod(claim));
    exclusive
        .flat_map(|claim| {
            let users = consumers(world, namespace(&claim.metadata), name(&claim.metadata));
            users.map(move |user| (claim, user))
        })
        .find(|(_, user)| user.metadata.uid != pod.metadata.uid && !removed.contains(uid(&user.metadata)))
}

/// Whether the claim has the access mode ReadWriteOncePod.
pub fn is_read_write_once_pod(claim: &PersistentVolumeClaim) -> bool {
    let modes = claim.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten());
    modes.into_iter().any(|mode| mode == "ReadWriteOncePod")
}

/// Returns the volumes that the node cannot reach or, if there are none, the PVCs that cannot get a volume there.
pub(super) fn filter<'w>(world: &World, claims: &PodClaims<'w>, node: &Node) -> Vec<FilterFailure<'w>> {
    let has_node_conflict = |claim: &&PersistentVolumeClaim| {
        let affinity = named_volume(world, claim).and_then(|v| v.spec.as_ref()?.node_affinity.as_ref());
        let required = affinity.and_then(|affinity| affinity.required.as_ref());
        required.is_some_and(|required| !selects(required, node))
    };
    let bound = claims.bound.iter().copied();
    let conflicts: Vec<_> = bound.filter(has_node_conflict).map(FilterFailure::VolumeNodeConflict).collect();
    if !conflicts.is_empty() {
        return conflicts;
    }
    if let Some((claim, other)) = claims.host_data.iter().find(|(_, other)| *other != name(&node.metadata)) {
        return vec![FilterFailure::HostDataOnOtherNode(claim, other)];
    }
    let has_no_volume = |claim: &&PersistentVolumeClaim| {
        let provisioned = class_name(claim)
            .and_then(|class| world.storage_classes.get("", class))
            .is_some_and(|class| class.provisioner != "kubernetes.io/no-provisioner");
        !provisioned && best_volume(world, claim, Some(node)).is_none()
    };
    claims.delayed.iter().copied().filter(has_no_volume).map(FilterFailure::NoVolume).collect()
}
