//! What claims and volumes say of themselves in `status.phase`.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};

/// `Pending`, `Bound` or `Lost`, where it says so.
pub fn claim_phase(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.status.as_ref()?.phase.as_deref()
}

/// `Pending`, `Available`, `Bound`, `Released` or `Failed`, where it says so.
pub(crate) fn volume_phase(volume: &PersistentVolume) -> Option<&str> {
    volume.status.as_ref()?.phase.as_deref()
}
