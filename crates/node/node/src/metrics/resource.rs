//! The kubelet's `/metrics/resource` (`pkg/kubelet/metrics/collectors/resource_metrics.go`).

use runtime::metrics::CgroupMetrics;

use super::host_usage;
use super::scrape::{self, seconds};
use super::text::{labels, write_family};
use crate::host::Host;
use crate::manager::Manager;

/// Returns the CPU and memory usage of the node, its pods and their containers.
pub(super) async fn encode(host: &Host, manager: &Manager) -> String {
    let counters = scrape::read(host, manager).await;
    let (mut pods, mut containers, mut start_times) = (Vec::new(), Vec::new(), Vec::new());
    for pod in counters.iter().flatten() {
        let (namespace, name) = (("namespace", &*pod.key.namespace), ("pod", &*pod.key.name));
        pods.push((labels(&[namespace, name]), &pod.cgroup));
        for container in &pod.containers {
            let labels = labels(&[("container", &container.record.id.name), namespace, name]);
            start_times.push((labels.clone(), container.started_at.as_duration().as_secs_f64()));
            containers.push((labels, &container.cgroup));
        }
    }
    let mut text = String::new();
    write_usage(&mut text, "node", &[(String::new(), &root_cgroup())]);
    write_usage(&mut text, "pod", &pods);
    write_usage(&mut text, "container", &containers);
    write_family(&mut text, "container_start_time_seconds", "Start time in Unix seconds", start_times);
    let failed = [("", f64::from(counters.is_err()))];
    write_family(&mut text, "resource_scrape_error", "Whether the usage of pods could not be read", failed);
    text
}

/// Returns the usage of the whole host.
pub(super) fn root_cgroup() -> CgroupMetrics {
    let usage = host_usage();
    CgroupMetrics {
        path: "/".to_owned(),
        cpu_nanoseconds: Some(usage.cpu_nanoseconds),
        memory: Some(usage.memory),
        working_set: Some(usage.memory_working_set),
        ..CgroupMetrics::default()
    }
}

fn write_usage(text: &mut String, prefix: &str, cgroups: &[(String, &CgroupMetrics)]) {
    let cpu = cgroups.iter().filter_map(|(labels, cgroup)| Some((labels, seconds(cgroup.cpu_nanoseconds?))));
    write_family(text, &format!("{prefix}_cpu_usage_seconds_total"), "Cumulative CPU time consumed", cpu);
    let memory = cgroups.iter().filter_map(|(labels, cgroup)| Some((labels, cgroup.working_set? as f64)));
    write_family(text, &format!("{prefix}_memory_working_set_bytes"), "Current memory working set", memory);
}
