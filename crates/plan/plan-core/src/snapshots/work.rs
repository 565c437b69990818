//! Plans the node's operations on snapshot data (upstream: the CSI driver's sidecar, `pkg/sidecar-controller`).

use serde_json::{Value, json};

use super::types::VolumeSnapshotContent;
use super::{CONTENT_BOUND, MANAGED_BY, live_snapshot};
use crate::identity::{ObjectRef, object_ref};
use crate::nodes::is_worker;
use crate::objects::{has_finalizer, is_terminating, label, remove_finalizer, status_patch};
use crate::plan::Action;
use crate::storage::provisioner::PROVISIONER;
use crate::world::World;

/// A pending node operation on a snapshot's data.
#[derive(Clone, Debug, PartialEq)]
pub struct SnapshotWork {
    /// The VolumeSnapshotContent.
    pub content: ObjectRef,
    /// The name of the snapshot on the disk.
    pub handle: String,
    /// The operation to perform.
    pub step: SnapshotStep,
}

/// An operation on a snapshot's data. All operations are idempotent.
#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotStep {
    /// Copy this volume.
    Take {
        /// The name of the source volume.
        volume: String,
    },
    /// Check that a pre-provisioned snapshot exists on disk.
    Import,
    /// Delete the data, then apply the action.
    Delete {
        /// The action that removes the content's finalizer.
        on_success: Box<Action>,
    },
}

/// Returns the node's pending snapshot operations.
pub fn plan<'w>(world: &'w World, node: &'w str) -> impl Iterator<Item = SnapshotWork> + 'w {
    let contents = world.snapshot_contents.unsettled();
    contents
        .filter(move |content| is_managed_by_node(world, content, node))
        .filter_map(|content| next_work(world, content))
}

/// Returns whether this node manages the content. A content without a node label is left to the servers.
pub fn is_managed_by_node(world: &World, content: &VolumeSnapshotContent, node: &str) -> bool {
    content.spec.driver == PROVISIONER
        && match label(&content.metadata, MANAGED_BY) {
            Some(manager) => manager == node,
            None => world.nodes.get("", node).is_some_and(|node| !is_worker(node)),
        }
}

/// Returns the snapshot's name on disk: the handle in the status or spec, or else one derived from the snapshot's UID.
pub fn handle(content: &VolumeSnapshotContent) -> String {
    let recorded = content.status.as_ref().and_then(|status| status.snapshot_handle.clone());
    let uid = content.spec.volume_snapshot_ref.uid.as_deref().unwrap_or_default();
    recorded
        .or_else(|| content.spec.source.snapshot_handle.clone())
        .unwrap_or_else(|| format!("snapshot-{uid}"))
}

fn next_work(world: &World, content: &VolumeSnapshotContent) -> Option<SnapshotWork> {
    let work = |step| Some(SnapshotWork { content: object_ref(content), handle: handle(content), step });
    if is_terminating(&content.metadata) {
        let should_delete = content.spec.deletion_policy == "Delete"
            && has_finalizer(&content.metadata, CONTENT_BOUND)
            && live_snapshot(world, content).is_none();
        let on_success = Box::new(remove_finalizer(content, CONTENT_BOUND));
        return should_delete.then(|| work(SnapshotStep::Delete { on_success })).flatten();
    }
    if super::is_content_ready(content) || super::unbound_source(world, content).is_some() {
        return None;
    }
    match &content.spec.source.volume_handle {
        Some(volume) => work(SnapshotStep::Take { volume: volume.clone() }),
        None => work(SnapshotStep::Import),
    }
}

/// Returns the status patch that marks the content as ready.
pub fn mark_ready(content: &VolumeSnapshotContent, taken_at: i64, restore_size: i64) -> Action {
    status_patch(
        content,
        &json!({
            "snapshotHandle": handle(content), "creationTime": taken_at, "restoreSize": restore_size,
            "readyToUse": true, "error": null,
        }),
    )
}

/// Returns the status patch that records an error, or `None` if that error is already recorded.
pub fn mark_failed(content: &VolumeSnapshotContent, time: &str, message: &str) -> Option<Action> {
    let status = content.status.clone().unwrap_or_default();
    let recorded = status.error.and_then(|error| error.message);
    let error: Value = json!({"time": time, "message": message});
    (recorded.as_deref() != Some(message))
        .then(|| status_patch(content, &json!({"readyToUse": false, "error": error})))
}
