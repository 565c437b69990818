//! Replaces the only pod of a Deployment so that two pods never write to its volume.
//!
//! `ReadWriteOnce` admits all pods of one node, so upstream's rolling update runs two databases on the same files. Here
//! the old pod stops first, but only after the leader has found that the new one can start, and has set
//! [`order::PREPARED`] (`storage_plan::update::preparation`). A node also holds back a pod that
//! [shares files](order::shares_files) with a terminating one.

pub mod order;

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::pods::is_written;
use crate::workload::Workload;
use crate::world::World;

/// Returns the PVCs that a container can write to.
fn written_claims(spec: &PodSpec) -> BTreeSet<&str> {
    let volumes = spec.volumes.iter().flatten().filter(|volume| is_written(spec, volume));
    let sources = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref());
    sources.map(|source| &*source.claim_name).collect()
}

/// Returns a PVC that a workload's template writes to, and that has none of these access modes. One that does not exist
/// yet has none, because manifests come in any order.
pub fn written_claim_without<'w>(world: &World, workload: Workload<'w>, modes: &[&str]) -> Option<&'w str> {
    written_claims(workload.pod_spec()?).into_iter().find(|claim| {
        let found = world.claims.get(workload.namespace(), claim);
        let declared = found.and_then(|found| found.spec.as_ref()?.access_modes.as_ref());
        !declared.into_iter().flatten().any(|mode| modes.contains(&mode.as_str()))
    })
}

/// Returns whether a Deployment has the strategy `RollingUpdate` with `maxUnavailable: 0`. The default is 25 %.
pub fn requests_overlap(deployment: &Deployment) -> bool {
    let strategy = deployment.spec.as_ref().and_then(|spec| spec.strategy.as_ref());
    match strategy.and_then(|strategy| strategy.rolling_update.as_ref()?.max_unavailable.as_ref()) {
        Some(IntOrString::Int(count)) => *count == 0,
        Some(IntOrString::String(percentage)) => percentage == "0%",
        None => false,
    }
}
