//! PVC capacity and usage, with the kubelet's metric names (`pkg/kubelet/metrics/collectors/volume_stats.go`).

use std::sync::Arc;

use planner::volume_binder::provisioner::is_provisioned_by_stead;
use planner::volume_binder::volume_of;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use volumes::FsStats;

use crate::host::Host;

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

/// Registers the metrics of all PVCs whose volumes are on this node.
pub(super) async fn register(registry: &mut Registry, host: &Arc<Host>) {
    let claims: Vec<(PvcLabels, String)> = {
        let world = host.informers.world();
        let bound = world.claims.iter().filter_map(|claim| {
            let volume = volume_of(&world, claim).filter(|volume| is_provisioned_by_stead(volume))?;
            let (namespace, name) = (claim.metadata.namespace.clone()?, claim.metadata.name.clone()?);
            Some((PvcLabels { namespace, persistentvolumeclaim: name }, volume.metadata.name.clone()?))
        });
        bound.collect()
    };
    let volumes = Arc::clone(&host.volumes);
    let stats_task = tokio::task::spawn_blocking(move || {
        claims
            .into_iter()
            .filter_map(|(claim, name)| Some((claim, volumes.stats(&name)?)))
            .collect::<Vec<_>>()
    });
    let volume_stats = stats_task.await.unwrap_or_default();
    for (name, help, value_of) in METRICS {
        let family = Family::<PvcLabels, Gauge>::default();
        for (claim, stats) in &volume_stats {
            family.get_or_create(claim).set(i64::try_from(value_of(stats)).unwrap_or(i64::MAX));
        }
        registry.register(name, help, family);
    }
}
