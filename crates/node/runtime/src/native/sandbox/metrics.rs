//! Reads the counters of sandboxes from the kernel. It sends no request to shims, so a hung one cannot delay a scrape.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Sandbox;
use crate::cgroup::MetricsReader;
use crate::metrics::SandboxMetrics;

impl Sandbox {
    /// Returns the counters of the running sandboxes, by ID. Blocks.
    pub(in crate::native) fn read_metrics(sandboxes: &[Arc<Self>]) -> BTreeMap<String, SandboxMetrics> {
        let mut reader = MetricsReader::new();
        sandboxes
            .iter()
            .filter_map(|sandbox| Some((sandbox.id().to_owned(), sandbox.metrics(&mut reader)?)))
            .collect()
    }

    fn metrics(&self, reader: &mut MetricsReader) -> Option<SandboxMetrics> {
        let pid = self.shim.lock().as_ref()?.pid;
        let limits: Vec<_> = self
            .containers
            .lock()
            .iter()
            .map(|(id, record)| (id.clone(), record.config.resources.clone()))
            .collect();
        let containers = limits.into_iter().filter_map(|(id, limits)| {
            let cgroup = reader.cgroup(&self.hierarchies, self.record.container_cgroup(&id))?;
            Some((id, (cgroup, limits)))
        });
        Some(SandboxMetrics {
            containers: containers.collect(),
            pod: reader.cgroup(&self.hierarchies, self.record.pod_cgroup())?,
            interfaces: if self.record.config.host_network { Vec::new() } else { reader.interfaces(pid) },
            network_pid: (!self.record.config.host_network).then_some(pid),
            memory_stall: reader.stall(&self.hierarchies, &self.record.pod_cgroup(), "memory.pressure"),
            io_stall: reader.stall(&self.hierarchies, &self.record.pod_cgroup(), "io.pressure"),
        })
    }
}
