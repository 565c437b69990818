//! The invariants of the writes to a PV's [`Location`](crate::placement::Location).

use plan_core::fencing::is_lost;
use plan_core::nodes::workload_nodes;
use plan_core::objects::name;
use plan_core::state_restore::unconfirmed_nodes;

use super::Bound;
use crate::placement::{Doubt, LocalCopy, Newest, Placement, Promotion, Transition};

pub(super) fn point_at_violations(bound: &Bound<'_>, owner: &Placement) -> Vec<String> {
    let mut problems = Vec::new();
    let copy = bound.copies.get(&owner.node);
    let has_record = |copy: &LocalCopy| copy.placement.as_ref() == Some(owner);
    let is_owner = match copy {
        Some(copy) => copy.has_volume && has_record(copy),
        // A lost node mounts nothing before it has returned, and then only if its own record agrees.
        None => {
            bound.location.doubt == Some(Doubt::Reset)
                && is_lost(bound.world, &owner.node)
                && owner.replica.is_none()
                && bound.copies.values().any(has_record)
        }
    };
    if !is_owner {
        problems.push(format!("points at node {}, which does not own the volume", owner.node));
    }
    if bound.is_writable() && owner.node != bound.home {
        problems.push(format!("points away from node {}, which may still write", bound.home));
    }
    problems
}

pub(super) fn transition_violations(bound: &Bound<'_>, transition: &Transition) -> Vec<String> {
    let problem = match transition {
        Transition::Confirm | Transition::ConfirmProvisionally => confirm_violation(bound),
        Transition::Promote(handoff) => promote_violation(bound, handoff),
        // The pod's other volumes may have completed their promotion.
        Transition::DropInvalidPromotion if bound.location.promotion != Some(Promotion::Invalid) => {
            Some("takes a promotion back".to_owned())
        }
        // A comparison may choose another node's copy, so pods must have been kept away since the state was restored.
        Transition::Compare(_) | Transition::RecordNewest(_) if bound.location.doubt.is_none() => {
            Some("compares the copies of a volume that may be in use".to_owned())
        }
        // The same follows from a renewed doubt, which must not replace a stronger one either.
        Transition::RenewDoubt if !bound.location.is_provisional || bound.location.doubt.is_some() => {
            Some("renews a doubt that has not ended provisionally".to_owned())
        }
        Transition::DropInvalidPromotion
        | Transition::Compare(_)
        | Transition::RecordNewest(_)
        | Transition::RenewDoubt => None,
    };
    Vec::from_iter(problem)
}

/// Pods would write to a copy that lacks the writes of another node.
fn confirm_violation(bound: &Bound<'_>) -> Option<String> {
    if let Some(node) = node_without_report(bound) {
        return Some(format!("releases the volume before node {node} has reported its copy"));
    }
    let location = &bound.location;
    if location.is_comparing() {
        let points_at_newest = location.recovered.as_ref().is_some_and(|recovered| {
            location.generation > recovered.generation || recovered.newest == Some(Newest::InPlace)
        });
        return (!points_at_newest).then(|| "releases a copy that is not the newest".to_owned());
    }
    let known = bound.copies.get(bound.home).map_or(0, LocalCopy::generation).max(location.generation);
    let (node, _) = bound.copies.iter().find(|(node, copy)| {
        let is_owner = copy.placement.as_ref().is_some_and(|record| record.is_owned_by(node));
        copy.has_volume && is_owner && copy.generation() > known
    })?;
    Some(format!("releases the volume although node {node} has owned it since"))
}

/// Returns a node that may have a later copy, or a pod that still writes to one.
fn node_without_report<'a>(bound: &Bound<'a>) -> Option<&'a str> {
    let is_silent = |node: &&str| !bound.copies.contains_key(*node) && !is_lost(bound.world, node);
    // A reset and the user's choice accept that other nodes are unreachable.
    let nodes = match bound.location.doubt {
        Some(Doubt::Reset | Doubt::UseNewest | Doubt::UseBackup) => vec![bound.home],
        _ => workload_nodes(bound.world).map(|node| name(&node.metadata)).collect(),
    };
    unconfirmed_nodes(bound.world).chain(nodes.into_iter().filter(is_silent)).next()
}

/// A promotion is never taken back, so one that cannot complete would block the volume for ever.
fn promote_violation(bound: &Bound<'_>, handoff: &Placement) -> Option<String> {
    let target = bound.copies.get(&handoff.node);
    if handoff.replica.is_none() || target.and_then(LocalCopy::replica_time) != handoff.replica {
        return Some(format!("promotes a replica that node {} does not have", handoff.node));
    }
    // The old copy would count as the later one once its node returns.
    let involved = bound.copies.get(bound.home).into_iter().chain(target);
    let latest = involved.map(LocalCopy::generation).fold(bound.location.generation, u64::max);
    (handoff.generation <= latest).then(|| format!("promotes without a generation above {latest}"))
}
