//! Measures the host's free resources and each pod's usage.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use k8s_openapi::api::core::v1::{Pod, Volume};
use node_plan::node_pressure::{
    Capacity, Condition, ContainerUsage, DiskUsage, Observations, PodUsage, Resource, ThresholdMet,
};
use plan_core::storage::capacity::Shortfall;

use super::state::PressureMonitor;
use crate::clock::now;
use crate::host::{self, Host};
use crate::records::annotation_keys;
use crate::{pod_files, pod_volumes};

/// Returns the host's free memory, disk and inodes. A resource that cannot be measured has no capacity, and so meets no
/// threshold.
pub(super) fn observe(host: &Host) -> Observations {
    let [meminfo, arc] = ["/proc/meminfo", "/proc/spl/kstat/zfs/arcstats"].map(fs::read_to_string);
    let memory = memory_capacity(u64::try_from(host.memory).unwrap_or_default(), meminfo, arc);
    let (disk, inodes) = disk_capacity(host).unwrap_or_default();
    Observations { memory: memory.unwrap_or_default(), disk, inodes }
}

/// Returns the bytes and the inodes of the disk that images, pods and volumes share. Its capacity excludes the space
/// allocated to volumes.
pub(super) fn disk_capacity(host: &Host) -> Option<(Capacity, Capacity)> {
    let disk = rustix::fs::statvfs(host.data_dir()).ok()?;
    let capacity = (disk.f_blocks * disk.f_frsize).saturating_sub(host.volumes.allocated());
    let bytes = Capacity { available: disk.f_bavail * disk.f_frsize, capacity };
    Some((bytes, Capacity { available: disk.f_favail, capacity: disk.f_files }))
}

fn memory_capacity(
    capacity: u64,
    meminfo: io::Result<String>,
    arc_stats: io::Result<String>,
) -> Option<Capacity> {
    let arc_stats = match arc_stats {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        stats => stats.ok()?,
    };
    Some(Capacity { available: available_memory(&meminfo.ok()?, &arc_stats)?.min(capacity), capacity })
}

/// Returns the amounts to free on the data directory's disk, while it is under pressure.
pub(crate) fn disk_shortfall(host: &Host) -> Option<Shortfall> {
    if !host.pressure.conditions(host).contains(&Condition::DiskPressure) {
        return None;
    }
    host.config.pressure.thresholds.disk_shortfall(&observe(host))
}

/// Returns the memory that is free or that the kernel can reclaim.
///
/// The kubelet counts only inactive file cache, and so evicts a pod that merely reads a large file. `MemAvailable` has
/// all file cache, but withholds the kernel's reserves, and can therefore be lower. Neither has the cache of ZFS.
fn available_memory(meminfo: &str, arc_stats: &str) -> Option<u64> {
    let field = |name| host::meminfo_field(meminfo, name);
    let arc = |name| {
        let line = arc_stats.lines().find(|line| line.split_whitespace().next() == Some(name));
        line.and_then(|line| line.split_whitespace().last()?.parse::<u64>().ok()).unwrap_or(0)
    };
    let reclaimable = field("MemAvailable")?.max(field("MemFree")? + field("Inactive(file)")?);
    Some(reclaimable + arc("size").saturating_sub(arc("c_min")))
}

/// Returns a pod's memory or disk usage. Measuring disk usage visits every file.
pub(super) async fn pod_use(host: &Arc<Host>, pod: &Arc<Pod>, resource: Resource) -> PodUsage {
    let uid = pod.metadata.uid.clone().unwrap_or_default();
    // A pod that has just terminated has no usage.
    let containers = host.runtime.containers(&uid).await.unwrap_or_default();
    let named = containers.into_iter().filter_map(|container| {
        let name = container.config.annotations.get(annotation_keys::NAME).cloned()?;
        Some((container.config.id, name))
    });
    let names: BTreeMap<String, String> = named.collect();
    if resource == Resource::Memory {
        memory(host, &uid, &names).await
    } else {
        disk(host, pod, &uid, &names).await
    }
}

/// Returns a pod's memory usage without its file cache. `names` maps runtime IDs to container names.
async fn memory(host: &Host, uid: &str, names: &BTreeMap<String, String>) -> PodUsage {
    let stats = host.runtime.pod_sandbox_stats(uid).await.unwrap_or_default();
    let containers = stats.containers.iter().filter_map(|(id, used)| {
        let memory = used.memory_unreclaimable;
        Some((names.get(id)?.clone(), ContainerUsage { memory, ..ContainerUsage::default() }))
    });
    let containers = containers.collect();
    PodUsage { memory: stats.pod.memory_unreclaimable, containers, ..PodUsage::default() }
}

async fn disk(host: &Host, pod: &Pod, uid: &str, names: &BTreeMap<String, String>) -> PodUsage {
    let layers = host.runtime.writable_layers(uid).await.unwrap_or_default();
    let layers = layers.into_iter().filter_map(|(id, layer)| Some((names.get(&id)?.clone(), layer)));
    let layers: Vec<(String, PathBuf)> = layers.collect();
    let container_names: BTreeSet<&String> = names.values().collect();
    let logs: Vec<(String, PathBuf)> =
        container_names.into_iter().map(|name| (name.clone(), pod_files::log_dir(host, uid, name))).collect();
    let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
    let folder = pod_volumes::volumes_dir(host, uid);
    let volumes = volumes.iter().filter(|volume| is_local(volume));
    let volumes: Vec<(String, PathBuf)> =
        volumes.map(|volume| (volume.name.clone(), folder.join(&volume.name))).collect();
    let managed = ["etc", "messages"].map(|name| host.pod_dir(uid).join(name));
    let scan = tokio::task::spawn_blocking(move || {
        let mut used = PodUsage::default();
        let logs = logs.into_iter().map(|(container, dir)| {
            let (bytes, inodes) = pod_logs::disk_usage(&dir);
            (container, DiskUsage { bytes, inodes })
        });
        for (container, dir_usage) in
            layers.into_iter().map(|(container, dir)| (container, size(&dir))).chain(logs)
        {
            let disk = &mut used.containers.entry(container).or_default().disk;
            disk.bytes += dir_usage.bytes;
            disk.inodes += dir_usage.inodes;
        }
        for files in managed.iter().map(|dir| size(dir)) {
            used.managed_files.bytes += files.bytes;
            used.managed_files.inodes += files.inodes;
        }
        used.volumes = volumes.into_iter().map(|(name, folder)| (name, size(&folder))).collect();
        used
    });
    scan.await.unwrap_or_default()
}

fn size(dir: &Path) -> DiskUsage {
    let size = volumes::tree_size(dir);
    DiskUsage { bytes: size.bytes, inodes: size.files }
}

/// Returns whether the volume is on the node's disk and is deleted with the pod (`IsLocalEphemeralVolume`).
fn is_local(volume: &Volume) -> bool {
    let on_disk =
        volume.empty_dir.as_ref().is_some_and(|empty| empty.medium.as_deref().is_none_or(str::is_empty));
    on_disk || volume.config_map.is_some() || volume.downward_api.is_some()
}

/// The interval between disk usage scans, as a multiple of the last scan's duration.
const SCAN_INTERVAL_FACTOR: u32 = 1000;
/// The maximum interval between disk usage scans.
const MAX_SCAN_INTERVAL: Duration = Duration::from_secs(300);

/// Returns a pod's disk usage, excluding PVCs. Visits every file.
pub(crate) async fn disk_use(host: &Arc<Host>, pod: &Arc<Pod>) -> PodUsage {
    pod_use(host, pod, Resource::EphemeralStorage).await
}

/// Returns the delay before the next disk usage scan, given the duration of the last one.
pub(crate) fn scan_interval(scan_duration: Duration) -> Duration {
    (scan_duration * SCAN_INTERVAL_FACTOR).min(MAX_SCAN_INTERVAL)
}

impl PressureMonitor {
    /// Measures the host, and returns the observations and the thresholds that are met.
    pub(crate) fn observe(&self, host: &Host) -> (Observations, Vec<ThresholdMet>) {
        self.record(host, observe(host))
    }

    pub(super) fn record(&self, host: &Host, observed: Observations) -> (Observations, Vec<ThresholdMet>) {
        let thresholds_met = host.config.pressure.thresholds.met(&observed);
        self.0.lock().observe(&thresholds_met, now());
        (observed, thresholds_met)
    }

    /// Returns the node's active pressure conditions.
    pub(crate) fn conditions(&self, host: &Host) -> BTreeSet<Condition> {
        let pressure = self.0.lock();
        pressure.conditions(host.config.pressure.transition_period, now()).into_iter().collect()
    }
}

impl Host {
    /// Returns the free disk space below which pods are evicted, in bytes.
    pub(crate) fn disk_eviction_threshold(&self) -> u64 {
        let (observed, _) = self.pressure.observe(self);
        self.config.pressure.thresholds.disk_bytes(observed.disk.capacity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_is_available_and_a_leak_is_not() {
        let available = |free: u64, inactive: u64, estimate: u64, arc: &str| {
            let meminfo =
                format!("MemFree: {free} kB\nMemAvailable: {estimate} kB\nInactive(file): {inactive} kB\n");
            available_memory(&meminfo, arc).unwrap() / 1024
        };
        assert_eq!(available(60, 10, 769, ""), 769, "a mapped file is active");
        assert_eq!(available(400, 100, 129, ""), 500, "the kernel withholds its reserves");
        assert_eq!(available(60, 10, 40, ""), 70);
        assert_eq!(available(60, 10, 40, "c_min 4 1024\nsize 4 10240\nhdr_size 4 99999\n"), 79);
    }

    #[test]
    fn memory_that_cannot_be_measured_is_not_exhausted() {
        let exhausted = || Ok("MemFree: 1 kB\nMemAvailable: 1 kB\nInactive(file): 0 kB\n".to_owned());
        let (no_zfs, unreadable) =
            (|| Err(io::ErrorKind::NotFound.into()), || Err(io::Error::other("EMFILE")));
        let evicts = |meminfo, arc| {
            let memory = memory_capacity(1 << 30, meminfo, arc).unwrap_or_default();
            let observed = Observations { memory, ..Observations::default() };
            !node_plan::node_pressure::Thresholds::default().met(&observed).is_empty()
        };
        assert!(evicts(exhausted(), no_zfs()));
        assert!(!evicts(unreadable(), no_zfs()));
        assert!(!evicts(Ok("MemFree: 1 kB\n".to_owned()), no_zfs()));
        assert!(!evicts(exhausted(), unreadable()));
    }
}
