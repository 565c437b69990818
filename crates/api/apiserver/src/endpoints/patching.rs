//! Parses and applies the patch in a request body.

use apimachinery::footprint;
use apimachinery::patch::{json, merge, strategic};
use apimachinery::schema::{Schema, strict_json};
use apimachinery::status::Status;
use registry::Kind;
use serde_json::Value;

use crate::endpoints::content;
use crate::endpoints::request::Request;
use crate::objects::ownership;

const JSON: &str = "application/json-patch+json";
const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const APPLY: &str = "application/apply-patch+yaml";

/// The supported patch media types.
const MEDIA_TYPES: &[&str] = &[JSON, MERGE, STRATEGIC, APPLY];
/// The patch media types for custom resources, which have no strategic merge metadata.
const CUSTOM_RESOURCE_MEDIA_TYPES: &[&str] = &[JSON, MERGE, APPLY];

/// Returns the patch media types of a kind. kubectl reads them from OpenAPI before applying.
pub(crate) fn media_types(kind: &Kind) -> &'static [&'static str] {
    if kind.strategy.custom().is_some() { CUSTOM_RESOURCE_MEDIA_TYPES } else { MEDIA_TYPES }
}

/// Returns whether the request is a server-side apply.
pub(crate) fn is_apply(request: &Request) -> bool {
    content::media_type(&request.headers) == APPLY
}

/// A parsed patch.
pub(crate) struct Patch {
    patch_type: PatchType,
    patch: Value,
    /// Messages about duplicate keys in the patch.
    pub(crate) duplicates: Vec<String>,
}

#[derive(Clone, Copy)]
enum PatchType {
    Json,
    Merge,
    Strategic,
}

impl Patch {
    /// Parses the body. Fails with 415 for an unsupported patch type, 400 for invalid JSON and 422 if `force` is set.
    pub(crate) fn from_request(request: &Request) -> Result<Self, Status> {
        ownership::reject_force(request)?;
        let patch_type = match content::media_type(&request.headers) {
            JSON => PatchType::Json,
            MERGE => PatchType::Merge,
            STRATEGIC => PatchType::Strategic,
            _ => return Err(unsupported(MEDIA_TYPES)),
        };
        let parsed = strict_json::parse(&request.body).map_err(|e| Status::bad_request(e.to_string()))?;
        let duplicates = parsed.messages().collect();
        if matches!(patch_type, PatchType::Merge | PatchType::Strategic) && !parsed.value.is_object() {
            return Err(Status::bad_request("the patch is not an object: send the fields to change"));
        }
        Ok(Self { patch_type, patch: parsed.value, duplicates })
    }

    /// Returns the patched object. Fails with 400 for a malformed patch and 422 for one that does not apply.
    pub(crate) fn apply(&self, object: &Value) -> Result<Value, Status> {
        let patched = self.patched(object)?;
        footprint::check_growth(object, &patched).map_err(content::too_large)?;
        Ok(patched)
    }

    fn patched(&self, object: &Value) -> Result<Value, Status> {
        match self.patch_type {
            PatchType::Json => json::apply(object, &self.patch).map_err(|error| match error {
                json::Error::Malformed { .. } | json::Error::NotAList => {
                    Status::bad_request(error.to_string())
                }
                json::Error::TooLarge { .. } => Status::new(413, "RequestEntityTooLarge", error.to_string()),
                json::Error::TestFailed { .. } | json::Error::NoSuchPath { .. } => {
                    unprocessable(&error.to_string())
                }
            }),
            PatchType::Merge => {
                let mut patched = object.clone();
                merge::apply(&mut patched, &self.patch);
                Ok(patched)
            }
            PatchType::Strategic => {
                let string_field = |field: &str| object[field].as_str().unwrap_or_default();
                let type_id = Schema::builtin().gvk(string_field("apiVersion"), string_field("kind"));
                let type_id = type_id.ok_or_else(|| unsupported(CUSTOM_RESOURCE_MEDIA_TYPES))?;
                let mut patched = object.clone();
                strategic::apply(&mut patched, &self.patch, type_id)
                    .map_err(|error| Status::bad_request(error.to_string()))?;
                // A patch that replaces the whole object (`$patch: replace`) may omit `apiVersion` and `kind`.
                for field in ["apiVersion", "kind"] {
                    if patched[field].is_null() {
                        patched[field] = object[field].clone();
                    }
                }
                Ok(patched)
            }
        }
    }
}

/// Returns a 415 that lists the accepted patch types.
fn unsupported(accepted: &[&str]) -> Status {
    let accepted = accepted.join(", ");
    Status::unsupported_media_type(format!(
        "the body of the request was in an unknown format - accepted media types include: {accepted}"
    ))
}

/// 422 with the reason that upstream gives to patches that cannot be applied.
fn unprocessable(reason: &str) -> Status {
    Status::new(
        422,
        "Invalid",
        format!("the server rejected our request due to an error in our request: {reason}"),
    )
}
