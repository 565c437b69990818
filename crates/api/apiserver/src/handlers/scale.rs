//! The `/scale` subresource (`autoscaling/v1.Scale`).

use apimachinery::status::Status;
use http::{Method, StatusCode};
use registry::SCALE;
use serde_json::Value;

use super::apply;
use super::update::check_name;
use crate::api::ApiServer;
use crate::endpoints::content;
use crate::endpoints::options::WriteOptions;
use crate::endpoints::patching::{self, Patch};
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::Target;
use crate::objects::codec::{self, Stored};
use crate::objects::ownership::Author;
use crate::objects::rest::UpdateScope;
use crate::objects::scale::{API_VERSION, scale_from_object, write_back};
use crate::writer::Update;

pub(crate) async fn scale(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    let mut warnings = Vec::new();
    let stored = match request.method {
        Method::GET => api.storage().read(target).await?,
        Method::PUT => put(api, request, target, &mut warnings).await?,
        Method::PATCH if patching::is_apply(request) => {
            apply::apply_scale(api, request, target, &mut warnings).await?
        }
        Method::PATCH => patch(api, request, target, &mut warnings).await?,
        _ => return Err(Status::method_not_allowed()),
    };
    let stored = api.storage().as_served(target.kind, stored).await?;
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
    Ok(api.writer().update(update, |old, _| write_back(target, old, &submitted)).await?.into_stored())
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
    Ok(api.writer().update(update, change).await?.into_stored())
}
