//! The progress of a move. It is recorded on both StatefulSets, so that the move can be resumed from any terminal.

use std::fmt;

use apimachinery::meta::ObjectExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The annotation that holds the state. Also the label key of copier pods.
pub const ANNOTATION: &str = apimachinery::annotations::MOVE;

/// The phase of a StatefulSet in a move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Source: running while its data is copied.
    #[default]
    Copying,
    /// Source: stopped while the last changes are copied.
    Stopped,
    /// Source: the destination has been started or is about to be.
    Moved,
    /// Destination: scaled to zero until all data is copied.
    Receiving,
    /// Destination: started.
    Arrived,
    /// Source: its replicas are moving one at a time, highest ordinal first.
    Leaving,
    /// Destination: runs the replicas that have moved, and receives the rest.
    Joining,
}

impl Phase {
    /// Returns whether this is a phase of the source.
    pub fn is_source(self) -> bool {
        matches!(self, Self::Copying | Self::Stopped | Self::Moved | Self::Leaving)
    }
}

/// The move state stored in the annotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct State {
    /// The current phase.
    pub phase: Phase,
    /// The other StatefulSet, in human-readable form: `namespace/name at https://server`.
    pub other: String,
    /// The other StatefulSet, in machine-readable form: the UID of its cluster's `kube-system` namespace, and its own
    /// namespace.
    pub other_id: String,
    /// The ID of the invocation that owns the move. An invocation that resumes the move replaces it.
    #[serde(rename = "run")]
    pub run_id: String,
    /// The StatefulSet's desired replica count when it is running.
    pub replicas: i64,
    /// The original PVC retention policy. PVCs are retained while the StatefulSet is scaled to zero.
    #[serde(skip_serializing_if = "Value::is_null")]
    #[serde(rename = "claims")]
    pub pvc_retention_policy: Value,
    /// The `managedFields` of the replica count and the retention policy, which the move owns until it ends.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub owners: Vec<Value>,
    /// Whether the replicas moved one at a time. A rollback uses the same mode.
    #[serde(skip_serializing_if = "is_false")]
    pub one_by_one: bool,
    /// Whether data is returning to the source. A replica in transit then has its newest data at the destination.
    #[serde(skip_serializing_if = "is_false")]
    #[serde(rename = "back")]
    pub moving_back: bool,
    /// Whether this move undoes one in the opposite direction.
    #[serde(skip_serializing_if = "is_false")]
    #[serde(rename = "reversal")]
    pub is_reversal: bool,
    /// A human-readable description of the current step.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[serde(rename = "doing")]
    pub current_step: String,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_false(flag: &bool) -> bool {
    !flag
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).unwrap_or_default())
    }
}

impl State {
    /// Parses a StatefulSet's annotation. Returns `None` if it is not part of a move.
    pub fn from_set(set: &Value) -> Option<Self> {
        serde_json::from_str(set.annotation(ANNOTATION)?).ok()
    }

    /// Returns whether this is the state of a source from which some or all replicas have moved one at a time.
    pub fn is_rolling_move_source(&self) -> bool {
        self.one_by_one && matches!(self.phase, Phase::Leaving | Phase::Moved)
    }
}

/// Returns a StatefulSet's desired replica count.
pub fn replicas(set: &Value) -> i64 {
    set["spec"]["replicas"].as_i64().unwrap_or(1)
}

/// Returns [`State::owners`] for the source of a move.
pub fn original_owners(set: &Value) -> Vec<Value> {
    let fields = json!({"f:spec": {"f:replicas": {},
        "f:persistentVolumeClaimRetentionPolicy": {".": {}, "f:whenDeleted": {}, "f:whenScaled": {}}}});
    let recorded = State::from_set(set).filter(|state| state.phase != Phase::Arrived);
    recorded.map_or_else(|| apimachinery::apply::owners_of(set, &fields), |state| state.owners)
}

/// Returns a merge patch that scales a StatefulSet to zero, retains its PVCs and records its previous settings.
pub fn stop_patch(state: &State) -> Value {
    let mut patch = annotation_patch(Some(state));
    patch["spec"] =
        json!({"replicas": 0, "persistentVolumeClaimRetentionPolicy": crate::set::retain_pvcs_policy()});
    patch
}

/// Returns a merge patch that restores the settings saved in `state` and records `annotation`.
pub fn start_patch(state: &State, annotation: Option<&State>) -> Value {
    let mut patch = self::annotation_patch(annotation);
    patch["spec"] = json!({"replicas": state.replicas, "persistentVolumeClaimRetentionPolicy": state.pvc_retention_policy});
    patch
}

/// Returns a merge patch that only sets or removes the move annotation.
pub fn annotation_patch(state: Option<&State>) -> Value {
    json!({"metadata": {"annotations": {ANNOTATION: state.map(ToString::to_string)}}})
}
