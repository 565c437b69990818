//! Which pod goes first, and what is said to it (`rankMemoryPressure`, `rankDiskPressureFunc`, `evictionMessage` of
//! `pkg/kubelet/eviction/helpers.go`).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::{Container, Pod};

use super::signals::{Lack, Resource};
use super::{Eviction, is_critical};
use crate::pods::spec;
use crate::scheduler::requested;

/// What something takes of the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUse {
    /// Bytes.
    pub bytes: u64,
    /// Files and folders.
    pub inodes: u64,
}

/// What a container uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContainerUse {
    /// Bytes of memory that the kernel could not take back at once.
    pub memory: u64,
    /// What it has written beside its volumes, and its log.
    pub disk: DiskUse,
}

/// What a pod uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodUse {
    /// Bytes of memory that the kernel could not take back at once.
    pub memory: u64,
    /// Its containers, by name.
    pub containers: BTreeMap<String, ContainerUse>,
    /// Its volumes that go with it, by name. What claims hold is not the pod's.
    pub volumes: BTreeMap<String, DiskUse>,
    /// Files that the node creates and containers can write: `/etc/hosts` and the like, and termination messages.
    pub managed_files: DiskUse,
}

impl PodUse {
    /// All that it has on disk.
    pub fn disk(&self) -> DiskUse {
        let containers = self.containers.values().map(|container| container.disk);
        let all = containers.chain(self.volumes.values().copied());
        all.fold(self.managed_files, |sum, one| DiskUse {
            bytes: sum.bytes.saturating_add(one.bytes),
            inodes: sum.inodes.saturating_add(one.inodes),
        })
    }

    fn of(&self, resource: Resource) -> u64 {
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
pub fn choose(lack: &Lack, pods: &[(&Pod, PodUse)]) -> Option<(usize, Eviction)> {
    let rank = |(pod, used): &(&Pod, PodUse)| {
        let beyond = i128::from(used.of(lack.resource)) - i128::from(requested(pod, lack.resource.name()));
        let priority = spec(pod).and_then(|spec| spec.priority).unwrap_or_default();
        (Reverse(beyond > 0), priority, Reverse(beyond))
    };
    let candidates = || pods.iter().enumerate().filter(|(_, (pod, _))| !is_critical(pod));
    let all = candidates().map(|(_, (_, used))| used.of(lack.resource)).fold(0, u64::saturating_add);
    if lack.resource != Resource::Memory && lack.resource.amount(all) < lack.least.minus(lack.available) {
        return None;
    }
    let (place, (pod, used)) = candidates().min_by_key(|(_, candidate)| rank(candidate))?;
    Some((place, Eviction { message: message(lack, pod, used), is_disruption: true }))
}

fn message(lack: &Lack, pod: &Pod, used: &PodUse) -> String {
    let name = lack.resource.name();
    let mut message = format!(
        "The node was low on resource: {name}. Threshold quantity: {}, available: {}. ",
        lack.least, lack.available
    );
    for (container, used) in &used.containers {
        let used = match lack.resource {
            Resource::Memory => used.memory,
            Resource::EphemeralStorage => used.disk.bytes,
            // Nobody can ask for files.
            Resource::Inodes => continue,
        };
        let (used, asked) = (lack.resource.amount(used), request(pod, container, name));
        if used > asked {
            message += &format!(
                "Container {container} was using {used}, request is {asked}, has larger consumption of {name}. "
            );
        }
    }
    message
}

fn request(pod: &Pod, container: &str, resource: &str) -> Quantity {
    let containers =
        spec(pod).into_iter().flat_map(|s| s.containers.iter().chain(s.init_containers.iter().flatten()));
    let asked = |container: &Container| {
        let requests = container.resources.as_ref()?.requests.as_ref()?;
        Quantity::parse(&requests.get(resource)?.0).ok()
    };
    containers.into_iter().find(|one| one.name == container).and_then(asked).unwrap_or(Quantity::ZERO)
}
