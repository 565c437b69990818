//! The last labels and annotations of a deleted PVC. Operators recognize their PVCs by those, and initialize others.
//!
//! The binder records them on the PV before it lets the PVC go, and the node stores that record in the trash.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_api::restore::HOLD;

use crate::identity::object_ref;
use crate::objects::{annotation, controller_of, name, namespace};
use crate::plan::Action;

/// The annotation of a PV with a [`ClaimRecord`] as JSON.
pub const ANNOTATION: &str = "stead.dev/deleted-claim";
/// The size above which a record could exceed the limit of the PV's annotations.
const MAX_BYTES: usize = 64 << 10;

/// The metadata of a PVC that its users have set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClaimRecord {
    /// The namespace.
    pub namespace: String,
    /// The name.
    pub name: String,
    /// The labels.
    pub labels: BTreeMap<String, String>,
    /// The annotations.
    pub annotations: BTreeMap<String, String>,
    /// Whether it belonged to a pod, so that its data was meant to be temporary.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ephemeral: bool,
    /// Whether a restore had marked it, and had not finished.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub marked: bool,
}

impl ClaimRecord {
    /// Returns the record of a PVC.
    pub fn of(claim: &PersistentVolumeClaim) -> Self {
        let meta = &claim.metadata;
        let mut annotations = meta.annotations.clone().unwrap_or_default();
        // These describe the binding and the operations of the deleted object.
        annotations.retain(|key, _| {
            !key.contains("kubernetes.io/") && ![HOLD, "stead.dev/kept-copies"].contains(&key.as_str())
        });
        let labels = meta.labels.clone().unwrap_or_default();
        let ephemeral = controller_of(meta).is_some_and(|owner| owner.kind == "Pod");
        Self {
            namespace: namespace(meta).to_owned(),
            name: name(meta).to_owned(),
            labels,
            annotations,
            ephemeral,
            marked: annotation(meta, HOLD).is_some(),
        }
    }
}

/// Returns the record on a PV.
pub fn of_volume(volume: &PersistentVolume) -> Option<ClaimRecord> {
    serde_json::from_str(annotation(&volume.metadata, ANNOTATION)?).ok()
}

/// Returns the time at which a Released volume lost its PVC, after which no pod has written to it. Release 0.4 did not
/// record that.
pub fn released_at(volume: &PersistentVolume) -> Option<Timestamp> {
    let status = volume.status.as_ref().filter(|status| status.phase.as_deref() == Some("Released"))?;
    status.last_phase_transition_time.as_ref().map(|time| time.0)
}

/// Returns the write that makes the record on a PVC's volume current, unless it is.
pub fn update(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Option<Action> {
    let record = ClaimRecord::of(claim);
    let is_needed =
        record.ephemeral || record.marked || !record.labels.is_empty() || !record.annotations.is_empty();
    let text = Some(json!(record).to_string()).filter(|text| is_needed && text.len() <= MAX_BYTES);
    (annotation(&volume.metadata, ANNOTATION) != text.as_deref()).then(|| {
        let patch = json!({"metadata": {"uid": volume.metadata.uid, "annotations": {ANNOTATION: text}}});
        Action::Patch { target: object_ref(volume), patch }
    })
}
