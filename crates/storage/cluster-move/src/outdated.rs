//! The mark of a PVC that a move may overwrite.
//!
//! **Invariant: a move writes only to a marked PVC, and removes the mark before the StatefulSet starts on it.** The
//! data of a PVC without the mark may be in no other place, so it is saved before the PVC is marked.

use std::fmt;

use apimachinery::meta::ObjectExt;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::state::ANNOTATION;

/// The value of [`ANNOTATION`] on a PVC whose counterpart has the valid data. Once a PVC has received that data, the
/// value is only the ID of the counterpart's site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Outdated {
    /// The ID of the counterpart's site.
    pub outdated_copy_of: String,
    /// The data that the PVC had before it was marked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved: Option<Saved>,
}

/// An object in the same namespace with the earlier data of a PVC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Saved {
    /// The name of a VolumeSnapshot.
    Snapshot(String),
    /// The name of a PVC, where snapshots are not supported.
    Claim(String),
}

impl Outdated {
    /// Returns the PVC's mark, if it refers to the site `other_id`.
    pub fn of(claim: &Value, other_id: &str) -> Option<Self> {
        let mark: Self = serde_json::from_str(claim.annotation(ANNOTATION)?).ok()?;
        (mark.outdated_copy_of == other_id).then_some(mark)
    }
}

/// Returns whether a move from the site `other_id` has written to the PVC.
pub fn is_copy_from(claim: &Value, other_id: &str) -> bool {
    claim.annotation(ANNOTATION) == Some(other_id) || Outdated::of(claim, other_id).is_some()
}

impl fmt::Display for Outdated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).unwrap_or_default())
    }
}

impl fmt::Display for Saved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Snapshot(name) => write!(f, "volumesnapshot/{name}"),
            Self::Claim(name) => write!(f, "pvc/{name}"),
        }
    }
}
