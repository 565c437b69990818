//! A snapshot that is wanted: its content is made, and its status says what has become of that.

use apimachinery::quantity::Quantity;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use serde_json::{Value, json};

use super::protection::{
    CLAIM_AS_SOURCE, CONTENT_BOUND, SNAPSHOT_AS_SOURCE, SNAPSHOT_BOUND, with_finalizers,
};
use super::types::{VolumeSnapshot, VolumeSnapshotClass, VolumeSnapshotContent, VolumeSnapshotStatus};
use super::{DEFAULT_CLASS, MANAGED_BY, content_name, content_of, is_ready, reasons};
use crate::objects::{annotation, guarded_patch, is_terminating, name, namespace, status_patch, uid};
use crate::plan::{Action, EventType, Plan};
use crate::volume_binder::matching::volume_of;
use crate::volume_binder::provisioner::{self, PROVISIONER};
use crate::world::{World, object_ref};

/// Why a snapshot cannot be taken yet.
struct Obstacle {
    reason: &'static str,
    event: &'static str,
    message: String,
}

/// Plans for a snapshot that is not being deleted.
pub(super) fn do_plan_snapshot(world: &World, snapshot: &VolumeSnapshot, plan: &mut Plan) {
    if let Some(content) = content_of(world, snapshot) {
        if let Some(claim) =
            super::unbound_source(world, content).filter(|_| !world.is_hidden("PersistentVolume"))
        {
            let message = format!("pvc/{claim} is no longer bound to the volume that was to be copied");
            let obstacle =
                Obstacle { reason: reasons::CLAIM_NOT_READY, event: "SnapshotCreationFailed", message };
            return refuse(snapshot, obstacle, plan);
        }
        return follow(snapshot, content, plan);
    }
    let is_given = snapshot.spec.source.volume_snapshot_content_name.is_some();
    let begun = if is_given || is_ready(snapshot) {
        let message = format!("VolumeSnapshotContent {} is missing", content_name(snapshot));
        Err(Obstacle { reason: reasons::CONTENT_MISSING, event: "SnapshotContentMissing", message })
    } else {
        begin(world, snapshot)
    };
    match begun {
        Ok(actions) => {
            plan.actions = actions;
            let message = format!(
                "Waiting for a snapshot {}/{} to be created by the CSI driver.",
                namespace(&snapshot.metadata),
                name(&snapshot.metadata)
            );
            plan.record(&object_ref(snapshot), EventType::Normal, "CreatingSnapshot", message);
        }
        Err(obstacle) => refuse(snapshot, obstacle, plan),
    }
}

/// What is to be written so that the node takes the snapshot (`createSnapshotContent`).
fn begin(world: &World, snapshot: &VolumeSnapshot) -> Result<Vec<Action>, Obstacle> {
    let (claim, volume) = claim_and_volume(world, snapshot)?;
    let class = class_of(world, snapshot)?;
    if !provisioner::is_ours(volume) || class.driver != PROVISIONER {
        let message = format!(
            "volume {} and class {}, which is of {}, must both be of {PROVISIONER}",
            name(&volume.metadata),
            name(&class.metadata),
            class.driver
        );
        let (reason, event) = (reasons::NOT_SUPPORTED, "SnapshotContentCreationFailed");
        return Err(Obstacle { reason, event, message });
    }
    let mut actions = Vec::new();
    let protected: &[&str] = match class.deletion_policy.as_str() {
        "Delete" => &[SNAPSHOT_AS_SOURCE, SNAPSHOT_BOUND],
        _ => &[SNAPSHOT_AS_SOURCE],
    };
    let mut own = json!({});
    if let Some(finalizers) = with_finalizers(&snapshot.metadata, protected) {
        own["metadata"]["finalizers"] = finalizers;
    }
    if snapshot.spec.volume_snapshot_class_name.is_none() {
        own["spec"]["volumeSnapshotClassName"] = name(&class.metadata).into();
    }
    if own != json!({}) {
        actions.push(guarded_patch(snapshot, own));
    }
    if let Some(finalizers) = with_finalizers(&claim.metadata, &[CLAIM_AS_SOURCE]) {
        actions.push(guarded_patch(claim, json!({"metadata": {"finalizers": finalizers}})));
    }
    actions.push(Action::Create(new_content(world, snapshot, class, volume)));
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
            "source": {"volumeHandle": name(&volume.metadata)},
            "volumeSnapshotClassName": name(&class.metadata),
            "deletionPolicy": class.deletion_policy,
            "driver": class.driver,
            "sourceVolumeMode": mode,
        },
    });
    if let Some(node) = provisioner::node_of(world, volume) {
        content["metadata"]["labels"] = json!({MANAGED_BY: node});
    }
    content
}

fn claim_and_volume<'w>(
    world: &'w World,
    snapshot: &VolumeSnapshot,
) -> Result<(&'w PersistentVolumeClaim, &'w PersistentVolume), Obstacle> {
    let wanted = snapshot.spec.source.persistent_volume_claim_name.as_deref().unwrap_or_default();
    let obstacle = |why: &str| Obstacle {
        reason: reasons::CLAIM_NOT_READY,
        event: "SnapshotContentCreationFailed",
        message: format!("pvc/{wanted} {why}"),
    };
    let claim = world.claims.get(namespace(&snapshot.metadata), wanted);
    let claim = claim.ok_or_else(|| obstacle("does not exist"))?;
    if is_terminating(&claim.metadata) {
        return Err(obstacle("is being deleted: no snapshot is taken of it any more"));
    }
    if crate::claim_phase(claim) == Some("Lost") {
        return Err(obstacle("is Lost: its volume is missing or belongs to another PVC"));
    }
    let volume = volume_of(world, claim);
    Ok((claim, volume.ok_or_else(|| obstacle("is not yet bound to a volume"))?))
}

/// The snapshot's class, or the default one of the volume's driver (`SetDefaultSnapshotClass`).
fn class_of<'w>(world: &'w World, snapshot: &VolumeSnapshot) -> Result<&'w VolumeSnapshotClass, Obstacle> {
    let missing = |message: String| Obstacle {
        reason: reasons::CLASS_MISSING,
        event: "SnapshotContentCreationFailed",
        message,
    };
    if let Some(wanted) = snapshot.spec.volume_snapshot_class_name.as_deref() {
        let class = world.snapshot_classes.get("", wanted);
        return class.map(|class| &**class).ok_or_else(|| {
            missing(format!("volumesnapshotclass.snapshot.storage.k8s.io \"{wanted}\" not found"))
        });
    }
    let is_default = |class: &&VolumeSnapshotClass| {
        annotation(&class.metadata, DEFAULT_CLASS) == Some("true") && class.driver == PROVISIONER
    };
    let all = world.snapshot_classes.iter().map(|class| &**class);
    match all.filter(is_default).collect::<Vec<_>>()[..] {
        [class] => Ok(class),
        [] => Err(missing("cannot find default snapshot class".to_owned())),
        ref several => Err(missing(format!("{} default snapshot classes were found", several.len()))),
    }
}

/// Says on the snapshot why it cannot be taken; once.
fn refuse(snapshot: &VolumeSnapshot, obstacle: Obstacle, plan: &mut Plan) {
    let Obstacle { reason, event, message } = obstacle;
    plan.wait(snapshot, snapshot, reason, message.clone());
    let status = snapshot.status.clone().unwrap_or_default();
    let told = status.error.and_then(|error| error.message);
    if told.as_ref() != Some(&message) || status.ready_to_use != Some(false) {
        let status = json!({"readyToUse": false, "error": {"message": message}});
        plan.actions.push(status_patch(snapshot, &status));
        plan.record(&object_ref(snapshot), EventType::Warning, event, message);
    }
}

/// The status says what that of the content says (`updateSnapshotStatus`), and what is news is told.
fn follow(snapshot: &VolumeSnapshot, content: &VolumeSnapshotContent, plan: &mut Plan) {
    if content.spec.volume_snapshot_ref.uid.as_deref().unwrap_or_default().is_empty() {
        let patch = json!({"spec": {"volumeSnapshotRef": {"uid": uid(&snapshot.metadata)}}});
        plan.actions.push(guarded_patch(content, patch));
    }
    let protected: &[&str] = match content.spec.deletion_policy.as_str() {
        "Delete" => &[SNAPSHOT_AS_SOURCE, SNAPSHOT_BOUND],
        _ => &[SNAPSHOT_AS_SOURCE],
    };
    if let Some(finalizers) = with_finalizers(&snapshot.metadata, protected) {
        plan.actions.push(guarded_patch(snapshot, json!({"metadata": {"finalizers": finalizers}})));
    }
    let (before, after) = (snapshot.status.clone().unwrap_or_default(), status_of(snapshot, content));
    let about = object_ref(snapshot);
    let spoken = format!("{}/{}", namespace(&snapshot.metadata), name(&snapshot.metadata));
    if before != after {
        let mut patch = json!(after);
        if after.error.is_none() {
            patch["error"] = Value::Null;
        }
        plan.actions.push(status_patch(snapshot, &patch));
        if before.creation_time.is_none() && after.creation_time.is_some() {
            let message = format!("Snapshot {spoken} was successfully created by the CSI driver.");
            plan.record(&about, EventType::Normal, "SnapshotCreated", message);
        }
        if after.ready_to_use == Some(true) && before.ready_to_use != Some(true) {
            let message = format!("Snapshot {spoken} is ready to use.");
            plan.record(&about, EventType::Normal, "SnapshotReady", message);
        }
        let message = |status: &VolumeSnapshotStatus| status.error.clone().and_then(|error| error.message);
        if let Some(failed) = message(&after).filter(|failed| message(&before).as_ref() != Some(failed)) {
            plan.record(&about, EventType::Warning, "SnapshotCreationFailed", failed);
        }
    }
    if after.ready_to_use != Some(true) {
        match after.error.and_then(|error| error.message) {
            Some(failed) => {
                let message = format!("it has failed so far, and is tried again: {failed}");
                plan.wait(snapshot, snapshot, reasons::FAILED, message);
            }
            None => {
                let message = "its data is being copied".to_owned();
                plan.wait(snapshot, snapshot, reasons::TAKING, message);
            }
        }
    }
}

fn status_of(snapshot: &VolumeSnapshot, content: &VolumeSnapshotContent) -> VolumeSnapshotStatus {
    let told = content.status.clone().unwrap_or_default();
    let taken = told.creation_time.and_then(|at| Timestamp::from_nanosecond(at.into()).ok());
    // Events and conditions have whole seconds, and so have the API's times.
    let taken = taken.and_then(|at| Timestamp::from_second(at.as_second()).ok());
    VolumeSnapshotStatus {
        bound_volume_snapshot_content_name: Some(content_name(snapshot)),
        creation_time: taken.map(|taken| taken.to_string()),
        ready_to_use: Some(told.ready_to_use == Some(true)),
        restore_size: told.restore_size.map(|bytes| Quantity::from_bytes(bytes).to_string()),
        error: told.error.filter(|_| told.ready_to_use != Some(true)),
    }
}
