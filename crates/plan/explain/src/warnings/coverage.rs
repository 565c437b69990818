//! Finds the warning that reports the cause of another, so that one cause produces one notification.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use plan_core::objects::namespace;
use plan_core::pods::{claim_names, node_name};
use plan_core::scheduling::filter_failures::node_of_claim;
use plan_core::{Key, World};

use super::{AlertName, Inputs, Warning, nodes};
use crate::{Cause, Chain, Fix, Remedy, namespace_flag};

/// The start of the line that lists the covered objects.
pub(super) const AFFECTED: &str = "also affected";
/// The number of affected objects that a warning names.
const MAX_AFFECTED: usize = 10;
/// The remedies whose command identifies a cause outside the workload.
const SHARED_REMEDIES: [Remedy; 10] = [
    Remedy::AddKey,
    Remedy::AllowBaseline,
    Remedy::AllowPrivileged,
    Remedy::CreatePullSecret,
    Remedy::CreateReference,
    Remedy::CreateServiceAccount,
    Remedy::CreateStorageClass,
    Remedy::LabelNode,
    Remedy::RemoveTaint,
    Remedy::Uncordon,
];

/// Returns the warning of the lost node that has the pod or, if it is not scheduled, one of its volumes.
pub(super) fn lost_node(world: &World, pod: &Pod) -> Option<Key> {
    match node_name(pod) {
        Some(node) => nodes::lost(world, node),
        None => claim_names(pod).find_map(|claim| {
            nodes::lost(world, node_of_claim(world, world.claims.get(namespace(&pod.metadata), &claim)?)?)
        }),
    }
}

/// Returns a warning about a broken node or a full volume, if every pod is affected by one.
pub(super) fn of_pods(world: &World, pods: &[&Pod], causes: &[Warning]) -> Option<Key> {
    let full_volume = |pod: &Pod| {
        let mut claims = claim_names(pod).map(|claim| Key::new(namespace(&pod.metadata), &claim));
        let full = claims.find_map(|claim| causes.iter().find(|cause| cause.full_claims.contains(&claim)))?;
        Some(full.covered_by.as_ref().unwrap_or(&full.key).clone())
    };
    let broken_node =
        |pod: &Pod| lost_node(world, pod).or_else(|| nodes::without_sandboxes(world, node_name(pod)?));
    // `None` is the minimum.
    pods.iter().map(|pod| broken_node(pod).or_else(|| full_volume(pod))).min()?
}

/// Returns the first command of an explanation if it can fix other workloads too.
pub(super) fn shared_fix(chain: &Chain) -> Option<String> {
    let step = chain.steps().into_iter().find(|step| step.command.is_some())?;
    step.command.clone().filter(|_| step.remedy.is_some_and(|remedy| SHARED_REMEDIES.contains(&remedy)))
}

/// Lets one warning cover the others of its namespace that have the same cause, and lists the covered objects in the
/// covering warnings.
pub(super) fn cover_shared_causes(inputs: &Inputs<'_>, warnings: &mut [Warning]) {
    warnings.sort_by_cached_key(|warning| (!inputs.is_firing(&warning.key), warning.severity));
    let mut first = BTreeMap::new();
    let mut affected: BTreeMap<Key, Vec<String>> = BTreeMap::new();
    for warning in warnings.iter_mut().filter(|warning| warning.name != AlertName::QuorumAtRisk) {
        if let (None, Some(cause)) = (&warning.covered_by, &warning.shared_cause) {
            let group = (warning.key.namespace.clone(), warning.name.family(), cause.clone());
            let key = first.entry(group).or_insert_with(|| warning.key.clone());
            warning.covered_by = (*key != warning.key).then(|| key.clone());
        }
        if let Some(cause) = &warning.covered_by {
            let subject = format!("{}{}", warning.subject, namespace_flag(&warning.subject.namespace));
            affected.entry(cause.clone()).or_default().push(subject);
        }
    }
    for warning in warnings {
        let Some(mut subjects) = affected.remove(&warning.key) else { continue };
        subjects.sort();
        subjects.dedup();
        let more = subjects.split_off(subjects.len().min(MAX_AFFECTED)).len();
        let more = if more == 0 { String::new() } else { format!(" and {more} more") };
        let ns = &warning.subject.namespace;
        let scope = if ns.is_empty() { " -A".to_owned() } else { namespace_flag(ns) };
        let fix = Fix::run(Remedy::Inspect, "for details", format!("stead why{scope}"));
        warning.chain.causes.push(Cause::new(format!("{AFFECTED}: {}{more}", subjects.join(", "))).fix(fix));
    }
}
