//! Lists the mounts through which a disk can be probed after the host has unmounted it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use plan_core::World;
use plan_core::nodes::pods_on;
use plan_core::objects::namespace;
use plan_core::pods::{claimed_volumes, is_terminal, long_running_containers};
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::{disk, is_provisioned_by_stead};
use runtime::ContainerState;
use volumes::PodMount;

use crate::host::Host;
use crate::records::annotation_keys;

/// The time for a shim's response. One that hangs must not delay the report of a failed disk.
const SHIM_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether the data directory's volumes are on another disk. The open files of stead keep its own disk mounted.
pub(super) fn has_volume_disk(host: &Host) -> bool {
    let device = |dir: &Path| rustix::fs::stat(dir).ok().map(|stat| stat.st_dev);
    device(&host.config.volumes_dir) != device(host.data_dir())
}

/// Returns the mounts of the running containers on the disks that can be unmounted while stead runs.
pub(super) async fn list(host: &Host, has_volume_disk: bool) -> Vec<PodMount> {
    let pods: Vec<_> = {
        let world = host.informers.world();
        let pods = pods_on(&world, &host.config.name).filter(|pod| !is_terminal(pod));
        let pods = pods.map(|pod| (Arc::clone(pod), disks(&world, pod)));
        pods.filter(|(_, disks)| disks.values().any(|disk| disk.is_some() || has_volume_disk)).collect()
    };
    join_all(pods.iter().map(|(pod, disks)| of_pod(host, pod, disks))).await.concat()
}

/// Returns the disk of each of the pod's volumes that stead has provisioned, by the name in the pod.
fn disks(world: &World, pod: &Pod) -> BTreeMap<String, Option<PathBuf>> {
    let disks = claimed_volumes(pod).filter_map(|(named, claim)| {
        let volume = volume_of(world, world.claims.get(namespace(&pod.metadata), &claim)?)?;
        is_provisioned_by_stead(volume).then(|| (named.name.clone(), disk(volume).map(PathBuf::from)))
    });
    disks.collect()
}

async fn of_pod(host: &Host, pod: &Pod, disks: &BTreeMap<String, Option<PathBuf>>) -> Vec<PodMount> {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let Ok(Ok(containers)) = tokio::time::timeout(SHIM_TIMEOUT, host.runtime.containers(uid)).await else {
        return Vec::new();
    };
    let mut mounts = Vec::new();
    for status in containers {
        let ContainerState::Running { pid, .. } = status.state else { continue };
        let name = status.config.annotations.get(annotation_keys::NAME);
        let specs = long_running_containers(pod).filter(|container| Some(&container.name) == name);
        for mount in specs.flat_map(|container| container.volume_mounts.iter().flatten()) {
            let Some(disk) = disks.get(&mount.name) else { continue };
            let path = PathBuf::from(&mount.mount_path);
            let is_writable =
                status.config.mounts.iter().any(|made| made.destination == path && !made.read_only);
            mounts.push(PodMount {
                disk: disk.clone(),
                root: format!("/proc/{pid}/root").into(),
                path,
                is_writable,
            });
        }
    }
    mounts
}
