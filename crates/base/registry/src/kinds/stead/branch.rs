//! `stead.dev/v1` Branch.

use apimachinery::field::{FieldError, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::names::{self, parse_selection};
use jiff::Timestamp;
use serde_json::Value;

use super::{Requested, Rules};
use crate::check::{self, ErrorList, Errors};
use crate::kind::{Column, Kind};
use crate::print::{self, AGE, NAME, column};
use crate::value::{entries, items, text};

/// The registry entry for Branch.
pub(crate) static KIND: Kind = super::kind(
    ["Branch", "branch", "branches"],
    &Requested {
        rules: Rules { validate, is_spec_immutable: false, columns: COLUMNS, cells },
        validate_change,
    },
);

const COLUMNS: &[Column] = &[
    NAME,
    column("Source", "string", "The copied workloads, or the namespace."),
    column("Status", "string", "The phase of the last refresh."),
    column("Refreshed", "string", "The time since the data was replaced."),
    column("Expires", "string", "The time of the removal."),
    AGE,
];

fn validate(errors: &mut Errors, path: &Path, branch: &Value) {
    let spec = &branch["spec"];
    // The API server may still have to generate the name.
    check::name(errors, &Path::new("metadata").child("name"), branch.name(), |name| match name {
        "" => Ok(()),
        _ if name.starts_with("kube-") => {
            Err("the prefix kube- is reserved for system namespaces".to_owned())
        }
        _ => names::dns1123_label(name),
    });
    for (index, entry) in items(&spec["only"]).iter().map(text).enumerate() {
        if parse_selection(entry).is_none_or(|(kind, _)| kind == "PersistentVolumeClaim") {
            errors.add(FieldError::invalid(
                &path.child("only").index(index),
                entry,
                "must be sts/NAME or deploy/NAME",
            ));
        }
    }
    for (database, _) in entries(&spec["scrub"]).filter(|(_, sql)| text(sql).trim().is_empty()) {
        errors.add(FieldError::required(
            &path.child("scrub").child(database),
            "without SQL, all data would be copied",
        ));
    }
    for volume in items(&spec["empty"]).iter().filter(|volume| items(&spec["copyVolumes"]).contains(volume)) {
        errors.add(FieldError::invalid(
            &path.child("empty"),
            volume.clone(),
            "is also in spec.copyVolumes: choose one",
        ));
    }
    if !spec["schedule"].is_null() {
        super::check_schedule(errors, path, spec);
    }
}

/// The users of a scrubbed branch must not get other data from a later refresh.
fn validate_change(errors: &mut Errors, path: &Path, new: &Value, old: &Value) {
    check::immutable(errors, &path.child("only"), &new["only"], &old["only"]);
    let databases = |spec: &Value| Value::from_iter(entries(&spec["scrub"]).map(|(name, _)| name.as_str()));
    check::immutable(errors, &path.child("scrub"), &databases(new), &databases(old));
    if new["dryRun"] == true && old["dryRun"] != true {
        errors.add(FieldError::forbidden(&path.child("dryRun"), "may be set only in a new Branch"));
    }
}

fn cells(branch: &Value, now: Timestamp) -> Vec<Value> {
    let spec = &branch["spec"];
    let source = match items(&spec["only"]) {
        [] => format!("ns/{}", branch.namespace()),
        only => Vec::from_iter(only.iter().map(text)).join(","),
    };
    vec![
        source.into(),
        super::phase(branch),
        super::since(&branch["status"]["lastRefreshTime"], now),
        print::or_none(text(&spec["expiresAt"])),
    ]
}
