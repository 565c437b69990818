//! cgroup resource limits and OOM counters.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::OnceLock;

use super::{Hierarchies, path_error};
use crate::Resources;

impl Hierarchies {
    /// Updates the limits of a cgroup with running processes. Rejects a memory limit below current usage: v1 would
    /// reject it too, and v2 would OOM-kill.
    pub(crate) fn update(&self, path: &str, limits: &Resources) -> io::Result<()> {
        if let Some(limit) = limits.memory_limit.and_then(|limit| u64::try_from(limit).ok()) {
            let used = self.usage(path)?.memory_working_set;
            if limit < used {
                let message =
                    format!("attempting to set a memory limit ({limit}) below what is in use ({used})");
                return Err(io::Error::other(message));
            }
        }
        self.apply(path, limits)
    }

    /// Writes `limits` to the group at `path`.
    pub(crate) fn apply(&self, path: &str, limits: &Resources) -> io::Result<()> {
        if self.unified() {
            match self.v2_dir(path) {
                Some(dir) => apply_v2(&dir, limits),
                None => Ok(()),
            }
        } else {
            self.apply_v1(path, limits)
        }
    }

    /// Sets the CPU shares of the cgroup at `path`, if it exists.
    pub(crate) fn set_cpu_shares(&self, path: &str, shares: u64) -> io::Result<()> {
        match self.apply(path, &Resources { cpu_shares: Some(shares), ..Resources::default() }) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// Sets `pids.max` of the cgroup at `path`, if the pids controller is available.
    pub(crate) fn set_pids_limit(&self, path: &str, limit: i64) -> io::Result<()> {
        let dir = if self.unified() { self.v2_dir(path) } else { self.v1_dir("pids", path) };
        dir.map_or(Ok(()), |dir| write_if_exists(&dir.join("pids.max"), &limit.to_string()))
    }

    fn apply_v1(&self, path: &str, limits: &Resources) -> io::Result<()> {
        let set = |controller: &str, file: &str, value: Option<String>| match value {
            Some(value) => match self.v1_dir(controller, path) {
                Some(dir) => write(&dir.join(file), &value),
                None => Err(io::Error::other(format!("the {controller} cgroup is not mounted"))),
            },
            None => Ok(()),
        };
        set("cpu", "cpu.shares", limits.cpu_shares.map(|v| v.to_string()))?;
        set("cpu", "cpu.cfs_period_us", limits.cpu_period.map(|v| v.to_string()))?;
        set("cpu", "cpu.cfs_quota_us", limits.cpu_quota.map(|v| v.to_string()))?;
        set("pids", "pids.max", limits.pids_limit.map(|v| v.to_string()))?;
        match (limits.memory_limit, self.v1_dir("memory", path)) {
            (Some(limit), Some(dir)) => apply_v1_memory(&dir, limit),
            (Some(_), None) => Err(io::Error::other("the memory cgroup is not mounted")),
            (None, _) => Ok(()),
        }
    }

    /// Sets `memory.oom.group`, so that an OOM kill takes all processes: a database that has lost one is worse than a
    /// stopped one. Like the kubelet, this applies to containers, not pods, whose other containers should survive.
    /// cgroup v1 has no equivalent.
    pub(crate) fn enable_oom_group(&self, path: &str) -> io::Result<()> {
        match self.v2_dir(path).filter(|_| self.unified()) {
            Some(dir) => write_if_exists(&dir.join("memory.oom.group"), "1"),
            None => Ok(()),
        }
    }

    /// Returns the cgroup's OOM kill count.
    pub(crate) fn oom_kills(&self, path: &str) -> u64 {
        let file = if self.unified() {
            self.v2_dir(path).map(|dir| dir.join("memory.events"))
        } else {
            self.v1_dir("memory", path).map(|dir| dir.join("memory.oom_control"))
        };
        let text = file.and_then(|file| fs::read_to_string(file).ok()).unwrap_or_default();
        text.lines()
            .find_map(|line| line.strip_prefix("oom_kill "))
            .and_then(|count| count.trim().parse().ok())
            .unwrap_or(0)
    }
}

/// Returns the host's limit on processes and threads, cached on first use.
pub fn host_pid_limit() -> i64 {
    static LIMIT: OnceLock<i64> = OnceLock::new();
    let read =
        |name: &str| fs::read_to_string(Path::new("/proc/sys/kernel").join(name)).ok()?.trim().parse().ok();
    // Fall back to the kernel's default.
    *LIMIT.get_or_init(|| ["pid_max", "threads-max"].into_iter().filter_map(read).min().unwrap_or(32_768))
}

/// Sets the memory and memory+swap limits to the same value, which disables swap as containerd does. The second file
/// exists only with swap accounting. Order matters, because the kernel rejects a memory+swap limit below the memory
/// limit.
fn apply_v1_memory(dir: &Path, limit: i64) -> io::Result<()> {
    let files = ["memory.limit_in_bytes", "memory.memsw.limit_in_bytes"].map(|file| dir.join(file));
    let Ok(memsw) = fs::read_to_string(&files[1]) else { return write(&files[0], &limit.to_string()) };
    let grows = memsw.trim().parse::<i64>().is_ok_and(|memsw| limit > memsw);
    let order = if grows { [&files[1], &files[0]] } else { [&files[0], &files[1]] };
    order.into_iter().try_for_each(|file| write(file, &limit.to_string()))
}

fn apply_v2(dir: &Path, limits: &Resources) -> io::Result<()> {
    if let Some(shares) = limits.cpu_shares {
        write(&dir.join("cpu.weight"), &weight(shares).to_string())?;
    }
    if limits.cpu_quota.is_some() || limits.cpu_period.is_some() {
        let quota = limits.cpu_quota.filter(|q| *q > 0).map_or("max".to_owned(), |q| q.to_string());
        write(&dir.join("cpu.max"), &format!("{quota} {}", limits.cpu_period.unwrap_or(100_000)))?;
    }
    if let Some(limit) = limits.memory_limit {
        write(&dir.join("memory.max"), &limit.to_string())?;
        write_if_exists(&dir.join("memory.swap.max"), "0")?;
    }
    if let Some(limit) = limits.pids_limit {
        write(&dir.join("pids.max"), &limit.to_string())?;
    }
    Ok(())
}

/// Converts v1 shares (2 to 262144) to a v2 weight (1 to 10000), so that one CPU (1024) maps to the default weight of
/// 100: `ConvertCPUSharesToCgroupV2Value` of opencontainers/cgroups, since runc 1.3.2 and crun 1.23. The earlier linear
/// formula of KEP-2254 gave 39.
#[expect(clippy::cast_sign_loss, reason = "a power is positive")]
fn weight(shares: u64) -> u64 {
    match u32::try_from(shares) {
        Ok(0..=2) => 1,
        Ok(shares @ ..262_144) => {
            let log = f64::from(shares).log2();
            let exponent = (log * log + 125.0 * log) / 612.0 - 7.0 / 34.0;
            10_f64.powf(exponent).ceil() as u64
        }
        _ => 10_000,
    }
}

fn write(file: &Path, value: &str) -> io::Result<()> {
    fs::write(file, value)
        .map_err(|e| path_error(file, &io::Error::new(e.kind(), format!("writing {value}: {e}"))))
}

pub(super) fn write_if_exists(file: &Path, value: &str) -> io::Result<()> {
    if file.exists() { write(file, value) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_convert_to_weights_like_runc() {
        assert_eq!(
            [0, 2, 3, 102, 1024, 262_143, 262_144, u64::MAX].map(weight),
            [1, 1, 2, 17, 100, 10_000, 10_000, 10_000]
        );
    }

    #[test]
    fn v2_limits_use_v2_files() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("memory.swap.max"), "").unwrap();
        let limits = Resources {
            cpu_shares: Some(1024),
            cpu_quota: Some(50_000),
            cpu_period: Some(100_000),
            memory_limit: Some(64 << 20),
            pids_limit: Some(100),
            ..Resources::default()
        };
        apply_v2(dir.path(), &limits).unwrap();
        let read = |file: &str| fs::read_to_string(dir.path().join(file)).unwrap();
        assert_eq!(read("cpu.weight"), "100");
        assert_eq!(read("cpu.max"), "50000 100000");
        assert_eq!(read("memory.max"), "67108864");
        assert_eq!(read("memory.swap.max"), "0");
        assert_eq!(read("pids.max"), "100");
    }

    #[test]
    fn oom_group_is_set_for_containers_but_not_pods() {
        let dir = tempfile::tempdir().unwrap();
        let hierarchies = Hierarchies { v1: Vec::new(), v2: Some(dir.path().to_owned()) };
        let file = |group: &str| dir.path().join(group).join("memory.oom.group");
        for group in ["pod", "pod/c-main"] {
            fs::create_dir(dir.path().join(group)).unwrap();
            fs::write(file(group), "0").unwrap();
            let limits = Resources { memory_limit: Some(64 << 20), ..Resources::default() };
            hierarchies.apply(group, &limits).unwrap();
        }
        hierarchies.enable_oom_group("pod/c-main").unwrap();
        assert_eq!(["pod", "pod/c-main"].map(|group| fs::read_to_string(file(group)).unwrap()), ["0", "1"]);
    }

    #[test]
    #[ignore = "needs root, cgroup v1"]
    fn v1_limits_reach_the_kernel() {
        let hierarchies = Hierarchies::detect().unwrap();
        let path = format!("/stead-limits-test-{}", std::process::id());
        hierarchies.create(&path).unwrap();
        let limits = Resources {
            cpu_shares: Some(512),
            cpu_quota: Some(20_000),
            cpu_period: Some(50_000),
            memory_limit: Some(32 << 20),
            pids_limit: Some(17),
            ..Resources::default()
        };
        hierarchies.apply(&path, &limits).unwrap();
        let read = |controller: &str, file: &str| {
            fs::read_to_string(hierarchies.v1_dir(controller, &path).unwrap().join(file))
                .unwrap()
                .trim()
                .to_owned()
        };
        let actual = [
            read("cpu", "cpu.shares"),
            read("cpu", "cpu.cfs_quota_us"),
            read("cpu", "cpu.cfs_period_us"),
            read("memory", "memory.limit_in_bytes"),
            read("pids", "pids.max"),
        ];
        hierarchies.remove(&path).unwrap();
        assert_eq!(actual, ["512", "20000", "50000", "33554432", "17"]);
    }
}
