//! The `/scale` subresource (`autoscaling/v1.Scale`).

use apimachinery::field::{FieldError, Path};
use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use http::{Method, StatusCode};
use registry::SCALE;
use serde_json::{Value, json};

use super::apply;
use super::update::check_name;
use crate::api::{ApiServer, Request};
use crate::endpoints::content;
use crate::endpoints::options::WriteOptions;
use crate::endpoints::patching::{self, Patch};
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::Target;
use crate::objects::codec::{self, Stored};
use crate::objects::ownership::Author;
use crate::objects::rest::UpdateScope;
use crate::objects::storage::Update;

const API_VERSION: &str = "autoscaling/v1";

pub(crate) async fn scale(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    let mut warnings = Vec::new();
    let stored = match request.method {
        Method::GET => api.read(target).await?,
        Method::PUT => put(api, request, target, &mut warnings).await?,
        Method::PATCH if patching::is_apply(request) => {
            apply::apply_scale(api, request, target, &mut warnings).await?
        }
        Method::PATCH => patch(api, request, target, &mut warnings).await?,
        _ => return Err(Status::method_not_allowed()),
    };
    let stored = api.as_served(target.kind, stored).await?;
    let scale = scale_from_object(target, &codec::decode(&stored)?)?;
    let stored = Stored { bytes: codec::encode(&SCALE, &scale), ..stored };
    super::object_response(
        api,
        request,
        &Target { kind: &SCALE, ..target.clone() },
        StatusCode::OK,
        &stored,
        &warnings,
    )
    .await
}

async fn put(
    api: &ApiServer,
    request: &Request,
    target: &Target,
    warnings: &mut Vec<String>,
) -> Result<Stored, Status> {
    let options = WriteOptions::from_request(request)?;
    let submitted = content::decode(request, API_VERSION, "Scale", options.field_validation, warnings)?;
    check_name(target, &submitted)?;
    let author = &Author::from_request(request)?;
    let update = Update { target, scope: UpdateScope::Main, dry_run: options.dry_run, author, warnings };
    Ok(api.update(update, |old, _| write_back(target, old, &submitted)).await?.into_stored())
}

async fn patch(
    api: &ApiServer,
    request: &Request,
    target: &Target,
    warnings: &mut Vec<String>,
) -> Result<Stored, Status> {
    let options = WriteOptions::from_request(request)?;
    let patch = Patch::from_request(request)?;
    let author = &Author::from_request(request)?;
    let update = Update { target, scope: UpdateScope::Main, dry_run: options.dry_run, author, warnings };
    let change = |old: &Value, warnings: &mut Vec<String>| {
        let mut submitted = patch.apply(&scale_from_object(target, old)?)?;
        content::check_schema(&mut submitted, options.field_validation, patch.duplicates.clone(), warnings)
            .map_err(|error| error.into_patch_status(&target.name))?;
        write_back(target, old, &submitted)
    };
    Ok(api.update(update, change).await?.into_stored())
}

/// Returns the Scale of an object.
pub(crate) fn scale_from_object(target: &Target, object: &Value) -> Result<Value, Status> {
    let scale = target.kind.strategy.scale(object).ok_or_else(Status::no_such_path)?;
    let mut status = json!({"replicas": scale.status_replicas});
    if !scale.selector.is_empty() {
        status["selector"] = scale.selector.into();
    }
    let mut metadata = json!({"name": object.name(), "namespace": object.namespace()});
    for field in ["uid", "resourceVersion", "creationTimestamp"] {
        metadata[field] = object["metadata"][field].clone();
    }
    Ok(json!({"kind": "Scale", "apiVersion": API_VERSION, "metadata": metadata,
        "spec": {"replicas": scale.spec_replicas}, "status": status}))
}

/// Returns the object with the replica count from `scale`.
pub(crate) fn write_back(target: &Target, old: &Value, scale: &Value) -> Result<Value, Status> {
    // An absent count means zero, as in Go.
    let replicas = scale["spec"]["replicas"].as_i64().unwrap_or_default();
    if replicas < 0 {
        let path = Path::new("spec").child("replicas");
        let error = FieldError::invalid(&path, replicas, "must be greater than or equal to 0");
        return Err(Status::invalid("Scale.autoscaling", &target.name, &[error]));
    }
    let mut new = old.clone();
    // The Scale's resourceVersion and UID, if set, act as preconditions on the object.
    for field in ["resourceVersion", "uid"] {
        new["metadata"][field] = scale["metadata"][field].clone();
    }
    target.kind.strategy.set_replicas(&mut new, replicas);
    Ok(new)
}
