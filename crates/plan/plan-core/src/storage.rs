//! The rules about PVCs, PVs and StorageClasses that the controllers, the scheduler and the nodes share.

pub mod actions;
pub mod adoption;
pub mod capacity;
pub mod claim_record;
pub mod consumers;
pub mod disk_failure;
pub mod expansion;
pub mod inventory;
pub mod matching;
pub mod new_volume;
pub mod parameters;
pub mod provisioner;
pub mod source;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;

/// The annotation that marks a PVC's binding as complete.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// The annotation that marks a binding created by this controller, not by a user.
pub const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

/// The finalizer that keeps a PV while it is bound.
pub const VOLUME_FINALIZER: &str = "kubernetes.io/pv-protection";

/// The PVC annotation with the node selected for its first consumer.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// The data source of a PVC, in the PVC's namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source<'c> {
    /// The name of a VolumeSnapshot to restore.
    Snapshot(&'c str),
    /// The name of a PVC to clone.
    Claim(&'c str),
    /// The kind of an unsupported data source.
    Other(&'c str),
}

/// Returns the PVC's data source, if it has one.
pub fn data_source(claim: &PersistentVolumeClaim) -> Option<Source<'_>> {
    let spec = claim.spec.as_ref()?;
    let (group, kind, name) = match (&spec.data_source_ref, &spec.data_source) {
        (Some(source), _) => (&source.api_group, &source.kind, &source.name),
        (None, Some(source)) => (&source.api_group, &source.kind, &source.name),
        (None, None) => return None,
    };
    Some(match (group.as_deref().unwrap_or_default(), kind.as_str()) {
        ("snapshot.storage.k8s.io", "VolumeSnapshot") => Source::Snapshot(name),
        ("", "PersistentVolumeClaim") => Source::Claim(name),
        _ => Source::Other(kind),
    })
}
