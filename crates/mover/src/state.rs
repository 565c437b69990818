//! How far a move is: written down on both sets, so that any terminal can go on with it.

use std::fmt;

use apimachinery::meta::ObjectExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The annotation that has it, and the label of the copying pods.
pub const ANNOTATION: &str = "stead.dev/move";

/// What a set is in a move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The old one: it runs while its data is copied.
    #[default]
    Copying,
    /// The old one: it has been stopped, and what changed last is copied.
    Stopped,
    /// The old one: the new one has been started, or is about to be.
    Moved,
    /// The new one: it has no pods until all data is there.
    Receiving,
    /// The new one: it has been started.
    Arrived,
    /// The old one: its replicas move one after the other, from the highest ordinal down.
    Leaving,
    /// The new one: it has the replicas that have moved, and gets the others.
    Joining,
}

/// What is written down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct State {
    /// How far it is.
    pub phase: Phase,
    /// The other set, for people: `namespace/name at https://server`.
    pub other: String,
    /// The other set, for programs: the uid of its cluster's namespace `kube-system`, and its namespace.
    pub other_id: String,
    /// The command that works on the move: another one that goes on with it takes its place.
    #[serde(rename = "run")]
    pub run_id: String,
    /// The number of replicas that the set is to have when it runs.
    pub replicas: i64,
    /// Its own rule for claims. While it has no pods, they are kept.
    #[serde(skip_serializing_if = "Value::is_null")]
    #[serde(rename = "claims")]
    pub pvc_retention_policy: Value,
    /// Whether its replicas have moved one after the other: so they would go back.
    #[serde(skip_serializing_if = "is_false")]
    pub one_by_one: bool,
    /// Whether a replica that runs nowhere was stopped at the new place, to go back: its newest data is there.
    #[serde(skip_serializing_if = "is_false")]
    #[serde(rename = "back")]
    pub moving_back: bool,
    /// What is being done, for people.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[serde(rename = "doing")]
    pub current_step: String,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde hands it over so")]
fn is_false(flag: &bool) -> bool {
    !flag
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).unwrap_or_default())
    }
}

impl State {
    /// What is written on a set; `None` when it is in no move.
    pub fn from_set(set: &Value) -> Option<Self> {
        serde_json::from_str(set.annotation(ANNOTATION)?).ok()
    }

    /// Whether it is the old set's, of which some or all replicas have gone one after the other.
    pub fn is_rolling_move_source(&self) -> bool {
        self.one_by_one && matches!(self.phase, Phase::Leaving | Phase::Moved)
    }
}

/// How many replicas a set is to have.
pub fn replicas(set: &Value) -> i64 {
    set["spec"]["replicas"].as_i64().unwrap_or(1)
}

/// A merge patch that stops a set, keeps its claims, and writes down how it was.
pub fn stop_patch(state: &State) -> Value {
    let mut patch = annotation_patch(Some(state));
    patch["spec"] =
        json!({"replicas": 0, "persistentVolumeClaimRetentionPolicy": crate::set::retain_pvcs_policy()});
    patch
}

/// A merge patch that lets a set run as `state` says, and writes `annotation` down.
pub fn start_patch(state: &State, annotation: Option<&State>) -> Value {
    let mut patch = self::annotation_patch(annotation);
    patch["spec"] = json!({"replicas": state.replicas, "persistentVolumeClaimRetentionPolicy": state.pvc_retention_policy});
    patch
}

/// A merge patch that only writes down how far a move is, or that there is none.
pub fn annotation_patch(state: Option<&State>) -> Value {
    json!({"metadata": {"annotations": {ANNOTATION: state.map(ToString::to_string)}}})
}
