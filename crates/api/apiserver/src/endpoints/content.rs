//! Decodes JSON, YAML and protobuf request bodies into objects of the requested kind, without unknown fields.

use std::fmt::Display;

use apimachinery::field::{FieldError, Path};
use apimachinery::footprint::TooLarge;
use apimachinery::protobuf;
use apimachinery::schema::check::{self, CheckResult};
use apimachinery::schema::{Schema, normalize, strict_json};
use apimachinery::status::Status;
use apimachinery::yaml;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use registry::Kind;
use serde_json::{Value, json};

use crate::audit;
use crate::endpoints::options::FieldValidation;
use crate::endpoints::request::Request;

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
/// The kind, its current version and a legacy version with the same fields that old clients still send (upstream:
/// `EvictionREST.AcceptsGroupVersion`).
const LEGACY_VERSIONS: [(&str, &str, &str); 1] = [("Eviction", "policy/v1", "policy/v1beta1")];
const UNSUPPORTED_MEDIA_TYPE_MESSAGE: &str = "the body of the request was in an unknown format - accepted media types include: \
     application/json, application/yaml, application/vnd.kubernetes.protobuf";

/// Returns the `Content-Type` without parameters.
pub(crate) fn media_type(headers: &HeaderMap) -> &str {
    let value = headers.get(CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or_default();
    value.split(';').next().unwrap_or_default().trim()
}

/// Decodes the body as `api_version` and `kind`, defaulting both fields and pruning unknown ones. Non-fatal problems
/// are added to `warnings`.
pub(crate) fn decode(
    request: &Request,
    api_version: &str,
    kind: &str,
    validation: FieldValidation,
    warnings: &mut Vec<String>,
) -> Result<Value, Status> {
    let (mut object, duplicates) = read(request, api_version, kind)?;
    check_schema(&mut object, validation, duplicates, warnings)?;
    Ok(object)
}

/// Parses the body as `api_version` and `kind`. Returns the object and its duplicate field messages.
fn read(request: &Request, api_version: &str, kind: &str) -> Result<(Value, Vec<String>), Status> {
    let (mut object, duplicates) = parse(request, api_version, kind)?;
    if !object.is_object() {
        return Err(Status::bad_request(format!(
            "the body of the request is not an object: send a {kind} in {api_version}"
        )));
    }
    expect_type(&mut object, api_version, kind)?;
    if let Some(record) = audit::current() {
        record.set_request_object(&object);
    }
    Ok((object, duplicates))
}

fn parse(request: &Request, api_version: &str, kind: &str) -> Result<(Value, Vec<String>), Status> {
    let body = &request.body[..];
    if body.is_empty() {
        return Err(Status::bad_request(format!(
            "the body of the request is empty: send a {kind} in {api_version}"
        )));
    }
    match media_type(&request.headers) {
        "" | "application/json" => {
            let parsed = strict_json::parse(body).map_err(|e| Status::bad_request(e.to_string()))?;
            let duplicates = parsed.messages().collect();
            Ok((parsed.value, duplicates))
        }
        "application/yaml" | "application/x-yaml" | "text/yaml" => parse_yaml(body),
        PROTOBUF => {
            let value = protobuf::decode(body, Some((api_version, kind)))
                .map_err(|e| Status::bad_request(e.to_string()))?;
            Ok((value, Vec::new()))
        }
        _ => Err(Status::unsupported_media_type(UNSUPPORTED_MEDIA_TYPE_MESSAGE)),
    }
}

fn parse_yaml(body: &[u8]) -> Result<(Value, Vec<String>), Status> {
    let fail =
        |reason: &dyn Display| Status::bad_request(format!("couldn't read the body as YAML: {reason}"));
    let text = std::str::from_utf8(body).map_err(|error| fail(&error))?;
    let parsed = yaml::parse_leniently(text).map_err(|error| fail(&error))?;
    let duplicates = parsed.duplicates.iter().map(ToString::to_string).collect();
    let mut documents = parsed.documents.into_iter().filter(|document| !document.is_null());
    match (documents.next(), documents.next()) {
        (object, None) => Ok((object.unwrap_or_default(), duplicates)),
        (_, Some(_)) => Err(fail(&"it contains several documents: send each in a separate request")),
    }
}

/// Decodes a server-side apply configuration from YAML or JSON.
pub(crate) fn decode_applied(
    request: &Request,
    validation: FieldValidation,
    warnings: &mut Vec<String>,
) -> Result<Value, Status> {
    let (object, duplicates) = parse_yaml(&request.body)?;
    if !object.is_object() {
        return Err(Status::bad_request(
            "the body of the request is not an object: send the fields to apply",
        ));
    }
    if let Some(record) = audit::current() {
        record.set_request_body(&object);
    }
    let field = |name: &str| object[name].as_str().unwrap_or_default();
    if let Some(type_id) = Schema::builtin().gvk(field("apiVersion"), field("kind")) {
        normalize::check_size(&object, type_id).map_err(|error| Status::bad_request(error.to_string()))?;
    }
    match validation {
        FieldValidation::Strict if !duplicates.is_empty() => {
            return Err(Status::bad_request(format!(
                "error strict decoding YAML: {}",
                duplicates.join(", ")
            )));
        }
        FieldValidation::Ignore => {}
        FieldValidation::Warn | FieldValidation::Strict => warnings.extend(duplicates),
    }
    Ok(object)
}

/// Decodes `DeleteOptions` of any API group from the body. Returns `null` if the body is empty.
pub(crate) fn decode_options(request: &Request) -> Result<Value, Status> {
    if request.body.is_empty() {
        return Ok(Value::Null);
    }
    let (options, _) = parse(request, "v1", "DeleteOptions")?;
    if !options.is_object() {
        return Err(Status::bad_request("the body of the request is not an object: send v1 DeleteOptions"));
    }
    if let Some(record) = audit::current() {
        record.set_request_body(&options);
    }
    match options.get("kind").and_then(Value::as_str) {
        None | Some("" | "DeleteOptions") => Ok(options),
        Some(other) => Err(Status::bad_request(format!(
            "{other} cannot be handled as DeleteOptions: send v1 DeleteOptions"
        ))),
    }
}

/// Fills in or compares `apiVersion` and `kind` (upstream: apiserver/pkg/endpoints/handlers/create.go).
fn expect_type(object: &mut Value, api_version: &str, kind: &str) -> Result<(), Status> {
    let string_field = |field: &str| object.get(field).and_then(Value::as_str).unwrap_or_default().to_owned();
    let (body_version, body_kind) = (string_field("apiVersion"), string_field("kind"));
    let is_known =
        body_version == api_version || LEGACY_VERSIONS.contains(&(kind, api_version, &body_version));
    if !body_version.is_empty() && !is_known {
        return Err(Status::bad_request(format!(
            "the API version in the data ({body_version}) does not match the expected API version ({api_version})"
        )));
    }
    if !body_kind.is_empty() && body_kind != kind {
        return Err(Status::bad_request(format!(
            "{body_kind} in version {api_version:?} cannot be handled as a {kind}: the path is for {kind} objects"
        )));
    }
    object["apiVersion"] = api_version.into();
    object["kind"] = kind.into();
    Ok(())
}

/// Like [`check_schema`], but also supports custom resources. For those, only metadata is type-checked here; CRD
/// validation checks the rest.
pub(crate) fn check_kind(
    kind: &Kind,
    object: &mut Value,
    validation: FieldValidation,
    duplicates: Vec<String>,
    warnings: &mut Vec<String>,
) -> Result<(), SchemaError> {
    let Some(custom) = kind.strategy.custom() else {
        return check_schema(object, validation, duplicates, warnings);
    };
    let schema_error =
        |cause| SchemaError { api_version: kind.api_version(), kind: kind.kind.to_owned(), cause };
    let mut strict_errors = Vec::new();
    if let Some(type_id) = Schema::builtin().type_named("meta.v1.PartialObjectMetadata") {
        let mut partial = json!({"metadata": object["metadata"].take()});
        let CheckResult { errors, unknown } = check::check(&partial, type_id);
        if !errors.is_empty() {
            return Err(schema_error(SchemaErrorCause::Types(errors)));
        }
        strict_errors.extend(unknown.iter().map(ToString::to_string));
        normalize::check_size(&partial, type_id)
            .map_err(|TooLarge| schema_error(SchemaErrorCause::TooLarge))?;
        check::prune_unknown(&mut partial, type_id);
        object["metadata"] = partial["metadata"].take();
    }
    strict_errors.extend(custom.schema.prune(object).iter().map(|path| format!("unknown field {path:?}")));
    strict_errors.extend(duplicates);
    match validation {
        FieldValidation::Strict if !strict_errors.is_empty() => {
            return Err(schema_error(SchemaErrorCause::Strict(strict_errors)));
        }
        FieldValidation::Strict | FieldValidation::Ignore => {}
        FieldValidation::Warn => warnings.extend(strict_errors),
    }
    Ok(())
}

/// Type-checks all fields, and rejects or prunes unknown ones.
pub(crate) fn check_schema(
    object: &mut Value,
    validation: FieldValidation,
    duplicates: Vec<String>,
    warnings: &mut Vec<String>,
) -> Result<(), SchemaError> {
    let string_field = |field: &str| object.get(field).and_then(Value::as_str).unwrap_or_default().to_owned();
    let (api_version, kind) = (string_field("apiVersion"), string_field("kind"));
    let Some(type_id) = Schema::builtin().gvk(&api_version, &kind) else { return Ok(()) };
    let CheckResult { errors, unknown } = check::check(object, type_id);
    if !errors.is_empty() {
        return Err(SchemaError { api_version, kind, cause: SchemaErrorCause::Types(errors) });
    }
    let mut strict_errors: Vec<String> = unknown.iter().map(ToString::to_string).collect();
    strict_errors.extend(duplicates);
    if !strict_errors.is_empty() {
        match validation {
            FieldValidation::Strict => {
                return Err(SchemaError {
                    api_version,
                    kind,
                    cause: SchemaErrorCause::Strict(strict_errors),
                });
            }
            FieldValidation::Warn => warnings.extend(strict_errors),
            FieldValidation::Ignore => {}
        }
    }
    normalize::check_size(object, type_id).map_err(|TooLarge| SchemaError {
        api_version,
        kind,
        cause: SchemaErrorCause::TooLarge,
    })?;
    // This also removes nulls, which mean that a field is absent.
    check::prune_unknown(object, type_id);
    Ok(())
}

/// An error for an object that does not match its kind's schema.
#[derive(Debug)]
pub(crate) struct SchemaError {
    api_version: String,
    kind: String,
    cause: SchemaErrorCause,
}

#[derive(Debug)]
enum SchemaErrorCause {
    /// Values of the wrong type.
    Types(Vec<FieldError>),
    /// Unknown and duplicate fields.
    Strict(Vec<String>),
    /// The normalized object would exceed the memory limit.
    TooLarge,
}

impl SchemaError {
    /// Returns the 422 for a patch that would make the object `name` invalid. Names the field, whereas upstream's
    /// `jsonPatcher.applyPatchToCurrentObject` prints the whole object.
    pub(crate) fn into_patch_status(self, name: &str) -> Status {
        let errors = match self.cause {
            SchemaErrorCause::TooLarge => return too_large(TooLarge),
            SchemaErrorCause::Types(errors) => errors,
            SchemaErrorCause::Strict(strict_errors) => {
                vec![FieldError::invalid(&Path::new("patch"), "object", strict_error(&strict_errors))]
            }
        };
        let kind = match self.api_version.split_once('/') {
            Some((group, _)) => format!("{}.{group}", self.kind),
            None => self.kind,
        };
        Status::invalid(&kind, name, &errors)
    }
}

/// Converts a schema error in a request body to a 400.
impl From<SchemaError> for Status {
    fn from(SchemaError { api_version, kind, cause }: SchemaError) -> Self {
        let version = api_version.rsplit('/').next().unwrap_or_default();
        let reason = match cause {
            SchemaErrorCause::Types(errors) => {
                errors.iter().map(ToString::to_string).collect::<Vec<String>>().join(", ")
            }
            SchemaErrorCause::Strict(strict_errors) => strict_error(&strict_errors),
            SchemaErrorCause::TooLarge => TooLarge.to_string(),
        };
        Self::bad_request(format!("{kind} in version {version:?} cannot be handled as a {kind}: {reason}"))
    }
}

/// 413 for a patch whose result exceeds the memory limit.
pub(crate) fn too_large(error: TooLarge) -> Status {
    Status::new(413, "RequestEntityTooLarge", error.to_string())
}

fn strict_error(strict_errors: &[String]) -> String {
    format!("strict decoding error: {}", strict_errors.join(", "))
}

/// Decodes the body in the requested version of `kind` and converts it to the storage version; see [`decode`].
pub(crate) fn decode_kind(
    request: &Request,
    kind: &Kind,
    validation: FieldValidation,
    warnings: &mut Vec<String>,
) -> Result<Value, Status> {
    let Some(version) = request.version else {
        let (mut object, duplicates) = read(request, &kind.api_version(), kind.kind)?;
        check_kind(kind, &mut object, validation, duplicates, warnings)?;
        return Ok(object);
    };
    let mut object = decode(request, &version.served.api_version(), kind.kind, validation, warnings)?;
    version.to_stored(&mut object);
    Ok(object)
}
