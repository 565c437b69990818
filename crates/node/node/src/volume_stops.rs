//! Stops the pods of volumes that were emptied or are over their size ([`storage_plan::volume_stop`]).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use plan_core::EventType;
use plan_core::objects::{name, namespace};
use plan_core::pods::claim_names;
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::{disk, is_provisioned_by_stead};
use storage_plan::volume_stop::{VolumeStop, emptied_at, is_emptied};

use crate::host::Host;
use crate::work::blocking;

/// The interval between the checks for emptied volumes. The fork that completes the state has no notification.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The reason of the event of a pod that is stopped.
const REASON: &str = "StoppedForVolume";

/// Returns the stop of a PVC whose volume is on this node.
fn find(host: &Host, claim: &PersistentVolumeClaim) -> Option<VolumeStop> {
    let volume =
        volume_of(&host.informers.world(), claim).filter(|volume| is_provisioned_by_stead(volume))?.clone();
    let volume_name = name(&volume.metadata);
    let volumes = host.volumes.inspect_disk(disk(&volume).map(Path::new))?;
    let claim_name = name(&claim.metadata).to_owned();
    if emptied_at(claim).is_some()
        && volumes.describe(volume_name).is_ok_and(|spec| is_emptied(claim, &spec.lineage))
    {
        return Some(VolumeStop::Emptied { claim: claim_name });
    }
    let used = volumes.over_size(volume_name)?;
    Some(VolumeStop::OverSize { claim: claim_name, used_mib: used.div_ceil(1 << 20) })
}

/// Checks that no volume keeps the pod from starting.
pub(crate) fn check_start(host: &Host, pod: &Pod) -> Result<(), String> {
    for claim in claim_names(pod) {
        let claim = host.informers.world().claims.get(namespace(&pod.metadata), &claim).cloned();
        if let Some(stop) = claim.and_then(|claim| find(host, &claim)).filter(|stop| stop.applies_to(pod)) {
            return Err(stop.to_string());
        }
    }
    Ok(())
}

/// Kills the running pods to which a stop applies. A grace period would let them write on.
pub(crate) async fn stop_pods(host: &Host, claim: &PersistentVolumeClaim, stop: &VolumeStop) {
    let ns = namespace(&claim.metadata);
    let sandboxes = host.runtime.list_pod_sandboxes().await.unwrap_or_default();
    let running = sandboxes.into_iter().filter(|sandbox| sandbox.pid.is_some()).map(|sandbox| sandbox.config);
    for sandbox in running.filter(|sandbox| sandbox.namespace == ns) {
        let pod = host.informers.world().pods.get(ns, &sandbox.name).cloned();
        let Some(pod) = pod.filter(|pod| stop.applies_to(pod)) else { continue };
        match host.runtime.stop_pod_sandbox(&sandbox.id).await {
            Ok(()) => host.event(&pod, EventType::Warning, REASON, &stop.to_string()),
            Err(error) => tracing::warn!(pod = name(&pod.metadata), "cannot stop the pod: {error}"),
        }
    }
}

/// Stops the pods of emptied volumes. Never returns.
pub(crate) async fn run(host: Arc<Host>) {
    loop {
        let marked: Vec<_> = host
            .informers
            .world()
            .claims
            .iter()
            .filter(|claim| emptied_at(claim).is_some())
            .cloned()
            .collect();
        for claim in marked {
            let (this, target) = (Arc::clone(&host), Arc::clone(&claim));
            if let Some(stop) = blocking(move || find(&this, &target)).await {
                stop_pods(&host, &claim, &stop).await;
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
