//! `stead.dev/v1` GroupSnapshot.

use apimachinery::field::{FieldError, Path};
use jiff::Timestamp;
use serde_json::Value;

use super::Rules;
use crate::check::{self, ErrorList, Errors};
use crate::kind::{Column, Kind};
use crate::print::{AGE, NAME, column};
use crate::value::{entries, items, text};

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
    if snapshot["spec"]["beforeUpdate"] == true && !snapshot["spec"]["resource"].is_null() {
        let reason = "may not be set together with resource, because only the operator can undo an update";
        errors.add(FieldError::forbidden(&path.child("beforeUpdate"), reason));
    }
}

/// Validates the length of the object's name, and the name of its workload.
pub(super) fn check_names(errors: &mut Errors, path: &Path, object: &Value, max_name_len: usize) {
    if text(&object["metadata"]["name"]).len() > max_name_len {
        errors.add(FieldError::too_long(&Path::new("metadata").child("name"), max_name_len));
    }
    let spec = &object["spec"];
    let Some(resource) = spec["resource"].as_str() else { return check_workload(errors, path, spec) };
    let path = path.child("resource");
    if !is_qualified_resource(resource) {
        let format = "must be KIND.GROUP/NAME, such as cluster.postgresql.cnpg.io/pg";
        errors.add(FieldError::invalid(&path, resource, format));
    }
    if !spec["deployment"].is_null() || !spec["statefulSet"].is_null() {
        errors.add(FieldError::forbidden(&path, "may not be set together with statefulSet or deployment"));
    }
}

/// Returns whether `entry` has the form `KIND.GROUP/NAME`. The group of a CRD contains a dot.
pub(super) fn is_qualified_resource(entry: &str) -> bool {
    let has_group = entry.split_once('/').is_some_and(|(kind, _)| kind.matches('.').count() >= 2);
    has_group && crate::names_custom_resource(entry)
}

/// Checks that exactly one of the fields `statefulSet` and `deployment` names a workload.
pub(super) fn check_workload(errors: &mut Errors, path: &Path, spec: &Value) {
    let field = if spec["deployment"].is_null() { "statefulSet" } else { "deployment" };
    check::required_name(
        errors,
        &path.child(field),
        text(&spec[field]),
        apimachinery::names::dns1123_subdomain,
    );
    if !spec["deployment"].is_null() && !spec["statefulSet"].is_null() {
        errors.add(FieldError::forbidden(&path.child(field), "may not be set together with statefulSet"));
    }
}

/// Returns whether an update only advances the time of a complete snapshot. Without it, the snapshot appears older.
pub(super) fn is_only_advanced(new: &Value, old: &Value) -> bool {
    let is_other =
        |(field, _): &(&String, &Value)| !matches!(field.as_str(), "snapshotTime" | "unchangedSince");
    new["status"]["unchangedSince"].is_string()
        && entries(&new["status"]).filter(is_other).eq(entries(&old["status"]).filter(is_other))
}

/// Returns the name of a StatefulSet, `deploy/NAME`, or a custom resource.
pub(super) fn workload_cell(spec: &Value) -> Value {
    match spec["deployment"].as_str() {
        Some(name) => format!("deploy/{name}").into(),
        None => spec.get("resource").unwrap_or(&spec["statefulSet"]).clone(),
    }
}

fn cells(snapshot: &Value, _now: Timestamp) -> Vec<Value> {
    let volumes = items(&snapshot["status"]["snapshots"]).len();
    vec![workload_cell(&snapshot["spec"]), super::phase(snapshot), volumes.into()]
}
