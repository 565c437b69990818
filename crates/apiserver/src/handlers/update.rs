//! PUT of an object.

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use http::StatusCode;
use serde_json::Value;

use crate::api::{ApiServer, Request};
use crate::authz;
use crate::exchange::content;
use crate::exchange::options::WriteOptions;
use crate::exchange::respond::Answer;
use crate::exchange::route::Target;
use crate::objects::life::{self, Part};
use crate::objects::ownership::Author;
use crate::objects::storage::{self, Update};

pub(crate) async fn update(api: &ApiServer, request: &Request, target: &Target) -> Result<Answer, Status> {
    put(api, request, target, Part::Main).await
}

/// Replaces the part of the object that `part` names.
pub(crate) async fn put(
    api: &ApiServer,
    request: &Request,
    target: &Target,
    part: Part,
) -> Result<Answer, Status> {
    let options = WriteOptions::from_request(request)?;
    let author = Author::of(request)?;
    let mut warnings = Vec::new();
    let sent = content::decode_kind(request, target.kind, options.field_validation, &mut warnings)?;
    check_name(target, &sent)?;
    let may_make = part == Part::Main && target.kind.semantics.allows_create_on_update;
    let update = Update { target, part, dry_run: options.dry_run, author: &author, warnings: &mut warnings };
    let change = |_: &Value, _: &mut Vec<String>| Ok(sent.clone());
    match api.update(update, change).await {
        Err(status) if may_make && status.reason == "NotFound" => {
            make(api, request, target, sent, options, &author, warnings).await
        }
        updated => {
            super::show(api, request, target, StatusCode::OK, &updated?.into_stored(), &warnings).await
        }
    }
}

/// Makes what a put did not find.
async fn make(
    api: &ApiServer,
    request: &Request,
    target: &Target,
    sent: Value,
    options: WriteOptions,
    author: &Author,
    mut warnings: Vec<String>,
) -> Result<Answer, Status> {
    life::check_precondition("UID", sent.uid(), "")
        .map_err(|why| Status::conflict(&target.kind.resource(), &target.name, &why))?;
    request.version.map_or(Ok(()), |version| version.check(&sent))?;
    authz::authorize_creation(api, author, target).await?;
    let stored = api.make(target, sent, options.dry_run, author, &mut warnings).await?;
    super::show(api, request, target, StatusCode::CREATED, &stored, &warnings).await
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
    storage::check_namespace(target, object)
}
