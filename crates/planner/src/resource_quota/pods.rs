//! What a pod asks for, as quotas count it (`resourcehelper.PodRequests`, `PodLimits`), and what it has to say.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::quantity::Quantity;
use apimachinery::resource_list::{add, is_pod_level_resource, merge_max, pod_total};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;

use super::usage::{Amounts, STORED_PODS, one, parse};
use crate::pods::{RESIZE_PENDING, condition, container_statuses, is_sidecar, is_terminal};

/// Amounts by the names that containers have for them.
type Asked<'p> = BTreeMap<&'p str, Quantity>;

/// What a container must say when a quota bounds it: nobody repeats that mistake for others (`validationSet`).
const REQUIRED: [&str; 6] =
    ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];

/// One of the two lists of `resources`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Requests,
    Limits,
}

impl Side {
    fn of(self, resources: Option<&ResourceRequirements>) -> Option<&BTreeMap<String, Text>> {
        match self {
            Self::Requests => resources?.requests.as_ref(),
            Self::Limits => resources?.limits.as_ref(),
        }
    }
}

/// What the pod takes. One that has ended is still stored, and takes nothing else.
pub(super) fn usage(pod: &Pod) -> Amounts {
    let mut usage = Amounts::from([(STORED_PODS.into(), one())]);
    if !is_terminal(pod) {
        usage.insert("pods".into(), one());
        usage.extend(named(&total(pod, Side::Requests), &total(pod, Side::Limits)));
    }
    usage
}

/// The names that quotas have for what is asked for (`podComputeUsageHelper`).
fn named(requests: &Asked<'_>, limits: &Asked<'_>) -> Amounts {
    let mut named = Amounts::new();
    for (name, amount) in requests {
        // Of others there is no more to promise than there is: requests alone count.
        let is_plain =
            matches!(*name, "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-");
        if is_plain {
            named.insert((*name).to_owned().into(), *amount);
        }
        if is_plain || name.contains('/') {
            named.insert(format!("requests.{name}").into(), *amount);
        }
    }
    for name in ["cpu", "memory", "ephemeral-storage"] {
        named.extend(limits.get(name).map(|amount| (format!("limits.{name}").into(), *amount)));
    }
    named
}

/// What all of the pod asks for, with its overhead.
fn total(pod: &Pod, side: Side) -> Asked<'_> {
    let Some(spec) = &pod.spec else { return Asked::new() };
    let init = spec.init_containers.iter().flatten();
    let mut total = pod_total(
        spec.containers.iter().map(|container| held(pod, container, side)),
        init.map(|container| (is_sidecar(container), held(pod, container, side))),
        amounts(side.of(spec.resources.as_ref())),
    );
    let mut overhead = amounts(spec.overhead.as_ref());
    if side == Side::Limits {
        overhead.retain(|name, _| total.contains_key(name));
    }
    add(&mut total, overhead);
    total
}

/// What a container asks for, or still has where a resize is under way, whichever is more; what cannot be had counts
/// for nothing.
fn held<'p>(pod: &'p Pod, container: &'p Container, side: Side) -> Asked<'p> {
    let status = container_statuses(pod).find(|status| status.name == container.name);
    let has = status.and_then(|status| side.of(status.resources.as_ref()));
    let allocated = status.and_then(|status| status.allocated_resources.as_ref());
    let allocated = allocated.filter(|_| side == Side::Requests);
    let refused = condition(pod, RESIZE_PENDING).and_then(|pending| pending.reason.as_deref());
    let mut most = match refused == Some("Infeasible") && (has.is_some() || allocated.is_some()) {
        true => Asked::new(),
        false => amounts(side.of(container.resources.as_ref())),
    };
    merge_max(&mut most, &amounts(allocated));
    merge_max(&mut most, &amounts(has));
    most
}

fn amounts(list: Option<&BTreeMap<String, Text>>) -> Asked<'_> {
    list.into_iter().flatten().map(|(name, amount)| (name.as_str(), parse(amount))).collect()
}

/// What containers fail to say of what a quota bounds: `requests.cpu for: db,web; requests.memory for: db`.
pub(super) fn unsaid<'h>(pod: &Pod, bounded: impl Iterator<Item = &'h str>) -> Option<String> {
    let spec = pod.spec.as_ref().filter(|spec| !has_resources(spec))?;
    let required: Vec<&str> = bounded.filter(|name| REQUIRED.contains(name)).collect();
    let mut unsaid: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for container in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
        let [requests, limits] =
            [Side::Requests, Side::Limits].map(|side| amounts(side.of(container.resources.as_ref())));
        let said = named(&requests, &limits);
        for name in required.iter().filter(|name| !said.contains_key(**name)) {
            unsaid.entry(name).or_default().insert(&container.name);
        }
    }
    let words = unsaid.into_iter().map(|(name, containers)| {
        format!("{name} for: {}", containers.into_iter().collect::<Vec<_>>().join(","))
    });
    let words: Vec<String> = words.collect();
    (!words.is_empty()).then(|| words.join("; "))
}

/// Whether the pod as a whole says what it asks for (`IsPodLevelResourcesSet`).
fn has_resources(spec: &PodSpec) -> bool {
    let lists = [Side::Requests, Side::Limits].map(|side| amounts(side.of(spec.resources.as_ref())));
    lists.iter().flat_map(BTreeMap::keys).any(|name| is_pod_level_resource(name))
}
