//! `admission.k8s.io` `AdmissionReview`: the question, and what an answer means
//! (upstream: `plugin/webhook/request/admissionreview.go`, `plugin/webhook/errors/statuserror.go`).

use apimachinery::patch::json;
use apimachinery::schema::strict_json;
use apimachinery::status::Status;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::{RequestAttributes, Webhook};
use crate::kind::Kind;
use crate::value::{boolean, items, text};

/// The reasons that there are (`meta/v1.StatusReason`).
const REASONS: [&str; 20] = [
    "Unauthorized",
    "Forbidden",
    "NotFound",
    "AlreadyExists",
    "Conflict",
    "Gone",
    "Invalid",
    "ServerTimeout",
    "StoreReadError",
    "Timeout",
    "TooManyRequests",
    "BadRequest",
    "MethodNotAllowed",
    "NotAcceptable",
    "RequestEntityTooLarge",
    "UnsupportedMediaType",
    "InternalError",
    "Expired",
    "ServiceUnavailable",
    "Unknown",
];

/// A request as a webhook is told of it.
#[derive(Clone, Copy)]
pub struct AdmissionRequest<'a> {
    /// The request; its objects in the form that the webhook wants.
    pub attributes: RequestAttributes<'a>,
    /// That form.
    pub kind: &'a Kind,
    /// The form that the request has.
    pub requested_kind: &'a Kind,
    /// `apiVersion` and `kind` of what is sent, where that is another kind than the resource's: `autoscaling/v1`,
    /// `Scale`.
    pub subresource_kind: Option<(&'a str, &'a str)>,
    /// The object's name; empty when the server is to choose one.
    pub name: &'a str,
    /// Who asks, as `authentication.k8s.io/v1.UserInfo`.
    pub user: &'a Value,
    /// Whether nothing is carried out.
    pub dry_run: bool,
    /// The request's options; null for who connects.
    pub options: &'a Value,
}

impl AdmissionRequest<'_> {
    /// The review to send.
    pub fn build_review(&self, webhook: &Webhook, uid: &str) -> Value {
        let attributes = &self.attributes;
        let kind = |versioned: &Kind| match self.subresource_kind {
            None => json!({"group": versioned.group, "version": versioned.version, "kind": versioned.kind}),
            Some((api_version, kind)) => {
                let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
                json!({"group": group, "version": version, "kind": kind})
            }
        };
        let resource = |versioned: &Kind| json!({"group": versioned.group, "version": versioned.version, "resource": versioned.plural});
        let mut request = json!({
            "uid": uid, "kind": kind(self.kind), "resource": resource(self.kind),
            "requestKind": kind(self.requested_kind), "requestResource": resource(self.requested_kind),
            "operation": attributes.operation.as_str(), "userInfo": self.user,
            "object": attributes.new, "oldObject": attributes.old, "dryRun": self.dry_run, "options": self.options,
        });
        let optional_fields = [
            ("subResource", attributes.subresource),
            ("requestSubResource", attributes.subresource),
            ("name", self.name),
            ("namespace", attributes.namespace),
        ];
        for (field, value) in optional_fields.into_iter().filter(|(_, value)| !value.is_empty()) {
            request[field] = value.into();
        }
        let api_version = format!("admission.k8s.io/{}", webhook.review_version);
        json!({"kind": "AdmissionReview", "apiVersion": api_version, "request": request})
    }
}

/// What a webhook says.
#[derive(Clone, Debug, PartialEq)]
pub struct AdmissionResponse {
    /// For whoever asked, as `Warning:` headers.
    pub warnings: Vec<String>,
    /// What to make of the object, as a JSON patch; or the refusal.
    pub verdict: Result<Option<Vec<u8>>, Status>,
}

impl AdmissionResponse {
    /// Reads the answer to the review of this uid.
    ///
    /// # Errors
    /// When it is none: that is a failure to call, not a refusal.
    pub fn parse(webhook: &Webhook, uid: &str, mutates: bool, review: &Value) -> Result<Self, String> {
        let response = &review["response"];
        if !response.is_object() {
            return Err("webhook response was absent".to_owned());
        }
        if webhook.review_version == "v1" {
            if response["uid"] != uid {
                return Err(format!("expected response.uid={uid:?}, got {:?}", text(&response["uid"])));
            }
            let (api_version, kind) = (text(&review["apiVersion"]), text(&review["kind"]));
            if (api_version, kind) != ("admission.k8s.io/v1", "AdmissionReview") {
                return Err(format!(
                    "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got {api_version}, Kind={kind}"
                ));
            }
        }
        let warnings = items(&response["warnings"]).iter().map(|warning| text(warning).to_owned()).collect();
        let patch = if mutates { decode_patch(response, webhook.review_version == "v1")? } else { None };
        let verdict =
            if boolean(&response["allowed"]) { Ok(patch) } else { Err(denied(webhook, &response["status"])) };
        Ok(Self { warnings, verdict })
    }
}

fn decode_patch(response: &Value, is_strict: bool) -> Result<Option<Vec<u8>>, String> {
    let patch = BASE64_STANDARD
        .decode(text(&response["patch"]))
        .map_err(|error| format!("response.patch is not base64: {error}"))?;
    let kind = &response["patchType"];
    if is_strict {
        match (patch.is_empty(), kind.is_null()) {
            (false, true) => {
                return Err("webhook returned response.patch but not response.patchType".to_owned());
            }
            (true, false) => {
                return Err("webhook returned response.patchType but not response.patch".to_owned());
            }
            _ => {}
        }
        if !kind.is_null() && kind != "JSONPatch" {
            return Err(format!("webhook returned invalid response.patchType of {:?}", text(kind)));
        }
    }
    Ok((!patch.is_empty()).then_some(patch))
}

/// Upstream: `ToStatusErr`.
fn denied(webhook: &Webhook, result: &Value) -> Status {
    let prefix = format!("admission webhook {:?} denied the request", webhook.name);
    let message = match (text(&result["message"]), text(&result["reason"])) {
        ("", "") => format!("{prefix} without explanation"),
        ("", detail) | (detail, _) => format!("{prefix}: {detail}"),
    };
    let code = result["code"].as_u64().and_then(|code| u16::try_from(code).ok());
    let code = code.filter(|code| (400..=599).contains(code)).unwrap_or(400);
    let reason = REASONS.iter().find(|reason| result["reason"] == **reason);
    let mut status = Status::new(code, reason.copied().unwrap_or_default(), message);
    status.details = result["details"].clone();
    status
}

/// The refusal of a request that only tries, where a webhook would do something all the same.
pub fn denied_dry_run(webhook: &Webhook) -> Status {
    Status::bad_request(format!("admission webhook {:?} does not support dry run", webhook.name))
}

/// The object with a webhook's patch applied.
///
/// # Errors
/// 500 for a patch that cannot be.
pub fn apply_patch(webhook: &Webhook, object: &Value, patch: &[u8]) -> Result<Value, Status> {
    let patch = strict_json::parse(patch).map_err(Status::internal)?.value;
    if items(&patch).is_empty() && patch.is_array() {
        return Ok(object.clone());
    }
    if object.is_null() {
        return Err(Status::internal(format!(
            "admission webhook {:?} attempted to modify the object, which is not supported for this operation",
            webhook.name
        )));
    }
    json::apply(object, &patch).map_err(|error| {
        Status::internal(format!(
            "admission webhook {:?} sent a patch that does not fit: {error}",
            webhook.name
        ))
    })
}
