//! `stead.dev/v1` GroupSnapshot.

use apimachinery::field::{FieldError, Path};
use jiff::Timestamp;
use serde_json::Value;

use super::Rules;
use crate::check::{self, ErrorList, Errors};
use crate::kind::{Column, Kind};
use crate::print::{AGE, NAME, column};
use crate::value::{items, text};

/// The registry entry for GroupSnapshot.
pub(crate) static KIND: Kind = super::kind(
    ["GroupSnapshot", "groupsnapshot", "groupsnapshots"],
    &Rules { validate, is_spec_immutable: true, columns: COLUMNS, cells },
);

/// The name is a label value on the VolumeSnapshots.
pub(super) const MAX_NAME_LEN: usize = 63;

const COLUMNS: &[Column] = &[
    NAME,
    column("StatefulSet", "string", "The StatefulSet whose consistency group is copied."),
    column("Status", "string", "The phase of the snapshot."),
    column("Volumes", "integer", "The number of VolumeSnapshots."),
    AGE,
];

fn validate(errors: &mut Errors, path: &Path, snapshot: &Value) {
    check_names(errors, path, snapshot, MAX_NAME_LEN);
}

/// Validates the length of the object's name, and the name of its StatefulSet.
pub(super) fn check_names(errors: &mut Errors, path: &Path, object: &Value, max_name_len: usize) {
    if text(&object["metadata"]["name"]).len() > max_name_len {
        errors.add(FieldError::too_long(&Path::new("metadata").child("name"), max_name_len));
    }
    let set = text(&object["spec"]["statefulSet"]);
    check::required_name(errors, &path.child("statefulSet"), set, apimachinery::names::dns1123_subdomain);
}

fn cells(snapshot: &Value, _now: Timestamp) -> Vec<Value> {
    let volumes = items(&snapshot["status"]["snapshots"]).len();
    vec![snapshot["spec"]["statefulSet"].clone(), super::phase(snapshot), volumes.into()]
}
