//! Scores feasible nodes with upstream's plugins and weights. Ties go to the first node by name, whereas upstream picks
//! randomly.

use k8s_openapi::api::core::v1::{Node, Pod, Toleration};

use super::affinity::{term_matches, tolerates};
use super::resources::{NodeInfo, ResourceAmounts, SCORED_RESOURCES, default_requests, requests};
use super::{inter_pod_affinity, spread};
use crate::host_path;
use crate::nodes::taints;
use crate::objects::name;
use crate::pods::spec;
use crate::world::World;
use crate::world::pod_index::PodIndex;

/// The best score that one plugin gives.
const MAX_SCORE: i64 = 100;

/// Returns the index of the highest-scoring node. The existing pods are the sum of the indexes in `indexes`.
/// `space` has the nodes' scores for the pod's new volumes.
pub(super) fn best_node(
    world: &World,
    indexes: &[&PodIndex],
    pod: &Pod,
    nodes: &[&NodeInfo<'_>],
    space: Vec<i64>,
) -> usize {
    let node_objects: Vec<&Node> = nodes.iter().map(|info| info.node).collect();
    let (pod_requests, defaults) = (requests(pod), default_requests(pod));
    let plugins = [
        (
            3,
            invert(normalize(
                &node_objects.iter().map(|node| untolerated_soft_taints(pod, node)).collect::<Vec<_>>(),
            )),
        ),
        (2, normalize(&node_objects.iter().map(|node| node_affinity_score(pod, node)).collect::<Vec<_>>())),
        (1, nodes.iter().map(|info| least_allocated(&pod_requests, defaults, info)).collect()),
        (2, normalize_spread(spread::raw_scores(world, indexes, pod, &node_objects))),
        (2, normalize_min_max(&inter_pod_affinity::scores(world, indexes, pod, &node_objects))),
        (1, nodes.iter().map(|info| balanced_allocation(&pod_requests, info)).collect()),
        // Not upstream. It outweighs spreading when a volume could hold only a small part of its request.
        (5, space),
        // Not upstream. It outweighs all others: a `ReadWriteMany` PV passes the filters on every node, although its
        // directory may exist on only one.
        (20, node_objects.iter().map(|node| host_data_score(world, pod, node)).collect()),
    ];
    let total = |index: usize| -> i64 {
        plugins.iter().map(|(weight, scores)| weight * scores.get(index).copied().unwrap_or(0)).sum()
    };
    // Iterate in reverse, because `max_by_key` returns the last of equal maxima.
    (0..nodes.len()).rev().max_by_key(|index| total(*index)).unwrap_or(0)
}

fn host_data_score(world: &World, pod: &Pod, node: &Node) -> i64 {
    if host_path::has_data_on(world, pod, name(&node.metadata)) { MAX_SCORE } else { 0 }
}

/// Scales the scores relative to the highest (`DefaultNormalizeScore`).
fn normalize(scores: &[i64]) -> Vec<i64> {
    let max = scores.iter().copied().max().unwrap_or(0);
    scores.iter().map(|score| if max == 0 { 0 } else { MAX_SCORE * score / max }).collect()
}

fn invert(scores: Vec<i64>) -> Vec<i64> {
    scores.into_iter().map(|score| MAX_SCORE - score).collect()
}

/// Normalises topology spread scores. Fewer pods score higher, proportionally, so one extra pod matters less among
/// many.
fn normalize_spread(raw_scores: Option<Vec<Option<i64>>>) -> Vec<i64> {
    let Some(raw_scores) = raw_scores else { return Vec::new() };
    let scored = || raw_scores.iter().flatten().copied();
    let (min, max) = (scored().min().unwrap_or(0), scored().max().unwrap_or(0));
    let score = |raw: &i64| if max == 0 { MAX_SCORE } else { MAX_SCORE * (max + min - raw) / max };
    raw_scores.iter().map(|raw| raw.as_ref().map_or(0, score)).collect()
}

/// Scales the scores linearly between their minimum and maximum.
fn normalize_min_max(scores: &[i64]) -> Vec<i64> {
    let min = scores.iter().copied().min().unwrap_or(0);
    let range = scores.iter().copied().max().unwrap_or(0) - min;
    scores.iter().map(|score| if range == 0 { 0 } else { MAX_SCORE * (score - min) / range }).collect()
}

/// Counts the `PreferNoSchedule` taints that the pod does not tolerate (`TaintToleration`).
fn untolerated_soft_taints(pod: &Pod, node: &Node) -> i64 {
    const EFFECT: &str = "PreferNoSchedule";
    let applies = |toleration: &&Toleration| {
        toleration.effect.as_deref().is_none_or(|effect| effect.is_empty() || effect == EFFECT)
    };
    let tolerations = spec(pod).and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    let untolerated = taints(node).iter().filter(|taint| {
        taint.effect == EFFECT
            && !tolerations.iter().filter(applies).any(|candidate| tolerates(candidate, taint))
    });
    untolerated.map(|_| 1).sum()
}

/// Sums the weights of the matching preferred node affinity terms (`NodeAffinity`).
fn node_affinity_score(pod: &Pod, node: &Node) -> i64 {
    let affinity = spec(pod).and_then(|spec| spec.affinity.as_ref()?.node_affinity.as_ref());
    let preferred = affinity.and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref());
    let matching = preferred.into_iter().flatten().filter(|term| term_matches(&term.preference, node));
    matching.map(|term| i64::from(term.weight)).sum()
}

/// Returns the mean percentage of CPU and memory left free after adding `pod_requests` and the default requests
/// `defaults` (`LeastAllocated`).
fn least_allocated(pod_requests: &ResourceAmounts<'_>, defaults: [i64; 2], info: &NodeInfo<'_>) -> i64 {
    let free = SCORED_RESOURCES.iter().zip(defaults).zip(info.default_requests).filter_map(
        |(((resource, _), defaults), others)| {
            let allocatable =
                info.allocatable.get(resource).copied().filter(|allocatable| *allocatable > 0)?;
            let used =
                [pod_requests.get(resource), info.requested.get(resource), Some(&defaults), Some(&others)];
            let used: i128 = used.into_iter().flatten().map(|amount| i128::from(*amount)).sum();
            Some(percent_of((i128::from(allocatable) - used).max(0), allocatable))
        },
    );
    let free: Vec<i64> = free.collect();
    free.iter().sum::<i64>() / i64::try_from(free.len().max(1)).unwrap_or(1)
}

/// Scores how similar CPU and memory utilization would be (`NodeResourcesBalancedAllocation`). Returns 0 for a pod that
/// requests neither.
fn balanced_allocation(pod_requests: &ResourceAmounts<'_>, info: &NodeInfo<'_>) -> i64 {
    if SCORED_RESOURCES
        .iter()
        .all(|(resource, _)| pod_requests.get(resource).is_none_or(|amount| *amount == 0))
    {
        return 0;
    }
    let used = SCORED_RESOURCES.iter().filter_map(|(resource, _)| {
        let allocatable = info.allocatable.get(resource).copied().filter(|allocatable| *allocatable > 0)?;
        let used = [pod_requests.get(resource), info.requested.get(resource)];
        let used: i128 = used.into_iter().flatten().map(|amount| i128::from(*amount)).sum();
        Some(percent_of(used.min(allocatable.into()), allocatable))
    });
    let used: Vec<i64> = used.collect();
    match used[..] {
        [cpu, memory] => MAX_SCORE - (cpu - memory).abs() / 2,
        _ => MAX_SCORE,
    }
}

fn percent_of(amount: i128, allocatable: i64) -> i64 {
    i64::try_from(amount * i128::from(MAX_SCORE) / i128::from(allocatable)).unwrap_or(MAX_SCORE)
}
