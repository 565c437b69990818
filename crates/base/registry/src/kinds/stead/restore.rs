//! `stead.dev/v1` Restore.

use apimachinery::field::{FieldError, Path};
use apimachinery::names::{self, parse_selection};
use jiff::Timestamp;
use serde_json::Value;

use super::{Requested, Rules};
use crate::check::{self, ErrorList, Errors};
use crate::kind::{Column, Kind};
use crate::print::{self, AGE, NAME, column};
use crate::value::{items, text};

/// The registry entry for Restore.
pub(crate) static KIND: Kind = super::kind(
    ["Restore", "restore", "restores"],
    &Requested { rules: RULES, validate_change: |_, _, _, _| {} },
);

const RULES: Rules = Rules { validate, is_spec_immutable: true, columns: COLUMNS, cells };

const COLUMNS: &[Column] = &[
    NAME,
    column("Status", "string", "The phase."),
    column("Contents", "string", "The restored objects."),
    column("Target", "string", "The destination."),
    column("Backup", "string", "The ID of the backup."),
    column("Duration", "string", "The time from the creation to the result."),
    AGE,
];

/// Each field of the spec, with those that it excludes.
const CONFLICTS: &[(&str, &[&str])] = &[
    ("undo", &["snapshots", "repository", "backup", "at", "only", "toNamespace", "rehearsal"]),
    ("snapshots", &["repository", "backup", "at", "only", "toNamespace", "rehearsal"]),
    ("groupSnapshot", &["undo", "snapshots", "copies", "at"]),
    ("copies", &["undo", "snapshots", "at", "rehearsal"]),
    ("newest", &["undo", "snapshots", "groupSnapshot", "copies", "repository", "backup", "rehearsal"]),
    ("include", &["backup", "rehearsal"]),
    ("branch", &["undo", "snapshots", "copies", "backup", "rehearsal", "noIsolation", "fromNamespace"]),
    ("rehearsal", &["toNamespace", "noIsolation"]),
    ("backup", &["at"]),
];

fn validate(errors: &mut Errors, path: &Path, restore: &Value) {
    let spec = &restore["spec"];
    for (field, excluded) in CONFLICTS.iter().filter(|(field, _)| !spec[field].is_null()) {
        for other in excluded.iter().filter(|other| !spec[other].is_null()) {
            errors.add(FieldError::forbidden(
                &path.child(other),
                format!("may not be set together with spec.{field}"),
            ));
        }
    }
    let only = items(&spec["only"]);
    for (index, entry) in only
        .iter()
        .map(text)
        .enumerate()
        .filter(|(_, entry)| parse_selection(entry).is_none() && !crate::names_custom_resource(entry))
    {
        errors.add(FieldError::invalid(
            &path.child("only").index(index),
            entry,
            "must be sts/NAME, deploy/NAME, pvc/NAME or KIND/NAME of a custom resource",
        ));
    }
    let first = only.first().and_then(|entry| parse_selection(text(entry)));
    if spec["rehearsal"].is_object() && first.is_none_or(|(kind, _)| kind == "PersistentVolumeClaim") {
        errors.add(FieldError::forbidden(
            &path.child("rehearsal"),
            "requires sts/NAME or deploy/NAME as the first entry of spec.only",
        ));
    }
    let is_for_branch = !spec["branch"].is_null();
    if !is_for_branch && !spec["include"].is_null() && !spec["toNamespace"].is_null() {
        errors.add(FieldError::forbidden(
            &path.child("toNamespace"),
            "may not be set together with spec.include",
        ));
    }
    if spec["toNamespace"].is_null() && (is_for_branch || !spec["copySecrets"].is_null()) {
        errors.add(FieldError::required(
            &path.child("toNamespace"),
            "spec.branch and spec.copySecrets describe a copy",
        ));
    }
    if only.is_empty() && !spec["groupSnapshot"].is_null() && !is_for_branch {
        errors.add(FieldError::required(&path.child("only"), "name the workload whose data is restored"));
    }
    if !items(&spec["include"]).is_empty() && spec["groupSnapshot"].is_null() {
        errors.add(FieldError::required(&path.child("groupSnapshot"), "spec.include adds to this snapshot"));
    }
    check_source_namespace(errors, &path.child("fromNamespace"), &spec["fromNamespace"], restore);
    if let Some(target) = spec["toNamespace"].as_str() {
        let source = spec["fromNamespace"].as_str().unwrap_or(text(&restore["metadata"]["namespace"]));
        check::required_name(errors, &path.child("toNamespace"), target, names::dns1123_label);
        if target == source {
            errors.add(FieldError::invalid(
                &path.child("toNamespace"),
                target,
                "is the original's namespace: omit it to restore in place",
            ));
        }
    }
}

fn check_source_namespace(errors: &mut Errors, path: &Path, namespace: &Value, object: &Value) {
    if let Some(namespace) = namespace.as_str() {
        check::required_name(errors, path, namespace, names::dns1123_label);
        super::require_system_namespace(errors, path, object);
    }
}

/// Validates `spec.rehearsal` of a BackupSchedule.
pub(super) fn check_rehearsal(errors: &mut Errors, path: &Path, schedule: &Value) {
    let rehearsal = &schedule["spec"]["rehearsal"];
    if rehearsal.is_object() {
        super::group_snapshot::check_workload(errors, path, rehearsal);
        check_source_namespace(errors, &path.child("namespace"), &rehearsal["namespace"], schedule);
    }
}

fn cells(restore: &Value, _now: Timestamp) -> Vec<Value> {
    let spec = &restore["spec"];
    let status = &restore["status"];
    let contents = match (spec["undo"].as_str(), items(&spec["only"])) {
        (Some(undone), _) => format!("undo of {undone}"),
        _ if spec["snapshots"].is_array() => "snapshots".to_owned(),
        (None, []) => "namespace".to_owned(),
        (None, only) => only.iter().map(text).collect::<Vec<_>>().join(","),
    };
    let target = match spec["toNamespace"].as_str() {
        _ if spec["dryRun"] == true => "<dry run>",
        _ if spec["rehearsal"].is_object() => "<rehearsal>",
        namespace => namespace.unwrap_or("<in place>"),
    };
    let duration =
        status["durationSeconds"].as_u64().map(|seconds| format!("{seconds}s")).unwrap_or_default();
    vec![
        super::phase(restore),
        contents.into(),
        target.into(),
        print::or_none(text(&status["backup"])),
        print::or_none(&duration),
    ]
}
