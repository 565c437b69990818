//! Deletes a collection by deleting each selected object individually.

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use http::StatusCode;
use registry::nodes::Operation;
use serde_json::Value;

use super::{delete, list};
use crate::api::ApiServer;
use crate::endpoints::list_options::ListOptions;
use crate::endpoints::negotiate::ResponseShape;
use crate::endpoints::options::DeleteOptions;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::objects::codec;
use crate::objects::selection::Selection;

pub(crate) async fn delete_collection(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    let renderer = super::renderer(request, target, ResponseShape::List)?;
    let options = DeleteOptions::from_request(request)?;
    let list_options = ListOptions::from_query(&request.query)?;
    let selection = Selection::from_request(request, target)?;
    let (items, meta) = list::select(api, &list_options, target, &selection).await?;
    // Pin each UID so that a replacement with the same name is not deleted, unless the client set its own
    // preconditions.
    let has_no_preconditions = options.uid.is_none() && options.resource_version.is_none();
    let mut warnings = Vec::new();
    for item in &items {
        let object = codec::decode(item)?;
        if target.kind.strategy.forbids_delete(object.name()).is_some() {
            continue;
        }
        let item_target = Target {
            namespace: object.namespace().to_owned(),
            name: object.name().to_owned(),
            ..target.clone()
        };
        api.admission()
            .restrict_node_write(&request.user, &item_target, Operation::Delete, &Value::Null, &object)
            .await?;
        api.admission().check_deletion_policies(&item_target, &request.user, &options).await?;
        let mut options = options.clone();
        if has_no_preconditions {
            options.uid = Some(object.uid().to_owned());
        }
        match delete::delete_object(api, &item_target, &options, &mut warnings).await {
            Ok(_) => {}
            Err(status)
                if status.reason == "NotFound" || (has_no_preconditions && status.reason == "Conflict") => {}
            Err(status) => return Err(status),
        }
    }
    Ok(respond::with_warnings(respond::json_bytes(StatusCode::OK, renderer.list(&items, &meta)?), &warnings))
}
