//! Counts and latencies of the node's work, with the kubelet's metric names (`pkg/kubelet/metrics/metrics.go`).

use std::time::Duration;

use node_plan::node_pressure::Resource;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use super::probes::ProbeMetrics;

/// Prometheus' default bucket bounds, in seconds.
pub(super) const DEFAULT_BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
/// The additional bounds for pods, which may wait for images and volumes.
const SLOW_BUCKETS: [f64; 5] = [30.0, 60.0, 120.0, 300.0, 600.0];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Operation {
    operation_type: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Signal {
    eviction_signal: &'static str,
}

impl Signal {
    fn new(resource: Option<Resource>) -> Self {
        let eviction_signal = match resource {
            Some(Resource::Memory) => "memory.available",
            Some(Resource::EphemeralStorage) => "nodefs.available",
            Some(Resource::Inodes) => "nodefs.inodesFree",
            None => "ephemeralpodfs.limit",
        };
        Self { eviction_signal }
    }
}

/// The metrics that accumulate from the node's start.
pub(crate) struct Operations {
    durations: Family<Operation, Histogram>,
    totals: Family<Operation, Counter>,
    errors: Family<Operation, Counter>,
    pod_syncs: Family<Operation, Histogram>,
    pod_starts: Histogram,
    /// A gauge, because upstream's name lacks the suffix that OpenMetrics requires of counters.
    evictions: Family<Signal, Gauge>,
    pub(crate) probes: ProbeMetrics,
}

fn pod_histogram() -> Histogram {
    Histogram::new(DEFAULT_BUCKETS.into_iter().chain(SLOW_BUCKETS))
}

impl Default for Operations {
    fn default() -> Self {
        let evictions = Family::<Signal, Gauge>::default();
        // `rate()` misses the first eviction unless the series starts at zero.
        for resource in
            [Some(Resource::Memory), Some(Resource::EphemeralStorage), Some(Resource::Inodes), None]
        {
            evictions.get_or_create(&Signal::new(resource)).set(0);
        }
        Self {
            durations: Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.005, 2.5, 14))),
            totals: Family::default(),
            errors: Family::default(),
            pod_syncs: Family::new_with_constructor(pod_histogram),
            pod_starts: pod_histogram(),
            evictions,
            probes: ProbeMetrics::default(),
        }
    }
}

impl Operations {
    /// Runs a runtime operation, and records its duration and outcome.
    pub(crate) async fn time<T, E>(
        &self,
        operation_type: &'static str,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let (start, labels) = (Instant::now(), Operation { operation_type });
        let result = work.await;
        self.durations.get_or_create(&labels).observe(start.elapsed().as_secs_f64());
        self.totals.get_or_create(&labels).inc();
        self.errors.get_or_create(&labels).inc_by(result.is_err().into());
        result
    }

    /// Records one step of a pod's worker.
    pub(crate) fn record_pod_sync(&self, is_starting: bool, elapsed: Duration) {
        let operation_type = if is_starting { "create" } else { "sync" };
        self.pod_syncs.get_or_create(&Operation { operation_type }).observe(elapsed.as_secs_f64());
    }

    /// Records the time from a pod's arrival on the node to the phase Running.
    pub(crate) fn record_pod_start(&self, elapsed: Duration) {
        self.pod_starts.observe(elapsed.as_secs_f64());
    }

    /// Counts an eviction for a shortage of `resource`, or with `None` for a storage limit of the pod.
    pub(crate) fn record_eviction(&self, resource: Option<Resource>) {
        self.evictions.get_or_create(&Signal::new(resource)).inc();
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("kubelet");
        registry.register(
            "runtime_operations_duration_seconds",
            "Duration in seconds of runtime operations, by their type",
            self.durations.clone(),
        );
        registry.register("runtime_operations", "Number of runtime operations", self.totals.clone());
        registry.register("runtime_operations_errors", "Failed runtime operations", self.errors.clone());
        registry.register("pod_worker_duration_seconds", "Duration of pod syncs", self.pod_syncs.clone());
        registry.register("pod_start_duration_seconds", "Time until pods run", self.pod_starts.clone());
        registry.register("evictions", "Number of evicted pods", self.evictions.clone());
    }
}
