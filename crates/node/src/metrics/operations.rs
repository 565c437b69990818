//! Runtime operation latency, with the kubelet's metric names (`pkg/kubelet/metrics/metrics.go`).

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Operation {
    operation_type: &'static str,
}

/// Latency histograms of runtime operations since the node started.
pub(crate) struct Operations(Family<Operation, Histogram>);

impl Default for Operations {
    fn default() -> Self {
        Self(Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.005, 2.5, 14))))
    }
}

impl Operations {
    /// Runs `work` and records its duration, whether or not it succeeds.
    pub(crate) async fn time<T>(&self, operation_type: &'static str, work: impl Future<Output = T>) -> T {
        let start = Instant::now();
        let result = work.await;
        self.0.get_or_create(&Operation { operation_type }).observe(start.elapsed().as_secs_f64());
        result
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "kubelet_runtime_operations_duration_seconds",
            "Duration in seconds of runtime operations, by their type",
            self.0.clone(),
        );
    }
}
