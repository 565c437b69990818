//! PUT of an object.

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use http::StatusCode;
use serde_json::Value;

use crate::api::ApiServer;
use crate::endpoints::content;
use crate::endpoints::options::WriteOptions;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::Target;
use crate::objects::ownership::Author;
use crate::objects::rest::{self, UpdateScope};
use crate::writer::{self, Update};

pub(crate) async fn update(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    put(api, request, target, UpdateScope::Main).await
}

/// Replaces the part of the object that `scope` names.
pub(crate) async fn put(
    api: &ApiServer,
    request: &Request,
    target: &Target,
    scope: UpdateScope,
) -> Result<ApiResponse, Status> {
    let options = WriteOptions::from_request(request)?;
    let author = Author::from_request(request)?;
    let mut warnings = Vec::new();
    let submitted = content::decode_kind(request, target.kind, options.field_validation, &mut warnings)?;
    check_name(target, &submitted)?;
    let may_create = scope == UpdateScope::Main && target.kind.semantics.allows_create_on_update;
    let update = Update { target, scope, dry_run: options.dry_run, author: &author, warnings: &mut warnings };
    let change = |_: &Value, _: &mut Vec<String>| Ok(submitted.clone());
    match api.writer().update(update, change).await {
        Err(status) if may_create && status.reason == "NotFound" => {
            create_on_update(api, request, target, submitted, options, &author, warnings).await
        }
        updated => {
            super::object_response(api, request, target, StatusCode::OK, &updated?.into_stored(), &warnings)
                .await
        }
    }
}

/// Creates the object when a PUT finds it missing.
async fn create_on_update(
    api: &ApiServer,
    request: &Request,
    target: &Target,
    submitted: Value,
    options: WriteOptions,
    author: &Author,
    mut warnings: Vec<String>,
) -> Result<ApiResponse, Status> {
    rest::check_precondition("UID", submitted.uid(), "")
        .map_err(|reason| Status::conflict(&target.kind.resource(), &target.name, &reason))?;
    request.version.map_or(Ok(()), |version| version.check(&submitted))?;
    api.authorizer().authorize_creation(author, target).await?;
    let stored =
        api.writer().create_object(target, submitted, options.dry_run, author, &mut warnings).await?;
    super::object_response(api, request, target, StatusCode::CREATED, &stored, &warnings).await
}

/// The object's name and namespace must be those of the path.
pub(crate) fn check_name(target: &Target, object: &Value) -> Result<(), Status> {
    let name = object.name();
    if name.is_empty() {
        return Err(Status::bad_request("name must be provided"));
    }
    if name != target.name {
        return Err(Status::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({})",
            target.name
        )));
    }
    writer::check_namespace(target, object)
}
