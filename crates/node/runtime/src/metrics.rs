//! The counters behind cAdvisor's metrics (CRI's `PodSandboxMetrics`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Resources;

/// The maximum number of interfaces that are reported for a pod, which may be able to create its own.
const MAX_INTERFACES: usize = 16;

/// The counters of a running pod.
#[derive(Clone, Debug, Default)]
pub struct SandboxMetrics {
    /// The pod's cgroup, which includes its containers.
    pub pod: CgroupMetrics,
    /// The cgroup and the limits of each container, by ID. Includes exited containers that still have a cgroup.
    pub containers: BTreeMap<String, (CgroupMetrics, Resources)>,
    /// The network interfaces except loopback. Empty on the host's network.
    pub interfaces: Vec<InterfaceMetrics>,
    /// A process in the pod's network namespace, unless that is the host's.
    pub network_pid: Option<u32>,
    /// The time in which the pod waited for memory.
    pub memory_stall: Stall,
    /// The time in which the pod waited for disks.
    pub io_stall: Stall,
}

/// The percentages of time in which all processes of a cgroup that had work waited for a resource. They are the
/// kernel's moving averages (pressure stall information), or 0 if it has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stall {
    /// The average over a minute.
    pub last_minute: u8,
    /// The average over five minutes.
    pub last_five_minutes: u8,
}

/// The counters of a cgroup. A value is `None` if the kernel does not provide it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CgroupMetrics {
    /// The cgroup's path within its hierarchies.
    pub path: String,
    /// The total CPU time.
    pub cpu_nanoseconds: Option<u64>,
    /// The CPU time in user mode.
    pub user_nanoseconds: Option<u64>,
    /// The CPU time in kernel mode.
    pub system_nanoseconds: Option<u64>,
    /// The number of periods in which a CPU limit was enforced.
    pub periods: Option<u64>,
    /// The number of periods in which the CPU limit was reached.
    pub throttled_periods: Option<u64>,
    /// The time spent waiting for the next period.
    pub throttled_nanoseconds: Option<u64>,
    /// Bytes of memory.
    pub memory: Option<u64>,
    /// Bytes of memory without the inactive file cache.
    pub working_set: Option<u64>,
    /// Bytes of anonymous memory.
    pub rss: Option<u64>,
    /// Bytes of file cache.
    pub cache: Option<u64>,
    /// Bytes of swap.
    pub swap: Option<u64>,
    /// The number of processes that the OOM killer has ended.
    pub oom_kills: Option<u64>,
    /// The number of threads.
    pub threads: Option<u64>,
    /// The I/O of each block device. Empty with cgroup v1, where pods have no `blkio` cgroup.
    pub disks: Vec<DiskMetrics>,
}

/// The I/O of a cgroup on one block device.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskMetrics {
    /// The device's path, or `MAJOR:MINOR` if it has none.
    pub device: String,
    /// The number of reads.
    pub reads: u64,
    /// The number of writes.
    pub writes: u64,
    /// The bytes read.
    pub read_bytes: u64,
    /// The bytes written.
    pub written_bytes: u64,
}

/// The traffic of a network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterfaceMetrics {
    /// The interface's name.
    pub name: String,
    /// The inbound traffic.
    pub received: Traffic,
    /// The outbound traffic.
    pub transmitted: Traffic,
}

/// The traffic in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Traffic {
    /// The number of bytes.
    pub bytes: u64,
    /// The number of packets.
    pub packets: u64,
    /// The number of errors.
    pub errors: u64,
    /// The number of dropped packets.
    pub dropped: u64,
}

/// Returns the interfaces in `/proc/PID/net/dev`, which has eight columns per direction (proc_pid_net(5)).
pub(crate) fn interfaces(table: &str) -> Vec<InterfaceMetrics> {
    let interface = |line: &str| {
        let (name, counters) = line.trim_start().split_once(':').filter(|(name, _)| *name != "lo")?;
        let counters: Vec<u64> =
            counters.split_ascii_whitespace().map_while(|word| word.parse().ok()).collect();
        let traffic = |column: usize| {
            let [bytes, packets, errors, dropped] = *counters.get(column..)?.first_chunk::<4>()?;
            Some(Traffic { bytes, packets, errors, dropped })
        };
        Some(InterfaceMetrics { name: name.to_owned(), received: traffic(0)?, transmitted: traffic(8)? })
    };
    table.lines().filter_map(interface).take(MAX_INTERFACES).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interfaces_exclude_loopback_and_incomplete_lines() {
        let counters = "1 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0";
        let table = format!("Inter-| Receive\n    lo: {counters}\n  eth0:{counters}\n  eth1: 1 2 3 4 0");
        let received = Traffic { bytes: 1, packets: 2, errors: 3, dropped: 4 };
        let transmitted = Traffic { bytes: 5, packets: 6, errors: 7, dropped: 8 };
        assert_eq!(interfaces(&table), [InterfaceMetrics { name: "eth0".to_owned(), received, transmitted }]);
    }
}
