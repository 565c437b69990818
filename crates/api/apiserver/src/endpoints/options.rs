//! Parses the meta/v1 `CreateOptions`, `UpdateOptions`, `PatchOptions` and `DeleteOptions`.

use std::sync::Arc;

use apimachinery::field::{FieldError, Path};
use apimachinery::status::Status;
use http::Method;
use serde_json::Value;

use crate::endpoints::content;
use crate::endpoints::origin::Origin;
use crate::endpoints::request::Request;
use crate::user::UserInfo;

/// The handling of unknown and duplicate fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldValidation {
    /// Drop the fields silently.
    Ignore,
    /// Drop the fields and add a `Warning` header.
    Warn,
    /// Reject the request.
    Strict,
}

/// The parameters of create, update and patch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteOptions {
    /// Process the request without persisting the result.
    pub(crate) dry_run: bool,
    pub(crate) field_validation: FieldValidation,
}

impl WriteOptions {
    pub(crate) fn from_request(request: &Request) -> Result<Self, Status> {
        let reject = |error| invalid_options(&request.method, error);
        let dry_run = dry_run(request.query.all("dryRun")).map_err(reject)?;
        let field_validation = match request.query.get("fieldValidation") {
            None | Some("Warn") => FieldValidation::Warn,
            Some("Ignore") => FieldValidation::Ignore,
            Some("Strict") => FieldValidation::Strict,
            Some(other) => {
                let (path, supported) = (Path::new("fieldValidation"), &["", "Ignore", "Strict", "Warn"]);
                return Err(reject(FieldError::not_supported(&path, other, supported)));
            }
        };
        Ok(Self { dry_run, field_validation })
    }
}

/// Returns a 422 for the options kind that corresponds to `method`.
pub(crate) fn invalid_options(method: &Method, error: FieldError) -> Status {
    let kind = match *method {
        Method::PUT => "UpdateOptions",
        Method::PATCH => "PatchOptions",
        Method::DELETE => "DeleteOptions",
        _ => "CreateOptions",
    };
    Status::invalid(&format!("{kind}.meta.k8s.io"), "", &[error])
}

/// Upstream: `ValidateDryRun`.
fn dry_run<'a>(values: impl Iterator<Item = &'a str>) -> Result<bool, FieldError> {
    let values: Vec<&str> = values.collect();
    if values.iter().any(|value| *value != "All") {
        return Err(FieldError::not_supported(&Path::new("dryRun"), values, &["All"]));
    }
    Ok(!values.is_empty())
}

/// The deletion propagation policy for an object's dependents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Propagation {
    /// Dependents are kept.
    Orphan,
    /// Dependents are deleted after the owner.
    Background,
    /// Dependents are deleted before the owner.
    Foreground,
}

/// `meta/v1.DeleteOptions`, from the body or the query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeleteOptions {
    pub(crate) grace_period_seconds: Option<i64>,
    /// Delete only the object with this uid.
    pub(crate) uid: Option<String>,
    /// Delete only this version of the object.
    pub(crate) resource_version: Option<String>,
    pub(crate) propagation: Option<Propagation>,
    pub(crate) dry_run: bool,
    /// The requesting user, if admission webhooks should be called. `None` if the deletion follows from a request that
    /// they already admitted.
    pub(crate) user: Option<Arc<UserInfo>>,
    /// The user who requested the eviction, if this deletion is one.
    pub(crate) evicted_by: Option<Arc<UserInfo>>,
    /// Whether the caller is an in-process component that would repeat the deletion after a crash.
    pub(crate) allow_deferred_sync: bool,
}

impl DeleteOptions {
    pub(crate) fn from_request(request: &Request) -> Result<Self, Status> {
        let mut body = content::decode_options(request)?;
        let query = &request.query;
        // Query parameters fill in fields that the body omits.
        for (field, value) in [
            ("propagationPolicy", query.get("propagationPolicy").map(Value::from)),
            (
                "orphanDependents",
                query.get("orphanDependents").map(|_| query.flag("orphanDependents").into()),
            ),
            ("gracePeriodSeconds", query.number::<i64>("gracePeriodSeconds")?.map(Value::from)),
        ] {
            if let Some(value) = value.filter(|_| body[field].is_null()) {
                body[field] = value;
            }
        }
        let mut options = Self::from_json(&body)?;
        options.dry_run |= dry_run(query.all("dryRun")).map_err(invalid_delete_options)?;
        options.allow_deferred_sync = matches!(request.origin, Origin::Process);
        options.user = Some(Arc::clone(&request.user));
        Ok(options)
    }

    /// Parses the JSON form used in request bodies and evictions. `null` yields the defaults.
    pub(crate) fn from_json(options: &Value) -> Result<Self, Status> {
        let text = |value: &Value| value.as_str().filter(|s| !s.is_empty()).map(str::to_owned);
        let preconditions = &options["preconditions"];
        let dry_run_values = options["dryRun"].as_array().map(Vec::as_slice).unwrap_or_default();
        let propagation = propagation(&options["propagationPolicy"], &options["orphanDependents"])?;
        Ok(Self {
            grace_period_seconds: options["gracePeriodSeconds"].as_i64(),
            uid: text(&preconditions["uid"]),
            resource_version: text(&preconditions["resourceVersion"]),
            propagation,
            dry_run: dry_run(dry_run_values.iter().filter_map(Value::as_str))
                .map_err(invalid_delete_options)?,
            user: None,
            evicted_by: None,
            allow_deferred_sync: false,
        })
    }
}

fn invalid_delete_options(error: FieldError) -> Status {
    invalid_options(&Method::DELETE, error)
}

/// Parses the propagation policy (upstream: `ValidateDeleteOptions`). `None` selects the kind's default.
fn propagation(policy: &Value, orphan: &Value) -> Result<Option<Propagation>, Status> {
    let path = Path::new("propagationPolicy");
    let reject = |error| Err(invalid_delete_options(error));
    match (policy.as_str(), orphan.as_bool()) {
        (Some(value), Some(_)) => {
            let detail = "orphanDependents and deletionPropagation cannot be both set";
            reject(FieldError::invalid(&path, value, detail))
        }
        (None, Some(true)) | (Some("Orphan"), None) => Ok(Some(Propagation::Orphan)),
        (None, Some(false)) | (Some("Background"), None) => Ok(Some(Propagation::Background)),
        (Some("Foreground"), None) => Ok(Some(Propagation::Foreground)),
        (Some(value), None) => {
            let supported = &["Foreground", "Background", "Orphan", "nil"];
            reject(FieldError::not_supported(&path, value, supported))
        }
        (None, None) => Ok(None),
    }
}
