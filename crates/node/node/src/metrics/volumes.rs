//! PVC capacity and usage, with the kubelet's metric names (`pkg/kubelet/metrics/collectors/volume_stats.go`).

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use volumes::FsStats;

use super::volume_usage;
use crate::host::Host;
use crate::manager::Manager;

/// The time that a scrape waits for scans of directories before it reports their previous sizes.
const SCAN_WAIT: Duration = Duration::from_millis(5);

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PvcLabels {
    namespace: String,
    persistentvolumeclaim: String,
}

type VolumeMetric = (&'static str, &'static str, fn(&FsStats) -> u64);

const METRICS: [VolumeMetric; 6] = [
    ("kubelet_volume_stats_capacity_bytes", "Capacity in bytes of the volume", |stats| stats.capacity),
    ("kubelet_volume_stats_available_bytes", "Number of available bytes in the volume", |stats| {
        stats.available
    }),
    ("kubelet_volume_stats_used_bytes", "Number of used bytes in the volume", |stats| stats.used),
    ("kubelet_volume_stats_inodes", "Maximum number of inodes in the volume", |stats| stats.inodes),
    ("kubelet_volume_stats_inodes_free", "Number of free inodes in the volume", |stats| stats.inodes_free),
    ("kubelet_volume_stats_inodes_used", "Number of used inodes in the volume", |stats| {
        stats.inodes.saturating_sub(stats.inodes_free)
    }),
];

/// Registers the metrics of all PVCs whose volumes are stored or mounted on this node.
pub(super) async fn register(registry: &mut Registry, host: &Arc<Host>, manager: &Manager) {
    let storage = volume_usage::measure(host, manager, SCAN_WAIT).await;
    for (name, help, value_of) in METRICS {
        let family = Family::<PvcLabels, Gauge>::default();
        for (key, usage) in &storage.claims {
            let labels =
                PvcLabels { namespace: key.namespace.clone(), persistentvolumeclaim: key.name.clone() };
            family.get_or_create(&labels).set(i64::try_from(value_of(&usage.stats)).unwrap_or(i64::MAX));
        }
        registry.register(name, help, family);
    }
}
