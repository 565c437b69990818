//! `stead.dev/v1` BackupMaintenance.

use apimachinery::field::{FieldError, Path};
use jiff::Timestamp;
use serde_json::Value;

use super::Rules;
use crate::check::{ErrorList, Errors};
use crate::kind::{Column, Kind};
use crate::print::{self, AGE, NAME, column};
use crate::value::text;

/// The registry entry for BackupMaintenance.
pub(crate) static KIND: Kind = super::kind(
    ["BackupMaintenance", "backupmaintenance", "backupmaintenances"],
    &Rules { validate, is_spec_immutable: true, columns: COLUMNS, cells },
);

const COLUMNS: &[Column] = &[
    NAME,
    column("Operation", "string", "list, verify, prune, copy, password or recover."),
    column("Repository", "string", "The name or URL of the BackupRepository."),
    column("Status", "string", "The phase of the operation."),
    AGE,
];

fn operations(spec: &Value) -> Vec<&'static str> {
    ["list", "verify", "prune", "copy", "password", "recover", "compare"]
        .into_iter()
        .filter(|operation| !spec[*operation].is_null())
        .collect()
}

fn validate(errors: &mut Errors, path: &Path, maintenance: &Value) {
    if operations(&maintenance["spec"]).len() != 1 {
        errors.add(FieldError::required(path, "exactly one of list, verify, prune and copy must be set"));
    }
    for operation in ["password", "recover", "compare"] {
        if !maintenance["spec"][operation].is_null() {
            super::require_system_namespace(errors, &path.child(operation), maintenance);
        }
    }
    let copy = &maintenance["spec"]["copy"];
    if !copy.is_null() && text(&copy["to"]).is_empty() {
        errors.add(FieldError::required(&path.child("copy").child("to"), "must name a BackupRepository"));
    }
    let (prune, path) = (&maintenance["spec"]["prune"], path.child("prune"));
    super::check_retention(errors, &path.child("retention"), &prune["retention"]);
    let (ceiling, ceiling_path) = (&prune["ceiling"], path.child("ceiling"));
    if !ceiling.is_null() {
        super::check_ceiling(errors, &ceiling_path.child("keepAtMost"), text(&ceiling["keepAtMost"]));
    }
    if ceiling["allNamespaces"] == true {
        super::require_system_namespace(errors, &ceiling_path.child("allNamespaces"), maintenance);
    }
    if !prune["cluster"].is_null() {
        super::require_system_namespace(errors, &path.child("cluster"), maintenance);
    }
}

fn cells(maintenance: &Value, _now: Timestamp) -> Vec<Value> {
    let spec = &maintenance["spec"];
    vec![
        operations(spec).concat().into(),
        print::or_none(text(&spec["repository"])),
        super::phase(maintenance),
    ]
}
