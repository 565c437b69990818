//! Node and pod resource usage from cgroups and /proc, for metrics.k8s.io and the kubelet's endpoints.

mod cadvisor;
mod disk_cache;
mod endpoints;
pub(crate) mod listeners;
pub(crate) mod operations;
pub(crate) mod probes;
mod resource;
mod scrape;
pub(crate) mod sizes;
mod summary;
mod text;
pub(crate) mod usage_report;
pub(crate) mod volume_cache;
mod volume_usage;
mod volumes;

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use plan_core::Key;
use runtime::metrics::CgroupMetrics;
use runtime::{PodUsage, Usage};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::clock::now;
use crate::host::{Host, meminfo_field};
use crate::manager::Manager;

/// The shortest window over which CPU usage is measured.
const MIN_WINDOW: Duration = Duration::from_secs(1);
/// The age at which a sample is too old to compute current usage.
const MAX_WINDOW: Duration = Duration::from_secs(60);
/// The time for which a result is reused.
const CACHE_TTL: Duration = Duration::from_secs(5);
/// The clock ticks per second in /proc/stat (`USER_HZ`, the same on all Linux systems).
const TICKS_PER_SECOND: u64 = 100;

/// The resource usage of the node, or of a pod's containers, over a time window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsageMetrics {
    /// The end of the window.
    pub timestamp: Timestamp,
    /// The length of the window.
    pub window: Duration,
    /// CPU in nanocores and memory in bytes, by container name. The node has one entry with an empty name.
    pub usage: BTreeMap<String, (u64, u64)>,
}

/// The usage counters at one point in time.
#[derive(Clone)]
struct Sample {
    taken_at: Instant,
    timestamp: Timestamp,
    node: Usage,
    pods: BTreeMap<String, (Key, PodUsage)>,
}

/// The last two samples.
#[derive(Default)]
pub(crate) struct Samples(Mutex<Option<(Sample, Sample)>>);

impl Samples {
    /// Returns two samples, of which the second is current or recent. Concurrent callers are serialized.
    async fn latest_pair(&self, host: &Arc<Host>, manager: &Manager) -> (Sample, Sample) {
        let mut cached = self.0.lock().await;
        let before = match cached.as_ref() {
            Some(fresh) if fresh.1.taken_at.elapsed() < CACHE_TTL => return fresh.clone(),
            Some((_, last)) if last.taken_at.elapsed() < MAX_WINDOW => last.clone(),
            _ => {
                let first = sample(host, manager).await;
                tokio::time::sleep(MIN_WINDOW).await;
                first
            }
        };
        let after = sample(host, manager).await;
        *cached = Some((before.clone(), after.clone()));
        (before, after)
    }
}

async fn sample(host: &Arc<Host>, manager: &Manager) -> Sample {
    let usage = |cgroup: &CgroupMetrics| Usage {
        cpu_nanoseconds: cgroup.cpu_nanoseconds.unwrap_or(0),
        memory: cgroup.memory.unwrap_or(0),
        memory_working_set: cgroup.working_set.unwrap_or(0),
        pids: cgroup.threads.unwrap_or(0),
        ..Usage::default()
    };
    let pods = scrape::read(host, manager).await.unwrap_or_default().into_iter().map(|pod| {
        let containers = pod.containers.into_iter().map(|c| (c.record.id.name, usage(&c.cgroup))).collect();
        (pod.uid, (pod.key, PodUsage { pod: usage(&pod.cgroup), containers }))
    });
    Sample { taken_at: Instant::now(), timestamp: now(), node: host_usage(), pods: pods.collect() }
}

/// Returns the total usage of all processes on the host.
fn host_usage() -> Usage {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    Usage { cpu_nanoseconds: busy_nanoseconds(&stat), ..host_memory() }
}

/// Returns the host's memory usage. The other fields are zero.
fn host_memory() -> Usage {
    memory_used(&fs::read_to_string("/proc/meminfo").unwrap_or_default())
}

/// Returns the non-idle CPU time from the first line of /proc/stat: user, nice, system, idle, iowait, irq, softirq,
/// steal (proc_stat(5)).
fn busy_nanoseconds(stat: &str) -> u64 {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu ")).unwrap_or_default();
    let ticks: Vec<u64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let idle_columns = [3, 4];
    let busy = ticks.iter().take(8).enumerate().filter(|(column, _)| !idle_columns.contains(column));
    busy.map(|(_, ticks)| ticks).sum::<u64>() * (1_000_000_000 / TICKS_PER_SECOND)
}

fn memory_used(meminfo: &str) -> Usage {
    let field = |name| meminfo_field(meminfo, name).unwrap_or(0);
    let memory = field("MemTotal").saturating_sub(field("MemFree"));
    let memory_working_set = memory.saturating_sub(field("Inactive(file)"));
    Usage { memory, memory_working_set, ..Usage::default() }
}

fn rate(before: Usage, after: Usage, window: Duration) -> (u64, u64) {
    let spent = after.cpu_nanoseconds.saturating_sub(before.cpu_nanoseconds);
    let cores = u128::from(spent) * 1_000_000_000 / window.as_nanos().max(1);
    (u64::try_from(cores).unwrap_or(u64::MAX), after.memory_working_set)
}

/// Returns the node's usage.
pub(crate) async fn node(samples: &Samples, host: &Arc<Host>, manager: &Manager) -> UsageMetrics {
    let (before, after) = samples.latest_pair(host, manager).await;
    let window = after.taken_at.duration_since(before.taken_at);
    UsageMetrics {
        timestamp: after.timestamp,
        window,
        usage: [(String::new(), rate(before.node, after.node, window))].into(),
    }
}

/// Returns each pod's usage, by namespace and name. Omits containers that started during the window.
pub(crate) async fn pods(
    samples: &Samples,
    host: &Arc<Host>,
    manager: &Manager,
) -> BTreeMap<(String, String), UsageMetrics> {
    let (before, after) = samples.latest_pair(host, manager).await;
    let window = after.taken_at.duration_since(before.taken_at);
    let measured = after.pods.iter().filter_map(|(uid, (key, current))| {
        let (_, previous) = before.pods.get(uid)?;
        let usage = current.containers.iter().filter_map(|(name, current)| {
            let previous = previous.containers.get(name)?;
            // A restarted container's counter starts at zero.
            let previous =
                if previous.cpu_nanoseconds > current.cpu_nanoseconds { Usage::default() } else { *previous };
            Some((name.clone(), rate(previous, *current, window)))
        });
        let usage: BTreeMap<_, _> = usage.collect();
        let key = (key.namespace.clone(), key.name.clone());
        (!usage.is_empty()).then_some((key, UsageMetrics { timestamp: after.timestamp, window, usage }))
    });
    measured.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_usage_excludes_idle_and_iowait() {
        let stat = "cpu  100 20 30 4000 500 6 7 8 900 0\ncpu0 1 2 3\n";
        assert_eq!(busy_nanoseconds(stat), 171 * 10_000_000);
    }

    #[test]
    fn working_set_excludes_inactive_file_pages() {
        let used = memory_used("MemTotal: 1000 kB\nMemFree: 400 kB\nInactive(file):  250 kB\n");
        assert_eq!((used.memory, used.memory_working_set), (600 * 1024, 350 * 1024));
    }

    #[test]
    fn cpu_rate_is_usage_divided_by_window() {
        let usage_at = |cpu_nanoseconds| Usage { cpu_nanoseconds, memory_working_set: 7, ..Usage::default() };
        let window = Duration::from_secs(2);
        assert_eq!(rate(usage_at(1_000_000_000), usage_at(2_000_000_000), window), (500_000_000, 7));
    }
}
