//! Which pod goes first, and what is said to it (`rankMemoryPressure`, `rankDiskPressureFunc`, `evictionMessage` of
//! `pkg/kubelet/eviction/helpers.go`).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::{Container, Pod};

use super::signals::{Resource, ThresholdMet};
use super::{Eviction, is_critical};
use crate::pods::spec;
use crate::scheduler::requested;

/// What something takes of the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Bytes.
    pub bytes: u64,
    /// Files and folders.
    pub inodes: u64,
}

/// What a container uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContainerUsage {
    /// Bytes of memory that the kernel could not take back at once.
    pub memory: u64,
    /// What it has written beside its volumes, and its log.
    pub disk: DiskUsage,
}

/// What a pod uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodUsage {
    /// Bytes of memory that the kernel could not take back at once.
    pub memory: u64,
    /// Its containers, by name.
    pub containers: BTreeMap<String, ContainerUsage>,
    /// Its volumes that go with it, by name. What claims hold is not the pod's.
    pub volumes: BTreeMap<String, DiskUsage>,
    /// Files that the node creates and containers can write: `/etc/hosts` and the like, and termination messages.
    pub managed_files: DiskUsage,
}

impl PodUsage {
    /// All that it has on disk.
    pub fn disk(&self) -> DiskUsage {
        let containers = self.containers.values().map(|container| container.disk);
        let usages = containers.chain(self.volumes.values().copied());
        usages.fold(self.managed_files, |sum, usage| DiskUsage {
            bytes: sum.bytes.saturating_add(usage.bytes),
            inodes: sum.inodes.saturating_add(usage.inodes),
        })
    }

    fn amount(&self, resource: Resource) -> u64 {
        match resource {
            Resource::Memory => self.memory,
            Resource::EphemeralStorage => self.disk().bytes,
            Resource::Inodes => self.disk().inodes,
        }
    }
}

/// The pod that has to go for what the node lacks, by its place among `pods`, and what is said to it: first those that
/// use more than they asked for, of these the least important, of these the one that uses most beyond that. Critical
/// pods stay, and so do all when the disk is full of something else: nobody goes in vain.
pub fn select_victim(threshold: &ThresholdMet, pods: &[(&Pod, PodUsage)]) -> Option<(usize, Eviction)> {
    let rank = |(pod, used): &(&Pod, PodUsage)| {
        let excess = i128::from(used.amount(threshold.resource))
            - i128::from(requested(pod, threshold.resource.name()));
        let priority = spec(pod).and_then(|spec| spec.priority).unwrap_or_default();
        (Reverse(excess > 0), priority, Reverse(excess))
    };
    let candidates = || pods.iter().enumerate().filter(|(_, (pod, _))| !is_critical(pod));
    let reclaimable =
        candidates().map(|(_, (_, used))| used.amount(threshold.resource)).fold(0, u64::saturating_add);
    if threshold.resource != Resource::Memory
        && threshold.resource.amount(reclaimable) < threshold.threshold.minus(threshold.available)
    {
        return None;
    }
    let (index, (pod, used)) = candidates().min_by_key(|(_, candidate)| rank(candidate))?;
    Some((index, Eviction { message: eviction_message(threshold, pod, used), is_disruption: true }))
}

fn eviction_message(threshold: &ThresholdMet, pod: &Pod, used: &PodUsage) -> String {
    let name = threshold.resource.name();
    let mut message = format!(
        "The node was low on resource: {name}. Threshold quantity: {}, available: {}. ",
        threshold.threshold, threshold.available
    );
    for (container, used) in &used.containers {
        let used = match threshold.resource {
            Resource::Memory => used.memory,
            Resource::EphemeralStorage => used.disk.bytes,
            // Nobody can ask for files.
            Resource::Inodes => continue,
        };
        let (used, requested_amount) = (threshold.resource.amount(used), request(pod, container, name));
        if used > requested_amount {
            message += &format!(
                "Container {container} was using {used}, request is {requested_amount}, has larger consumption of {name}. "
            );
        }
    }
    message
}

fn request(pod: &Pod, container: &str, resource: &str) -> Quantity {
    let containers =
        spec(pod).into_iter().flat_map(|s| s.containers.iter().chain(s.init_containers.iter().flatten()));
    let parse_request = |container: &Container| {
        let requests = container.resources.as_ref()?.requests.as_ref()?;
        Quantity::parse(&requests.get(resource)?.0).ok()
    };
    containers
        .into_iter()
        .find(|candidate| candidate.name == container)
        .and_then(parse_request)
        .unwrap_or(Quantity::ZERO)
}
