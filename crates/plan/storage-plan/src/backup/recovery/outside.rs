//! Keeps a recovered cluster from acting as the original towards outside services, until it is known to replace it.

use apimachinery::meta::ObjectExt;
use apimachinery::patch::merge;
use plan_core::recovery::Purpose;
use serde_json::{Value, json};

use crate::backup::{API_VERSION, SUSPENDED_BY_RESTORE};
use crate::manifests::kind;
use crate::restore::generated::{SUSPENDED_KEY, suspend_archive};

/// Suspends a heartbeat or an archive, unless the cluster replaces its original.
pub(super) fn prepare(object: &mut Value, purpose: Purpose, backup: &str) {
    // The original may itself have been recovered.
    if let Some(patch) = resumption(object) {
        merge::apply(object, &patch);
    }
    if purpose == Purpose::Production {
        return;
    }
    let is_heartbeat = object["apiVersion"] == API_VERSION
        && kind(object) == "AlertReceiver"
        && object["spec"]["format"] == "heartbeat";
    // The archive of a cloned database is suspended already, and must stay so in a replacement.
    let before = object["data"][SUSPENDED_KEY].clone();
    let origin = before.as_str().filter(|origin| !origin.is_empty()).unwrap_or(backup);
    if is_heartbeat || (suspend_archive(object, origin) && object["data"][SUSPENDED_KEY] != before) {
        object["metadata"]["annotations"][SUSPENDED_BY_RESTORE] = backup.into();
    }
}

/// Returns the merge patch that resumes an object, if a recovery has suspended it. Those of 0.5 also suspended backup
/// schedules.
pub fn resumption(object: &Value) -> Option<Value> {
    object.annotation(SUSPENDED_BY_RESTORE)?;
    let unmarked = json!({"annotations": {SUSPENDED_BY_RESTORE: null}});
    match (object["apiVersion"].as_str()?, kind(object)) {
        (API_VERSION, "AlertReceiver") => Some(json!({"metadata": unmarked})),
        (API_VERSION, "BackupSchedule") => Some(json!({"metadata": unmarked, "spec": {"suspend": false}})),
        ("v1", "ConfigMap") => Some(json!({"metadata": unmarked, "data": {SUSPENDED_KEY: ""}})),
        _ => None,
    }
}
