//! GET of one object.

use apimachinery::status::Status;
use http::StatusCode;

use crate::api::ApiServer;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::Target;
use crate::endpoints::{deletion_wait, list_options};

pub(crate) async fn get(api: &ApiServer, request: &Request, target: &Target) -> Result<ApiResponse, Status> {
    if let Some(text) = request.query.get("resourceVersion") {
        let requested = list_options::revision(text);
        let requested =
            requested.map_err(|e| Status::bad_request(format!("invalid resource version: {e}")))?;
        api.storage().check_revision_reached(requested)?;
    }
    deletion_wait::record_get(api.store(), request, target);
    let stored = api.storage().read(target).await?;
    super::object_response(api, request, target, StatusCode::OK, &stored, &[]).await
}
