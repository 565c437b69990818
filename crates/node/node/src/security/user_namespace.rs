//! Allocates the host IDs of pods with `hostUsers: false` (`pkg/kubelet/userns`).
//!
//! The runtime's sandbox records are the only record of allocations. No volume stores a host ID, so a range is free as
//! soon as its sandbox is removed.

use std::hash::{DefaultHasher, Hash, Hasher};

use k8s_openapi::api::core::v1::{Container, Pod};
use runtime::{IdRange, SandboxConfig, SandboxStatus, Security};

use crate::host::Host;

/// The first host ID for pods. It is above the default ranges of useradd, LXD, systemd-nspawn and SSSD.
const FIRST_ID: u32 = 0x7800_0000;
/// The number of ranges. They end below 2^31, because some programs treat IDs as signed.
const RANGES: u32 = 2000;

/// Returns whether the pod requests a user namespace.
pub(crate) fn is_requested(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.host_users == Some(false))
}

/// Creates the pod's sandbox, with a user namespace if the pod requests one.
pub(crate) async fn run_sandbox(
    host: &Host,
    pod: &Pod,
    mut config: SandboxConfig,
) -> Result<SandboxStatus, String> {
    let _allocating = if is_requested(pod) {
        let guard = host.id_allocation.lock().await;
        let sandboxes = host.runtime.list_pod_sandboxes().await.map_err(|e| e.to_string())?;
        let others = sandboxes.iter().filter(|other| other.config.id != config.id);
        let taken: Vec<IdRange> = others.filter_map(|other| other.config.user_namespace).collect();
        config.user_namespace = Some(free_range(&config.id, &taken).ok_or(
            "cannot enforce spec.hostUsers: false: all ID ranges of the node are in use; delete other pods",
        )?);
        Some(guard)
    } else {
        None
    };
    host.runtime.run_pod_sandbox(config).await.map_err(|e| e.to_string())
}

/// The search starts at a hash of the pod's uid, so that a pod rarely inherits the range of one that was just deleted.
fn free_range(uid: &str, taken: &[IdRange]) -> Option<IdRange> {
    let mut hasher = DefaultHasher::new();
    uid.hash(&mut hasher);
    let start = u32::try_from(hasher.finish() % u64::from(RANGES)).ok()?;
    let mut all = (start..RANGES).chain(0..start).map(|i| IdRange { first: FIRST_ID + i * IdRange::LENGTH });
    all.find(|range| !taken.contains(range))
}

/// Checks that the container can run in a user namespace.
pub(super) fn check(container: &Container, security: &Security) -> Result<(), String> {
    let refuse = |problem: String| {
        Err(format!(
            "cannot enforce spec.hostUsers: false: container {} {problem}, or remove spec.hostUsers",
            container.name
        ))
    };
    let mut ids = [&security.uid, &security.gid].into_iter().chain(&security.additional_gids);
    if let Some(id) = ids.find(|id| **id >= IdRange::LENGTH) {
        return refuse(format!(
            "has the user or group ID {id}; set runAsUser, runAsGroup, fsGroup and supplementalGroups to at most 65535"
        ));
    }
    // The kernel would silently turn it into HostToContainer.
    let mut mounts = container.volume_mounts.iter().flatten();
    match mounts.find(|mount| mount.mount_propagation.as_deref() == Some("Bidirectional")) {
        Some(mount) => {
            refuse(format!("mounts {} with mountPropagation: Bidirectional; use HostToContainer", mount.name))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_free_range_is_allocated() {
        let all: Vec<_> = (0..RANGES).map(|i| IdRange { first: FIRST_ID + i * IdRange::LENGTH }).collect();
        assert_eq!(free_range("a", &all), None);
        assert_eq!(free_range("a", &all[1..]), Some(all[0]));
        let last = free_range("a", &all[..all.len() - 1]).unwrap();
        assert!(Some(&last) == all.last() && i32::try_from(last.first + IdRange::LENGTH).is_ok());
    }
}
