//! Creates the VolumeSnapshotContent of a snapshot and keeps the snapshot's status in sync with it.

use apimachinery::quantity::Quantity;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use plan_core::cause::{MoveWait, StorageWait, WaitCause};
use plan_core::identity::object_ref;
use plan_core::objects::{annotation, guarded_patch, is_terminating, name, namespace, status_patch, uid};
use plan_core::snapshots::types::{
    VolumeSnapshot, VolumeSnapshotClass, VolumeSnapshotContent, VolumeSnapshotStatus,
};
use plan_core::snapshots::{
    CONTENT_BOUND, MANAGED_BY, content_name, content_of, driver_and_handle, is_ready, reasons,
};
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::{self, PROVISIONER};
use plan_core::{Action, EventType, Plan, World};
use serde_json::{Value, json};

use super::protection::{CLAIM_AS_SOURCE, SNAPSHOT_AS_SOURCE, SNAPSHOT_BOUND, with_finalizers};
use super::{DEFAULT_CLASS, csi};

/// The reason that a snapshot cannot be taken yet.
struct SnapshotBlocker {
    reason: &'static str,
    event_reason: &'static str,
    message: String,
}

/// Reconciles a snapshot that is not being deleted.
pub(super) fn do_plan_snapshot(world: &World, snapshot: &VolumeSnapshot, plan: &mut Plan) {
    let status =
        snapshot.status.as_ref().filter(|status| status.bound_volume_snapshot_content_name.is_some());
    // `stead why` cannot read contents for a namespace's user.
    if world.is_hidden("VolumeSnapshotContent")
        && let Some(status) = status
    {
        return report_progress(snapshot, status.clone(), plan);
    }
    if let Some(content) = content_of(world, snapshot) {
        if !world.is_hidden("PersistentVolume")
            && let Some(claim) = plan_core::snapshots::unbound_source(world, content)
        {
            let message = format!("pvc/{claim} is no longer bound to the volume that was to be copied");
            let blocker = SnapshotBlocker {
                reason: reasons::CLAIM_NOT_READY,
                event_reason: "SnapshotCreationFailed",
                message,
            };
            return report_blocker(snapshot, blocker, plan);
        }
        return sync_from_content(snapshot, content, plan);
    }
    // The content would be assigned to the node that the volume is leaving.
    let source = snapshot.spec.source.persistent_volume_claim_name.as_deref();
    let source = source.and_then(|claim| world.claims.get(namespace(&snapshot.metadata), claim));
    if let Some(moving) = source.and_then(|claim| plan_core::holds::holder(world, claim)) {
        return plan.wait(snapshot, moving, reasons::CLAIM_NOT_READY, WaitCause::Move(MoveWait::VolumeBusy));
    }
    let is_pre_provisioned = snapshot.spec.source.volume_snapshot_content_name.is_some();
    let started = if is_pre_provisioned || is_ready(snapshot) {
        let message = format!("VolumeSnapshotContent {} is missing", content_name(snapshot));
        Err(SnapshotBlocker {
            reason: reasons::CONTENT_MISSING,
            event_reason: "SnapshotContentMissing",
            message,
        })
    } else {
        start_snapshot(world, snapshot)
    };
    match started {
        Ok(actions) => {
            plan.actions = actions;
            let message = format!(
                "Waiting for a snapshot {}/{} to be created by the CSI driver.",
                namespace(&snapshot.metadata),
                name(&snapshot.metadata)
            );
            plan.record(&object_ref(snapshot), EventType::Normal, "CreatingSnapshot", message);
        }
        Err(blocker) => report_blocker(snapshot, blocker, plan),
    }
}

/// Returns the API writes that cause the driver to take the snapshot (`createSnapshotContent`).
fn start_snapshot(world: &World, snapshot: &VolumeSnapshot) -> Result<Vec<Action>, SnapshotBlocker> {
    let (claim, volume) = claim_and_volume(world, snapshot)?;
    let (driver, _) = driver_and_handle(volume);
    let class = snapshot_class(world, snapshot, driver)?;
    let unsupported = |message| SnapshotBlocker {
        reason: reasons::NOT_SUPPORTED,
        event_reason: "SnapshotContentCreationFailed",
        message,
    };
    if class.driver != driver || (driver == PROVISIONER && !provisioner::is_provisioned_by_stead(volume)) {
        let message = format!(
            "volume {} and VolumeSnapshotClass {} (driver {}) must both use {driver}",
            name(&volume.metadata),
            name(&class.metadata),
            class.driver
        );
        return Err(unsupported(message));
    }
    let mut content = new_content(world, snapshot, class, volume);
    if driver != PROVISIONER
        && let Some(annotations) = csi::secret_annotations(class, snapshot).map_err(unsupported)?
    {
        content["metadata"]["annotations"] = annotations;
    }
    let mut actions = Vec::new();
    let required_finalizers: &[&str] = match class.deletion_policy.as_str() {
        "Delete" => &[SNAPSHOT_AS_SOURCE, SNAPSHOT_BOUND],
        _ => &[SNAPSHOT_AS_SOURCE],
    };
    let mut snapshot_patch = json!({});
    if let Some(finalizers) = with_finalizers(&snapshot.metadata, required_finalizers) {
        snapshot_patch["metadata"]["finalizers"] = finalizers;
    }
    if snapshot.spec.volume_snapshot_class_name.is_none() {
        snapshot_patch["spec"]["volumeSnapshotClassName"] = name(&class.metadata).into();
    }
    if snapshot_patch != json!({}) {
        actions.push(guarded_patch(snapshot, snapshot_patch));
    }
    if !is_terminating(&claim.metadata)
        && let Some(finalizers) = with_finalizers(&claim.metadata, &[CLAIM_AS_SOURCE])
    {
        actions.push(guarded_patch(claim, json!({"metadata": {"finalizers": finalizers}})));
    }
    actions.push(Action::Create(content));
    let status = json!({
        "boundVolumeSnapshotContentName": content_name(snapshot), "readyToUse": false, "error": null,
    });
    actions.push(status_patch(snapshot, &status));
    Ok(actions)
}

fn new_content(
    world: &World,
    snapshot: &VolumeSnapshot,
    class: &VolumeSnapshotClass,
    volume: &PersistentVolume,
) -> Value {
    let mode = volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()).unwrap_or("Filesystem");
    let mut content = json!({
        "apiVersion": "snapshot.storage.k8s.io/v1",
        "kind": "VolumeSnapshotContent",
        "metadata": {"name": content_name(snapshot), "finalizers": [CONTENT_BOUND]},
        "spec": {
            "volumeSnapshotRef": {
                "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
                "namespace": namespace(&snapshot.metadata), "name": name(&snapshot.metadata),
                "uid": uid(&snapshot.metadata),
            },
            "source": {"volumeHandle": driver_and_handle(volume).1},
            "volumeSnapshotClassName": name(&class.metadata),
            "deletionPolicy": class.deletion_policy,
            "driver": class.driver,
            "sourceVolumeMode": mode,
        },
    });
    if class.driver == PROVISIONER
        && let Some(node) = provisioner::node_of(world, volume)
    {
        content["metadata"]["labels"] = json!({MANAGED_BY: node});
    }
    for (key, value) in plan_core::snapshots::group::content_labels(&snapshot.metadata) {
        content["metadata"]["labels"][key] = value.into();
    }
    content
}

fn claim_and_volume<'w>(
    world: &'w World,
    snapshot: &VolumeSnapshot,
) -> Result<(&'w PersistentVolumeClaim, &'w PersistentVolume), SnapshotBlocker> {
    let claim_name = snapshot.spec.source.persistent_volume_claim_name.as_deref().unwrap_or_default();
    let blocker = |cause: &str| SnapshotBlocker {
        reason: reasons::CLAIM_NOT_READY,
        event_reason: "SnapshotContentCreationFailed",
        message: format!("pvc/{claim_name} {cause}"),
    };
    let claim = world.claims.get(namespace(&snapshot.metadata), claim_name);
    let claim = claim.ok_or_else(|| blocker("does not exist"))?;
    // A chart that renames its PVC deletes the old one, which the pods of the held update keep in use.
    if is_terminating(&claim.metadata) && !storage_plan::update::is_before_update(&snapshot.metadata) {
        return Err(blocker("is being deleted and cannot be snapshotted"));
    }
    if plan_core::phases::claim_phase(claim) == Some("Lost") {
        return Err(blocker("is Lost: its volume is missing or belongs to another PVC"));
    }
    let volume = volume_of(world, claim);
    Ok((claim, volume.ok_or_else(|| blocker("is not yet bound to a volume"))?))
}

/// Returns the snapshot's class, or the driver's default class (`SetDefaultSnapshotClass`).
fn snapshot_class<'w>(
    world: &'w World,
    snapshot: &VolumeSnapshot,
    driver: &str,
) -> Result<&'w VolumeSnapshotClass, SnapshotBlocker> {
    let missing = |message: String| SnapshotBlocker {
        reason: reasons::CLASS_MISSING,
        event_reason: "SnapshotContentCreationFailed",
        message,
    };
    if let Some(class_name) = snapshot.spec.volume_snapshot_class_name.as_deref() {
        let class = world.snapshot_classes.get("", class_name);
        return class.map(|class| &**class).ok_or_else(|| {
            missing(format!("volumesnapshotclass.snapshot.storage.k8s.io \"{class_name}\" not found"))
        });
    }
    let is_default = |class: &&VolumeSnapshotClass| {
        annotation(&class.metadata, DEFAULT_CLASS) == Some("true") && class.driver == driver
    };
    let all = world.snapshot_classes.iter().map(|class| &**class);
    match all.filter(is_default).collect::<Vec<_>>()[..] {
        [class] => Ok(class),
        [] => Err(missing("cannot find default snapshot class".to_owned())),
        ref several => Err(missing(format!("{} default snapshot classes were found", several.len()))),
    }
}

/// Reports why the snapshot cannot be taken. The status and event are written only when the error changes.
fn report_blocker(snapshot: &VolumeSnapshot, blocker: SnapshotBlocker, plan: &mut Plan) {
    let SnapshotBlocker { reason, event_reason, message } = blocker;
    plan.wait(snapshot, snapshot, reason, WaitCause::Reported { message: message.clone() });
    let status = snapshot.status.clone().unwrap_or_default();
    let current_error = status.error.and_then(|error| error.message);
    if current_error.as_ref() != Some(&message) || status.ready_to_use != Some(false) {
        let status = json!({"readyToUse": false, "error": {"message": message}});
        plan.actions.push(status_patch(snapshot, &status));
        plan.record(&object_ref(snapshot), EventType::Warning, event_reason, message);
    }
}

/// Copies the content's status to the snapshot (`updateSnapshotStatus`) and records events for changes.
fn sync_from_content(snapshot: &VolumeSnapshot, content: &VolumeSnapshotContent, plan: &mut Plan) {
    if content.spec.volume_snapshot_ref.uid.as_deref().unwrap_or_default().is_empty() {
        let patch = json!({"spec": {"volumeSnapshotRef": {"uid": uid(&snapshot.metadata)}}});
        plan.actions.push(guarded_patch(content, patch));
    }
    let required_finalizers: &[&str] = match content.spec.deletion_policy.as_str() {
        "Delete" => &[SNAPSHOT_AS_SOURCE, SNAPSHOT_BOUND],
        _ => &[SNAPSHOT_AS_SOURCE],
    };
    if let Some(finalizers) = with_finalizers(&snapshot.metadata, required_finalizers) {
        plan.actions.push(guarded_patch(snapshot, json!({"metadata": {"finalizers": finalizers}})));
    }
    let before = snapshot.status.clone().unwrap_or_default();
    let after = status_from_content(snapshot, content);
    let snapshot_ref = object_ref(snapshot);
    let qualified_name = format!("{}/{}", namespace(&snapshot.metadata), name(&snapshot.metadata));
    if before != after {
        // A sidecar can clear fields, and a merge patch keeps those that it omits.
        let mut patch = json!(after);
        for field in ["creationTime", "error", "restoreSize"] {
            patch[field] = patch[field].take();
        }
        plan.actions.push(status_patch(snapshot, &patch));
        if before.creation_time.is_none() && after.creation_time.is_some() {
            let message = format!("Snapshot {qualified_name} was successfully created by the CSI driver.");
            plan.record(&snapshot_ref, EventType::Normal, "SnapshotCreated", message);
        }
        if after.ready_to_use == Some(true) && before.ready_to_use != Some(true) {
            let message = format!("Snapshot {qualified_name} is ready to use.");
            plan.record(&snapshot_ref, EventType::Normal, "SnapshotReady", message);
        }
        let message = |status: &VolumeSnapshotStatus| status.error.clone().and_then(|error| error.message);
        if let Some(failure) = message(&after).filter(|failure| message(&before).as_ref() != Some(failure)) {
            plan.record(&snapshot_ref, EventType::Warning, "SnapshotCreationFailed", failure);
        }
    }
    if content.spec.driver != PROVISIONER && after.ready_to_use != Some(true) && after.error.is_none() {
        return csi::wait_for_driver(snapshot, content, reasons::TAKING, plan);
    }
    report_progress(snapshot, after, plan);
}

fn report_progress(snapshot: &VolumeSnapshot, status: VolumeSnapshotStatus, plan: &mut Plan) {
    if status.ready_to_use != Some(true) {
        match status.error.and_then(|error| error.message) {
            Some(failure) => {
                let cause = StorageWait::SnapshotFailed { error: failure };
                plan.wait(snapshot, snapshot, reasons::FAILED, cause);
            }
            None => {
                plan.wait(snapshot, snapshot, reasons::TAKING, StorageWait::SnapshotCopying);
            }
        }
    }
}

fn status_from_content(snapshot: &VolumeSnapshot, content: &VolumeSnapshotContent) -> VolumeSnapshotStatus {
    let content_status = content.status.clone().unwrap_or_default();
    let created_at = content_status.creation_time.and_then(|at| Timestamp::from_nanosecond(at.into()).ok());
    // Truncate to whole seconds, like other API timestamps.
    let created_at = created_at.and_then(|at| Timestamp::from_second(at.as_second()).ok());
    VolumeSnapshotStatus {
        bound_volume_snapshot_content_name: Some(content_name(snapshot)),
        creation_time: created_at.map(|created_at| created_at.to_string()),
        ready_to_use: Some(content_status.ready_to_use == Some(true)),
        restore_size: content_status.restore_size.map(|bytes| Quantity::from_bytes(bytes).to_string()),
        error: if content_status.ready_to_use == Some(true) { None } else { content_status.error },
    }
}
