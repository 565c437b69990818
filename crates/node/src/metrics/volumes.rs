//! PVC capacity and usage, with the kubelet's metric names (`pkg/kubelet/metrics/collectors/volume_stats.go`).

use std::sync::Arc;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use planner::volume_binder::provisioner::is_provisioned_by_stead;
use planner::volume_binder::volume_of;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use volumes::FsStats;

use crate::host::Host;
use crate::manager::Manager;
use crate::volume_plugin;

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
    let mut volume_stats = stats_task.await.unwrap_or_default();
    let pods: Vec<Arc<Pod>> = manager.all().iter().map(|handle| handle.pod()).collect();
    for (pod, claims) in
        pods.iter().zip(join_all(pods.iter().map(|pod| volume_plugin::stats(host, pod))).await)
    {
        for (persistentvolumeclaim, stats) in claims {
            let namespace = pod.metadata.namespace.clone().unwrap_or_default();
            volume_stats.push((PvcLabels { namespace, persistentvolumeclaim }, stats));
        }
    }
    for (name, help, value_of) in METRICS {
        let family = Family::<PvcLabels, Gauge>::default();
        for (claim, stats) in &volume_stats {
            family.get_or_create(claim).set(i64::try_from(value_of(stats)).unwrap_or(i64::MAX));
        }
        registry.register(name, help, family);
    }
}
