//! Derives the conditions of an operation from its phase, following kstatus (`sigs.k8s.io/cli-utils`).
//!
//! kstatus treats an object without conditions as finished. The API server therefore sets them, already on creation: a
//! controller would race with `helm --wait`.

use apimachinery::time;
use serde_json::{Value, json};
use stead_api::backup::Phase;

use crate::value::{items, set, text};

/// The kinds that run once, or for each refresh.
const OPERATIONS: [&str; 6] =
    ["Backup", "BackupMaintenance", "Branch", "GroupSnapshot", "Restore", "VolumeMove"];
const DERIVED_TYPES: [&str; 4] = ["Complete", "Failed", "Stalled", "Reconciling"];
/// Keeps a message within the 32Ki bytes that a condition may have.
const MAX_MESSAGE_CHARS: usize = 8 * 1024;

/// Replaces the derived conditions, if the object is an operation.
pub(super) fn derive(object: &mut Value) {
    if !OPERATIONS.contains(&text(&object["kind"])) {
        return;
    }
    let status = &object["status"];
    let created = &object["metadata"]["creationTimestamp"];
    let phase = status["phase"].as_str().unwrap_or("Pending");
    let finished = status.get("completionTime").or(status.get("lastTransitionTime")).unwrap_or(created);
    // Every kind of operation has the final phases of a backup, and may have other ones before.
    let outcome =
        if matches!(phase, "Planned" | "Ready") { Some(Phase::Completed) } else { Phase::parse(phase) };
    let (states, since): (&[_], _) = match outcome {
        Some(Phase::Completed) => (&[("Complete", "True"), ("Reconciling", "False")], finished),
        Some(Phase::Failed | Phase::Partial) => {
            (&[("Failed", "True"), ("Stalled", "True"), ("Reconciling", "False")], finished)
        }
        Some(Phase::Pending | Phase::Running) | None => (&[("Reconciling", "True")], created),
    };
    let since = time::format_seconds(time::parse(text(since)).unwrap_or_default());
    let is_identifier = |reason: &&str| reason.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let reason = status["reason"].as_str().filter(is_identifier).unwrap_or(phase);
    let message: String = text(&status["message"]).chars().take(MAX_MESSAGE_CHARS).collect();
    let derived = states.iter().map(|(kind, state)| {
        json!({"type": kind, "status": state, "reason": reason, "message": message, "lastTransitionTime": since})
    });
    let others =
        items(&status["conditions"]).iter().filter(|other| !DERIVED_TYPES.contains(&text(&other["type"])));
    let conditions: Value = derived.chain(others.cloned()).collect();
    if status.is_null() {
        set(object, "status", json!({}));
    }
    set(&mut object["status"], "conditions", conditions);
}
