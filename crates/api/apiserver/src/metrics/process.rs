//! The series that every Kubernetes component has: `process_*`, `kubernetes_build_info` and its health checks.

use std::fs;

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

/// The unit of times in /proc (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;

/// The content of `/metrics/slis`. The only health check is `ping`, which passes whenever the server responds.
pub const HEALTH_CHECKS: &str = "# HELP kubernetes_healthcheck Whether a health check passes.\n\
    # TYPE kubernetes_healthcheck gauge\nkubernetes_healthcheck{name=\"ping\",type=\"healthz\"} 1\n";

/// Registers the current resource usage of this process, and its version.
pub fn register(registry: &mut Registry) {
    let [stat, status, limits, system] =
        ["/proc/self/stat", "/proc/self/status", "/proc/self/limits", "/proc/stat"]
            .map(|path| fs::read_to_string(path).unwrap_or_default());
    // The fields are numbered as in proc_pid_stat(5). The second is a name in parentheses, which may contain spaces.
    let seconds = |field: usize| {
        let ticks: f64 = stat.rsplit_once(") ")?.1.split(' ').nth(field - 3)?.parse().ok()?;
        Some(ticks / TICKS_PER_SECOND)
    };
    if let Some((user, kernel)) = seconds(14).zip(seconds(15)) {
        registry.register("process_cpu_seconds", "CPU time of stead", ConstCounter::new(user + kernel));
    }
    let bytes = |key| Some(number_after(&status, key)? * 1024.0);
    let started = number_after(&system, "btime").zip(seconds(22)).map(|(boot, start)| boot + start);
    let open = fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as f64);
    for (name, help, value) in [
        ("process_resident_memory_bytes", "Resident memory of stead", bytes("VmRSS:")),
        ("process_virtual_memory_bytes", "Virtual memory of stead", bytes("VmSize:")),
        ("process_start_time_seconds", "Start time of stead in Unix seconds", started),
        ("process_open_fds", "Open file descriptors", open),
        ("process_max_fds", "Limit on file descriptors", number_after(&limits, "Max open files")),
    ] {
        if let Some(value) = value {
            registry.register(name, help, ConstGauge::new(value));
        }
    }
    registry.register("kubernetes_build_info", "The content of /version, as labels", build_info());
}

fn number_after(text: &str, key: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

fn build_info() -> Family<[(&'static str, String); 9], Gauge> {
    let version = crate::discovery::version();
    let fields = [
        ("build_date", "buildDate"),
        ("compiler", "compiler"),
        ("git_commit", "gitCommit"),
        ("git_tree_state", "gitTreeState"),
        ("git_version", "gitVersion"),
        ("go_version", "goVersion"),
        ("major", "major"),
        ("minor", "minor"),
        ("platform", "platform"),
    ];
    let labels = fields.map(|(label, field)| (label, version[field].as_str().unwrap_or_default().to_owned()));
    let family = Family::<_, Gauge>::default();
    family.get_or_create(&labels).set(1);
    family
}
