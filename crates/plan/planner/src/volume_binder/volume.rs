//! Reconciles a PV's phase: Available, Bound or Released (`syncVolume`). Only the node deletes a PV, after its PVC is
//! deleted and if the reclaim policy is Delete.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use plan_core::objects::{annotation, guarded_patch, name, status_patch};
use plan_core::phases::volume_phase;
use plan_core::storage::BOUND_BY_CONTROLLER;
use plan_core::storage::matching::volume_name;
use plan_core::storage::provisioner::PROVISIONED_BY;
use plan_core::{Action, ObjectRef, Plan, World};
use serde_json::{Value, json};

/// Plans for one volume.
pub(super) fn do_plan_volume(world: &World, volume: &PersistentVolume, now: Timestamp, plan: &mut Plan) {
    let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let Some((reference, uid)) =
        reference.and_then(|r| Some((r, r.uid.as_deref().filter(|uid| !uid.is_empty())?)))
    else {
        // The PV is unclaimed, or pre-bound to a PVC that is not bound yet.
        return set_phase(volume, "Available", now, plan);
    };
    match claim_of(world, reference, uid) {
        None => {
            if volume_phase(volume) != Some("Released") {
                plan.actions.push(Action::ExpectGone(claim_reference(reference, uid)));
                set_phase(volume, "Released", now, plan);
            }
        }
        Some(claim) => match volume_name(claim) {
            Some(bound) if bound == name(&volume.metadata) => set_phase(volume, "Bound", now, plan),
            // The PVC's own plan is about to complete the binding.
            None => {}
            Some(_) => do_plan_misbound(volume, now, plan),
        },
    }
}

fn claim_of<'w>(
    world: &'w World,
    reference: &ObjectReference,
    uid: &str,
) -> Option<&'w PersistentVolumeClaim> {
    let claim = world.claims.get(reference.namespace.as_deref()?, reference.name.as_deref()?)?;
    (claim.metadata.uid.as_deref() == Some(uid)).then_some(&**claim)
}

fn claim_reference(reference: &ObjectReference, uid: &str) -> ObjectRef {
    ObjectRef {
        api_version: "v1".to_owned(),
        kind: "PersistentVolumeClaim".to_owned(),
        namespace: reference.namespace.clone().unwrap_or_default(),
        name: reference.name.clone().unwrap_or_default(),
        uid: uid.to_owned(),
    }
}

/// Handles a PV whose PVC is bound to another volume. A provisioned PV is Released and remains until the PVC is
/// deleted. A reservation by the controller is cleared; one by a user is kept.
fn do_plan_misbound(volume: &PersistentVolume, now: Timestamp, plan: &mut Plan) {
    if annotation(&volume.metadata, PROVISIONED_BY).is_some() {
        set_phase(volume, "Released", now, plan);
    } else if annotation(&volume.metadata, BOUND_BY_CONTROLLER).is_some() {
        let annotations = json!({BOUND_BY_CONTROLLER: Value::Null});
        let patch = json!({"metadata": {"annotations": annotations}, "spec": {"claimRef": Value::Null}});
        plan.actions.push(guarded_patch(volume, patch));
    } else {
        set_phase(volume, "Available", now, plan);
    }
}

fn set_phase(volume: &PersistentVolume, phase: &str, now: Timestamp, plan: &mut Plan) {
    if volume_phase(volume) != Some(phase) {
        // A restore dates the data of a Released volume by this time.
        let status =
            json!({"phase": phase, "lastPhaseTransitionTime": apimachinery::time::format_seconds(now)});
        plan.actions.push(status_patch(volume, &status));
    }
}
