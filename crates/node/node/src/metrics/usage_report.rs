//! The usage that a node reports to the leader, for alerts and history. New fields need defaults.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use runtime::metrics::Stall;
use serde::{Deserialize, Serialize};
use storage_plan::change_tracking::TrackingReport;
use volumes::FsStats;

use super::disk_cache::{Reading, SCAN_WAIT_TIMEOUT};
use super::{host_usage, volume_usage};
use crate::agent::Node;

/// The usage of a node, its pods and its volumes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UsageReport {
    /// The whole machine.
    pub node: ResourceCounters,
    /// The pods that have a sandbox.
    pub pods: Vec<PodReport>,
    /// The PVCs that are stored or mounted here.
    pub claims: Vec<ClaimReport>,
    /// The available disks, the data directory's first.
    pub disks: Vec<DiskReport>,
    /// Whether a disk has not responded yet.
    pub is_partial: bool,
}

/// CPU and memory usage.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ResourceCounters {
    /// The cumulative CPU time in nanoseconds.
    pub cpu: u64,
    /// The working set in bytes.
    pub memory: u64,
}

/// The usage of a pod.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodReport {
    /// The pod's uid.
    pub uid: String,
    /// The usage of its cgroup.
    pub usage: ResourceCounters,
    /// Its listening TCP sockets, unless it uses the host's network.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listeners: Vec<SocketAddr>,
    /// The seconds for which `listeners` has been seen unchanged, or 0 if they are unknown.
    #[serde(default)]
    pub listeners_age: u64,
    /// The cumulative number of scheduling periods in which a container has reached its CPU limit, by its name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub throttled: BTreeMap<String, u64>,
    /// The time in which it waited for memory.
    #[serde(default)]
    pub memory_stall: Stall,
    /// The time in which it waited for disks.
    #[serde(default)]
    pub io_stall: Stall,
}

/// The usage of a PVC.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClaimReport {
    /// The PVC's uid.
    pub uid: String,
    /// Its `status.capacity` before the measurement, in bytes.
    pub size: u64,
    /// The volume's own usage and limits, regardless of the disk that it shares.
    pub space: SpaceReport,
    /// The state of its change tracking, if it has been copied recently.
    pub tracking: Option<TrackingReport>,
}

/// The usage of the file system with the data directory or a `--volume-path`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DiskReport {
    /// The `--volume-path`, or `None` for the data directory.
    pub path: Option<String>,
    /// Identifies the file system on its node.
    pub device: u64,
    /// The usage.
    pub space: SpaceReport,
}

/// The usage of bytes and inodes.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SpaceReport {
    /// The bytes in use.
    pub used: u64,
    /// The usable bytes, without those that are reserved for root.
    pub capacity: u64,
    /// The inodes in use.
    pub inodes_used: u64,
    /// The number of inodes, or 0 if there is no limit.
    pub inodes: u64,
}

impl From<FsStats> for SpaceReport {
    fn from(stats: FsStats) -> Self {
        Self {
            used: stats.used,
            capacity: stats.used.saturating_add(stats.available),
            inodes_used: stats.inodes.saturating_sub(stats.inodes_free),
            inodes: stats.inodes,
        }
    }
}

impl Node {
    /// Returns the data directory.
    pub fn data_dir(&self) -> &Path {
        self.host.data_dir()
    }

    /// Measures the node. Disks that do not respond delay it by at most two seconds.
    pub async fn usage_report(&self) -> UsageReport {
        let host = host_usage();
        let node = ResourceCounters { cpu: host.cpu_nanoseconds, memory: host.memory_working_set };
        let sandboxes = self.host.runtime.list_pod_sandbox_metrics().await.unwrap_or_default();
        let pids =
            sandboxes.iter().filter_map(|(uid, sandbox)| Some((uid.clone(), sandbox.network_pid?))).collect();
        let cache = Arc::clone(&self.listeners);
        let mut listeners = tokio::task::spawn_blocking(move || cache.of(pids)).await.unwrap_or_default();
        let pods = sandboxes.into_iter().filter_map(|(uid, sandbox)| {
            let usage = ResourceCounters {
                cpu: sandbox.pod.cpu_nanoseconds?,
                memory: sandbox.pod.working_set.unwrap_or(0),
            };
            let mut throttled = BTreeMap::new();
            for (id, (cgroup, _)) in &sandbox.containers {
                if let Some(periods @ 1..) = cgroup.throttled_periods {
                    *throttled.entry(crate::container_config::container_name(id).to_owned()).or_default() +=
                        periods;
                }
            }
            let sockets = listeners.remove(&uid).unwrap_or_default();
            Some(PodReport {
                uid,
                usage,
                listeners: sockets.addresses,
                listeners_age: sockets.age.as_secs(),
                throttled,
                memory_stall: sandbox.memory_stall,
                io_stall: sandbox.io_stall,
            })
        });
        let mut report = UsageReport { node, pods: pods.collect(), ..UsageReport::default() };
        let storage = volume_usage::measure(&self.host, &self.manager, SCAN_WAIT_TIMEOUT).await;
        for (path, reading) in storage.disks {
            report.is_partial |= matches!(reading, Reading::Pending);
            if let Reading::Available(disk) = reading {
                let path = path.map(|path| path.display().to_string());
                report.disks.push(DiskReport { path, device: disk.device, space: disk.stats.into() });
            }
        }
        for usage in storage.claims.into_values() {
            let mut space = SpaceReport::from(usage.stats);
            if usage.is_directory {
                space.capacity = usage.claim.size;
                space.inodes = 0;
            }
            let tracking = self.host.storage.tracking_report(&usage.claim.uid, &usage.claim.volume);
            report.claims.push(ClaimReport { uid: usage.claim.uid, size: usage.claim.size, space, tracking });
        }
        report
    }
}
