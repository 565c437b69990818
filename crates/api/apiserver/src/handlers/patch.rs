//! PATCH of an object: JSON patch, merge patch, strategic merge patch, apply.

use std::borrow::Cow;

use apimachinery::status::Status;
use http::StatusCode;
use registry::Version;
use serde_json::Value;

use super::update::check_name;
use crate::api::ApiServer;
use crate::endpoints::content;
use crate::endpoints::options::WriteOptions;
use crate::endpoints::patching::{self, Patch};
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::Target;
use crate::objects::ownership::Author;
use crate::objects::rest::UpdateScope;
use crate::writer::Update;

pub(crate) async fn patch(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    patch_part(api, request, target, UpdateScope::Main).await
}

/// Patches the part of the object that `scope` names.
pub(crate) async fn patch_part(
    api: &ApiServer,
    request: &Request,
    target: &Target,
    scope: UpdateScope,
) -> Result<ApiResponse, Status> {
    if patching::is_apply(request) {
        return super::apply::apply(api, request, target, scope).await;
    }
    let options = WriteOptions::from_request(request)?;
    let author = Author::from_request(request)?;
    let patch = Patch::from_request(request)?;
    let mut warnings = Vec::new();
    let update = Update { target, scope, dry_run: options.dry_run, author: &author, warnings: &mut warnings };
    let served_kind = request.version.map_or(target.kind, |version| &version.served);
    let change = |stored: &Value, warnings: &mut Vec<String>| {
        let old = in_version(request.version, stored);
        let mut new = patch.apply(&old)?;
        for field in ["apiVersion", "kind"] {
            if new[field] != old[field] {
                return Err(Status::bad_request(format!("{field} cannot be changed by a patch")));
            }
        }
        check_name(target, &new)?;
        content::check_kind(
            served_kind,
            &mut new,
            options.field_validation,
            patch.duplicates.clone(),
            warnings,
        )
        .map_err(|error| error.into_patch_status(&target.name))?;
        if let Some(version) = request.version {
            version.to_stored(&mut new);
        }
        Ok(new)
    };
    let stored = api.writer().update(update, change).await?.into_stored();
    super::object_response(api, request, target, StatusCode::OK, &stored, &warnings).await
}

/// Converts a stored object to the requested version.
fn in_version<'v>(version: Option<&Version>, stored: &'v Value) -> Cow<'v, Value> {
    match version {
        None => Cow::Borrowed(stored),
        Some(version) => {
            let mut object = stored.clone();
            version.from_stored(&mut object);
            Cow::Owned(object)
        }
    }
}
