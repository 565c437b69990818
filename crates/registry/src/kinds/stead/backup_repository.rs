//! `stead.dev/v1` BackupRepository.

use apimachinery::field::{FieldError, Path};
use apimachinery::names;
use jiff::Timestamp;
use serde_json::Value;

use super::Rules;
use crate::check::{self, ErrorList, Errors};
use crate::kind::{Column, Kind, Scope};
use crate::print::{self, AGE, NAME, column};
use crate::value::{boolean, items, text};

/// The registry entry for BackupRepository.
pub(crate) static KIND: Kind = Kind {
    scope: Scope::Cluster,
    ..super::kind(
        ["BackupRepository", "backuprepository", "backuprepositories"],
        &Rules { validate, is_spec_immutable: false, columns: COLUMNS, cells },
    )
};

const COLUMNS: &[Column] = &[
    NAME,
    column("URL", "string", "The location of the repository."),
    column("Node", "string", "The node that has the directory."),
    column("Status", "string", "The result of the last attempt to open the repository."),
    AGE,
];

fn validate(errors: &mut Errors, path: &Path, repository: &Value) {
    let spec = &repository["spec"];
    let url = text(&spec["url"]);
    if !url.starts_with('/') && !url.starts_with("s3:") {
        let message = "must be an absolute path, s3://BUCKET/PREFIX or s3:HOST/BUCKET/PREFIX";
        errors.add(FieldError::invalid(&path.child("url"), url, message));
    }
    if let Some(node) = spec["node"].as_str() {
        check::name(errors, &path.child("node"), node, names::dns1123_subdomain);
        if url.starts_with("s3:") {
            errors.add(FieldError::forbidden(&path.child("node"), "may be set only for a directory"));
        }
    }
    check::required_name(
        errors,
        &path.child("secretName"),
        text(&spec["secretName"]),
        names::dns1123_subdomain,
    );
    for (index, namespace) in items(&spec["namespaces"]).iter().enumerate() {
        check::name(errors, &path.child("namespaces").index(index), text(namespace), names::dns1123_label);
    }
}

fn cells(repository: &Value, _now: Timestamp) -> Vec<Value> {
    let (spec, status) = (&repository["spec"], &repository["status"]);
    let state = match text(&status["reason"]) {
        "" if boolean(&status["initialized"]) => "Ready",
        "" => "Pending",
        reason => reason,
    };
    vec![spec["url"].clone(), print::or_none(text(&spec["node"])), state.into()]
}
