//! PUT to `/finalize`: removes finalizers from a terminating object.

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use http::StatusCode;
use registry::Scope;
use registry::admission::webhooks::is_namespace;
use serde_json::Value;

use super::delete;
use super::update::check_name;
use crate::api::ApiServer;
use crate::endpoints::content;
use crate::endpoints::options::{DeleteOptions, WriteOptions};
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::Target;
use crate::objects::codec;
use crate::objects::ownership::Author;
use crate::objects::rest::UpdateScope;
use crate::writer::Update;

pub(crate) async fn finalize(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    let options = WriteOptions::from_request(request)?;
    let mut warnings = Vec::new();
    let submitted = content::decode_kind(request, target.kind, options.field_validation, &mut warnings)?;
    check_name(target, &submitted)?;
    let author = &Author::from_request(request)?;
    let change = |old: &Value, _: &mut Vec<String>| {
        let mut new = old.clone();
        // A client that unblocks a stuck namespace removes its metadata finalizers in the same request.
        new["metadata"] = submitted["metadata"].clone();
        target.kind.strategy.finalize_strategy().finalize(&mut new, &submitted);
        Ok(new)
    };
    // Dry-run first, so that a rejected request deletes no content.
    let trial =
        Update { target, scope: UpdateScope::Unrestricted, dry_run: true, author, warnings: &mut Vec::new() };
    let mut stored = api.writer().update(trial, change).await?.into_stored();
    if !options.dry_run {
        delete_remaining_content(api, target, &codec::decode(&stored)?).await?;
        let update = Update {
            target,
            scope: UpdateScope::Unrestricted,
            dry_run: false,
            author,
            warnings: &mut warnings,
        };
        stored = api.writer().update(update, change).await?.into_stored();
    }
    super::object_response(api, request, target, StatusCode::OK, &stored, &warnings).await
}

/// Deletes the objects left in a finalized namespace: kinds that the finalizing client does not track, and objects
/// created at the last moment. No object may silently outlive its namespace.
async fn delete_remaining_content(api: &ApiServer, target: &Target, finalized: &Value) -> Result<(), Status> {
    if !finalized.is_terminating() || target.kind.strategy.finalize_strategy().has_spec_finalizers(finalized)
    {
        return Ok(());
    }
    let kinds = api.reader().catalogue().await?;
    for kind in kinds.stored().filter(|kind| kind.scope == Scope::Namespaced) {
        for object in api.reader().list_objects(&registry::namespace_prefix(kind, &target.name)).await? {
            let namespace = target.name.clone();
            let item_target = Target { kind, namespace, name: object.name().to_owned(), subresource: None };
            let options = DeleteOptions::default();
            match delete::delete_object(api, &item_target, &options, &mut Vec::new()).await {
                Err(status) if status.reason != "NotFound" => return Err(status),
                _ => {}
            }
        }
    }
    if is_namespace(target.kind) { api.aggregator().delete_namespace_content(target).await } else { Ok(()) }
}
