//! `stead.dev/v1` VolumeMove.

use apimachinery::field::{FieldError, Path};
use apimachinery::names::dns1123_subdomain;
use jiff::Timestamp;
use serde_json::Value;

use super::Rules;
use crate::check::{self, ErrorList, Errors};
use crate::kind::{Column, Kind};
use crate::print::{self, AGE, NAME, column};
use crate::value::text;

/// The registry entry for VolumeMove.
pub(crate) static KIND: Kind = super::kind(
    ["VolumeMove", "volumemove", "volumemoves"],
    &Rules { validate, is_spec_immutable: true, columns: COLUMNS, cells },
);

const COLUMNS: &[Column] = &[
    NAME,
    column("PVC", "string", "The PVC whose data moves."),
    column("From", "string", "The node that had the data."),
    column("To", "string", "The node that receives the data."),
    column("Status", "string", "The phase of the move."),
    column("Progress", "string", "The progress of the copy."),
    AGE,
];

/// The fields that select the destination.
const DESTINATIONS: [&str; 3] = ["toNode", "fromNode", "storageClassName"];

/// Returns `old` with the otherwise immutable fields that a move changes in a PV or a PVC taken from `new`.
pub fn with_location_of(kind: &Kind, old: &Value, new: &Value) -> Value {
    let fields: &[&str] = match kind.kind {
        "PersistentVolume" => &["local", "nodeAffinity"],
        "PersistentVolumeClaim" => &["storageClassName"],
        _ => &[],
    };
    let mut moved = old.clone();
    for (field, value) in fields.iter().filter_map(|field| Some((field, new["spec"].get(field)?))) {
        moved["spec"][field] = value.clone();
    }
    moved
}

fn validate(errors: &mut Errors, path: &Path, object: &Value) {
    let spec = &object["spec"];
    check::required_name(errors, &path.child("claimName"), text(&spec["claimName"]), dns1123_subdomain);
    for field in DESTINATIONS {
        let Some(value) = spec[field].as_str() else { continue };
        check::required_name(errors, &path.child(field), value, dns1123_subdomain);
        if spec["promote"] == true && field != "toNode" {
            errors.add(FieldError::forbidden(&path.child(field), "may not be set together with promote"));
        }
    }
    if spec["toNode"].is_string() && spec["fromNode"].is_string() {
        errors.add(FieldError::forbidden(&path.child("fromNode"), "may not be set together with toNode"));
    }
    if spec["promote"] != true && DESTINATIONS.iter().all(|field| spec[field].is_null()) {
        errors.add(FieldError::required(path, "set toNode, fromNode, storageClassName or promote"));
    }
}

fn cells(object: &Value, _now: Timestamp) -> Vec<Value> {
    let status = &object["status"];
    let [done, total] =
        ["bytesDone", "bytesTotal"].map(|field| status["progress"][field].as_u64().unwrap_or(0));
    let percent = if status["copyMilliseconds"].is_u64() {
        Some(100)
    } else {
        done.saturating_mul(100).checked_div(total)
    };
    vec![
        object["spec"]["claimName"].clone(),
        print::or_none(text(&status["volumes"][0]["sourceNode"])),
        print::or_none(text(&status["targetNode"])),
        super::phase(object),
        print::or_none(&percent.map(|percent| format!("{percent}%")).unwrap_or_default()),
    ]
}
