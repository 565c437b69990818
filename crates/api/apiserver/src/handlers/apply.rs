//! Server-side apply: PATCH with `application/apply-patch+yaml`. Creates the object if it does not exist.

use std::sync::Arc;

use apimachinery::apply::{self, ApplyError};
use apimachinery::footprint;
use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use http::StatusCode;
use serde_json::{Value, json};

use super::update::check_name;
use crate::api::ApiServer;
use crate::endpoints::content;
use crate::endpoints::options::WriteOptions;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::Target;
use crate::objects::codec::Stored;
use crate::objects::ownership::{self, Author};
use crate::objects::rest::{self, UpdateScope};
use crate::writer::Update;

/// The maximum number of attempts when racing with a concurrent create or update.
const MAX_ATTEMPTS: usize = 3;

/// A parsed server-side apply request.
struct ApplyRequest<'a> {
    object: Value,
    manager: &'a str,
    force: bool,
    options: WriteOptions,
    author: Author,
}

pub(crate) async fn apply(
    api: &ApiServer,
    request: &Request,
    target: &Target,
    part: UpdateScope,
) -> Result<ApiResponse, Status> {
    let mut warnings = Vec::new();
    let served = request.version.map_or(target.kind, |version| &version.served);
    let mut config = ApplyRequest::read(request, &served.api_version(), served.kind, &mut warnings)?;
    if let Some(version) = request.version {
        // Check a copy, so that fields added for a complete object are not applied.
        let mut copy = config.object.clone();
        content::check_schema(&mut copy, config.options.field_validation, Vec::new(), &mut warnings)?;
        version.to_stored(&mut config.object);
    }
    rest::drop_reset_fields(target.kind, part, &mut config.object);
    let (code, stored) = config.write(api, target, part, &mut warnings).await?;
    super::object_response(api, request, target, code, &stored, &warnings).await
}

/// Applies a Scale to its parent object. The manager owns only the replicas field through this subresource.
pub(crate) async fn apply_scale(
    api: &ApiServer,
    request: &Request,
    target: &Target,
    warnings: &mut Vec<String>,
) -> Result<Stored, Status> {
    let mut config = ApplyRequest::read(request, "autoscaling/v1", "Scale", warnings)?;
    // Read this before normalization, which drops zero values as Go's types do.
    let replicas = config.object["spec"]["replicas"].as_i64();
    content::check_schema(&mut config.object, config.options.field_validation, Vec::new(), warnings)?;
    let mut scaled = json!({"apiVersion": target.kind.api_version(), "kind": target.kind.kind, "spec": {}});
    scaled["metadata"] = config.object["metadata"].take();
    if let Some(replicas) = replicas {
        target.kind.strategy.set_replicas(&mut scaled, replicas);
    }
    config.object = scaled;
    // A Scale is not a complete object, so a missing parent is not created.
    let update = config.update(target, UpdateScope::Main, warnings);
    Ok(api
        .writer()
        .update(update, |old, attempt_warnings| config.merge_into(api, target, Some(old), attempt_warnings))
        .await?
        .into_stored())
}

impl<'a> ApplyRequest<'a> {
    /// Parses an apply configuration of the given kind.
    fn read(
        request: &'a Request,
        api_version: &str,
        kind: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Self, Status> {
        let options = WriteOptions::from_request(request)?;
        let manager = ownership::apply_manager(request)?;
        let object = content::decode_applied(request, options.field_validation, warnings)?;
        let string_field = |field: &str| object[field].as_str().unwrap_or_default();
        if string_field("apiVersion") != api_version {
            return Err(Status::bad_request(format!(
                "Incorrect version specified in apply patch. Specified patch version: {}, expected: {api_version}",
                string_field("apiVersion")
            )));
        }
        if string_field("kind") != kind {
            return Err(Status::bad_request(format!(
                "the kind in the apply patch ({}) does not match the kind of the path ({kind})",
                string_field("kind")
            )));
        }
        if !object["metadata"]["managedFields"].is_null() {
            return Err(Status::bad_request("metadata.managedFields must be nil"));
        }
        let (force, author) =
            (request.query.flag("force"), Author::Applied { user: Arc::clone(&request.user) });
        Ok(Self { object, manager, force, options, author })
    }

    /// Updates the object, or creates it if it is missing.
    async fn write(
        &self,
        api: &ApiServer,
        target: &Target,
        part: UpdateScope,
        warnings: &mut Vec<String>,
    ) -> Result<(StatusCode, Stored), Status> {
        for attempt in 1.. {
            let update = self.update(target, part, warnings);
            match api
                .writer()
                .update(update, |old, attempt_warnings| {
                    self.merge_into(api, target, Some(old), attempt_warnings)
                })
                .await
            {
                Err(status) if status.reason == "NotFound" && part == UpdateScope::Main => {}
                result => return Ok((StatusCode::OK, result?.into_stored())),
            }
            if !self.object.uid().is_empty() {
                let reason = format!(
                    "uid mismatch: the provided object specified uid {}, and no existing object was found",
                    self.object.uid()
                );
                return Err(Status::conflict(&target.kind.resource(), &target.name, &reason));
            }
            api.authorizer().authorize_creation(&self.author, target).await?;
            let object = self.merge_into(api, target, None, warnings)?;
            match api
                .writer()
                .create_object(target, object, self.options.dry_run, &self.author, warnings)
                .await
            {
                // Another client created the object concurrently.
                Err(status) if status.reason == "AlreadyExists" && attempt < MAX_ATTEMPTS => {}
                created => return Ok((StatusCode::CREATED, created?)),
            }
        }
        unreachable!("the last attempt returns")
    }

    fn update<'u>(
        &'u self,
        target: &'u Target,
        scope: UpdateScope,
        warnings: &'u mut Vec<String>,
    ) -> Update<'u> {
        Update { target, scope, dry_run: self.options.dry_run, author: &self.author, warnings }
    }

    fn merge_into(
        &self,
        api: &ApiServer,
        target: &Target,
        live: Option<&Value>,
        warnings: &mut Vec<String>,
    ) -> Result<Value, Status> {
        let (api_version, custom) = (target.kind.api_version(), target.kind.strategy.custom());
        let now = api.clock().now();
        let writer = ownership::writer(target, custom.as_deref(), &api_version, self.manager, now);
        let writer = writer.ok_or_else(|| {
            Status::unsupported_media_type(format!(
                "{} cannot be applied: send it with PUT",
                target.kind.kind
            ))
        })?;
        let mut object = apply::apply(live, &self.object, self.force, &writer)
            .map_err(|error| error_status(target, error))?;
        live.map_or(Ok(()), |live| footprint::check_growth(live, &object)).map_err(content::too_large)?;
        check_name(target, &object)?;
        content::check_kind(target.kind, &mut object, self.options.field_validation, Vec::new(), warnings)?;
        if let Some(custom) = &custom {
            // Upstream drops nulls while decoding an object, a step that an applied configuration skips.
            rest::reject_invalid(target.kind, &object, &custom.schema.check_nulls(&object))?;
        }
        Ok(object)
    }
}

/// Converts an apply error to a status. Conflicts follow upstream's `managedfields.NewConflictError`, and malformed
/// input follows its typed conversion errors.
fn error_status(target: &Target, error: ApplyError) -> Status {
    match error {
        ApplyError::Conflicts(conflicts) => {
            let causes: Vec<Value> = conflicts
                .iter()
                .map(|c| json!({"reason": "FieldManagerConflict", "message": c.cause(), "field": c.path}))
                .collect();
            let mut status = Status::new(409, "Conflict", apply::message(&conflicts));
            status.details = json!({"causes": causes});
            status
        }
        ApplyError::Malformed(reason) => {
            let Target { kind, namespace, name, .. } = target;
            let object_ref =
                format!("{namespace}/{name}; {}/{}, Kind={}", kind.group, kind.version, kind.kind);
            Status::new(500, "", format!("failed to create typed patch object ({object_ref}): {reason}"))
        }
    }
}
