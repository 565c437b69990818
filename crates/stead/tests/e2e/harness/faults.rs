//! Faults of processes and networks that last until they are dropped.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::stead::assert_success;
use super::{Host, Hosts, command};

/// A process that is stopped with SIGSTOP.
pub(crate) struct Suspended(Pid);

impl Suspended {
    pub(crate) fn new(process: Pid) -> Self {
        kill(process, Signal::SIGSTOP).expect("the process exists");
        Self(process)
    }
}

impl Drop for Suspended {
    fn drop(&mut self) {
        let _ = kill(self.0, Signal::SIGCONT);
    }
}

/// Packet loss in one direction between two hosts. The receiver drops the packets, so the sender gets no error.
pub(crate) struct PacketLoss {
    receiver: Arc<Host>,
    table: String,
}

impl PacketLoss {
    pub(crate) fn new(hosts: &Hosts, (from, to): (usize, usize), percent: u8) -> Self {
        let (table, source) = (format!("table ip loss{from}"), hosts[from].address());
        let rules = format!(
            "{table} {{ chain lose {{ type filter hook prerouting priority -400; \
             iifname eth0 ip saddr {source} numgen random mod 100 <= {} drop; }}; }}",
            percent - 1
        );
        assert_success(&command::run(hosts[to].command("nft").arg(&rules)), &rules);
        Self { receiver: hosts.share(to), table }
    }
}

impl Drop for PacketLoss {
    fn drop(&mut self) {
        let _ = self.receiver.command("nft").arg(format!("delete {}", self.table)).status();
    }
}

/// A cgroup that limits its processes to a tenth of a core in total.
pub(crate) struct CpuLimit {
    cgroup: PathBuf,
    original: PathBuf,
}

impl CpuLimit {
    pub(crate) fn new(processes: &[Pid]) -> Self {
        let cgroups = fs::read_to_string("/proc/self/cgroup").expect("the cgroups");
        let path_in = |controller: &str| {
            cgroups.lines().find_map(|line| {
                let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
                controllers.split(',').any(|name| name == controller).then_some(path)
            })
        };
        let (root, name) = (Path::new("/sys/fs/cgroup"), format!("limit-{:x}", rand::random::<u64>()));
        let (limit, quota) = if let Some(path) = path_in("cpu") {
            let original = root.join("cpu").join(path);
            (Self { cgroup: original.join(name), original }, "cpu.cfs_quota_us")
        } else {
            // In cgroup v2, a group with processes cannot have limited children.
            (
                Self { cgroup: root.join(name), original: root.join(path_in("").expect("cgroup v2")) },
                "cpu.max",
            )
        };
        fs::create_dir(&limit.cgroup).expect("a cgroup");
        // In microseconds per period of 100 ms.
        fs::write(limit.cgroup.join(quota), "10000").expect("a quota");
        for process in processes {
            fs::write(limit.cgroup.join("cgroup.procs"), process.to_string()).expect("the process moves");
        }
        limit
    }
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        for process in fs::read_to_string(self.cgroup.join("cgroup.procs")).unwrap_or_default().lines() {
            let _ = fs::write(self.original.join("cgroup.procs"), process);
        }
        let _ = fs::remove_dir(&self.cgroup);
    }
}
