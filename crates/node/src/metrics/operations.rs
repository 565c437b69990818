//! How long the runtime takes for what it is asked, by the names that upstream's kubelet gives the figures
//! (`pkg/kubelet/metrics/metrics.go`).

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Operation {
    operation_type: &'static str,
}

/// What the runtime has done since the node began.
pub(crate) struct Operations(Family<Operation, Histogram>);

impl Default for Operations {
    fn default() -> Self {
        Self(Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.005, 2.5, 14))))
    }
}

impl Operations {
    /// Does some work, and notes how long it takes, whatever comes of it.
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
