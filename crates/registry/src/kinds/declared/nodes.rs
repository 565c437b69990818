//! What pods and nodes refer to: RuntimeClass, CertificateSigningRequest.

use apimachinery::field::{FieldError, Path};
use apimachinery::names;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{Declared, kind};
use crate::check::{self, ErrorList, Errors};
use crate::kind::Scope::Cluster;
use crate::kind::{Kind, Subresource};
use crate::pod_spec::{canonical_quantities, validate_quantity, validate_tolerations};
use crate::print::{self, AGE, NAME, column};
use crate::semantics::Semantics;
use crate::value::{copy_to, entries, items, object, set, text};

pub(crate) static RUNTIME_CLASS: Kind = kind(
    "node.k8s.io",
    "v1",
    ["RuntimeClass", "runtimeclasses", "runtimeclass"],
    Cluster,
    &Declared {
        defaults: |class| {
            if let Some(overhead) = class.get_mut("overhead").and_then(Value::as_object_mut) {
                canonical_quantities(overhead, "podFixed");
            }
        },
        required: &["handler"],
        immutable: &["handler"],
        checks: check_runtime_class,
        columns: &[NAME, column("Handler", "string", "What the runtime calls it."), AGE],
        row: |class, now| vec![print::name(class), text(&class["handler"]).into(), print::age(class, now)],
        ..Declared::PLAIN
    },
);

/// Upstream: `ValidateRuntimeClass`.
fn check_runtime_class(errors: &mut Errors, class: &Value) {
    let handler = text(&class["handler"]);
    if !handler.is_empty() {
        check::name(errors, &Path::new("handler"), handler, names::dns1123_label);
    }
    for (resource, amount) in entries(&class["overhead"]["podFixed"]) {
        let at = Path::new("overhead").child("podFixed").key(resource);
        validate_quantity(errors, &at, amount);
    }
    let (path, scheduling) = (Path::new("scheduling"), &class["scheduling"]);
    check::labels(errors, &path.child("nodeSelector"), &scheduling["nodeSelector"]);
    validate_tolerations(errors, &path.child("tolerations"), &scheduling["tolerations"]);
}

/// Who asks for a certificate is who sends the request, whatever it says (upstream: `csrStrategy.PrepareForCreate`).
fn sign_request(request: &mut Value, user: &Value) {
    if let Some(spec) = object(request, "spec") {
        for field in ["username", "uid", "groups", "extra"] {
            copy_to(spec, field, &user[field]);
        }
    }
}

pub(crate) static CERTIFICATE_SIGNING_REQUEST: Kind = kind(
    "certificates.k8s.io",
    "v1",
    ["CertificateSigningRequest", "certificatesigningrequests", "certificatesigningrequest"],
    Cluster,
    &Declared {
        // Upstream asks nothing of the names.
        name: names::path_segment_name,
        prepare: |request| set(request, "status", json!({})),
        author: sign_request,
        selectable: |request| vec![("spec.signerName", text(&request["spec"]["signerName"]).to_owned())],
        required: &["spec.request", "spec.usages", "spec.signerName"],
        checks: |errors, request| check_conditions(errors, &request["status"]["conditions"]),
        status_checks: |errors, new, old| {
            keep_decisions(errors, &new["status"]["conditions"], &old["status"]["conditions"]);
        },
        columns: &[
            NAME,
            AGE,
            column("SignerName", "string", "Who is asked to sign."),
            column("Requestor", "string", "Who asks."),
            column("RequestedDuration", "string", "How long the certificate should be good for."),
            column("Condition", "string", "What became of it."),
        ],
        row: certificate_row,
        ..Declared::PLAIN
    },
)
.with_semantics(Semantics { kept_fields: &["spec"], ..Semantics::USUAL })
.short(&["csr"])
.with_parts(&[Subresource::Status, Subresource::Approval]);

/// Upstream: `validateConditions`.
fn check_conditions(errors: &mut Errors, conditions: &Value) {
    let path = Path::new("status").child("conditions");
    let conditions = items(conditions);
    for (index, condition) in conditions.iter().enumerate() {
        let path = path.index(index);
        let of_type = &path.child("type");
        check::required(errors, of_type, &condition["type"]);
        check::required(errors, &path.child("status"), &condition["status"]);
        let before = &conditions[..index];
        if before.iter().any(|other| other["type"] == condition["type"]) {
            errors.add(FieldError::duplicate(of_type, condition["type"].clone()));
        }
        let decides = |condition: &Value| matches!(text(&condition["type"]), "Approved" | "Denied");
        if decides(condition)
            && before.iter().any(|other| decides(other) && other["type"] != condition["type"])
        {
            let why = "Approved and Denied conditions are mutually exclusive";
            errors.add(FieldError::invalid(of_type, condition["type"].clone(), why));
        }
    }
}

/// Who may write the status alone decides nothing (upstream: `validateCertificateSigningRequestUpdate`).
fn keep_decisions(errors: &mut Errors, new: &Value, old: &Value) {
    let path = Path::new("status").child("conditions");
    let has = |conditions: &Value, kind: &str| items(conditions).iter().any(|c| c["type"] == kind);
    for kind in ["Approved", "Denied", "Failed"] {
        match (has(old, kind), has(new, kind)) {
            (true, false) => {
                let why = format!("updates may not remove a condition of type {kind:?}");
                errors.add(FieldError::forbidden(&path, why));
            }
            (false, true) if kind != "Failed" => {
                let why = format!("updates may not add a condition of type {kind:?}");
                errors.add(FieldError::forbidden(&path, why));
            }
            _ => {}
        }
    }
}

fn certificate_row(request: &Value, now: Timestamp) -> Vec<Value> {
    let (spec, status) = (&request["spec"], &request["status"]);
    let has = |condition: &str| items(&status["conditions"]).iter().any(|c| c["type"] == condition);
    let mut state = if has("Denied") {
        "Denied".to_owned()
    } else if has("Approved") {
        "Approved".to_owned()
    } else {
        "Pending".to_owned()
    };
    if has("Failed") {
        state.push_str(",Failed");
    }
    if !text(&status["certificate"]).is_empty() {
        state.push_str(",Issued");
    }
    let duration = spec["expirationSeconds"].as_i64().and_then(|seconds| {
        let start = Timestamp::UNIX_EPOCH;
        let end = Timestamp::from_second(seconds).ok()?;
        Some(apimachinery::time::human_age(start, end))
    });
    vec![
        print::name(request),
        print::age(request, now),
        text(&spec["signerName"]).into(),
        text(&spec["username"]).into(),
        duration.map_or_else(|| print::NONE.into(), Value::from),
        state.into(),
    ]
}
