//! Upstream's finalizers that protect the sources of snapshots, restores and clones.

use k8s_openapi::Metadata;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::objects::{guarded_patch, has_finalizer, is_terminating, name, namespace, remove_finalizer};
use plan_core::snapshots::{CLAIM_CLONED, CONTENT_BOUND, is_ready};
use plan_core::storage::{matching, source};
use plan_core::{Plan, World};
use serde_json::{Value, json};

/// The finalizer of a PVC that is being snapshotted.
pub(super) const CLAIM_AS_SOURCE: &str = "snapshot.storage.kubernetes.io/pvc-as-source-protection";
/// The finalizer of a snapshot that PVCs may be restored from.
pub(super) const SNAPSHOT_AS_SOURCE: &str =
    "snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection";
/// The finalizer of a snapshot whose data is deleted with it.
pub(super) const SNAPSHOT_BOUND: &str = "snapshot.storage.kubernetes.io/volumesnapshot-bound-protection";

/// All finalizers that the snapshot controller removes when they are no longer needed.
pub const FINALIZERS: [&str; 5] =
    [CLAIM_AS_SOURCE, CLAIM_CLONED, SNAPSHOT_AS_SOURCE, SNAPSHOT_BOUND, CONTENT_BOUND];

/// Returns the object's finalizers with the given ones added, or `None` if all are present.
pub(super) fn with_finalizers(meta: &ObjectMeta, required: &[&str]) -> Option<Value> {
    let missing: Vec<&str> =
        required.iter().copied().filter(|finalizer| !has_finalizer(meta, finalizer)).collect();
    let existing = meta.finalizers.iter().flatten().map(String::as_str);
    (!missing.is_empty()).then(|| json!(existing.chain(missing).collect::<Vec<_>>()))
}

/// Keeps a finalizer on a PVC for as long as it is being snapshotted or cloned.
pub(super) fn do_plan_source(world: &World, claim: &PersistentVolumeClaim, plan: &mut Plan) {
    let ns = namespace(&claim.metadata);
    let claim_name = name(&claim.metadata);
    let is_being_deleted = is_terminating(&claim.metadata);
    let is_snapshotted = world.snapshots.of_claim(ns, claim_name).any(|snapshot| {
        // A started snapshot may still be copying, even while it is being deleted. No new snapshot starts once the PVC
        // is terminating.
        let can_start = !is_being_deleted && !is_terminating(&snapshot.metadata);
        !is_ready(snapshot) && (can_start || plan_core::snapshots::content_of(world, snapshot).is_some())
    });
    let is_cloned = source::pending_clones(world, claim).next().is_some();
    for (finalizer, is_needed) in [(CLAIM_AS_SOURCE, is_snapshotted), (CLAIM_CLONED, is_cloned)] {
        let is_present = has_finalizer(claim.metadata(), finalizer);
        if is_present && !is_needed {
            // Change one finalizer per plan, because each patch has a resourceVersion precondition.
            plan.actions.push(remove_finalizer(claim, finalizer));
            return;
        }
        if !is_present && is_needed && !is_being_deleted && matching::is_bound(claim) {
            let finalizers = with_finalizers(&claim.metadata, &[finalizer]);
            plan.actions.push(guarded_patch(claim, json!({"metadata": {"finalizers": finalizers}})));
            return;
        }
    }
}
