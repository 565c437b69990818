//! GET of one object.

use apimachinery::status::Status;
use http::StatusCode;

use crate::api::{ApiServer, Request};
use crate::exchange::respond::Answer;
use crate::exchange::route::Target;
use crate::exchange::{deletion_wait, list_options};
use crate::objects::storage;

pub(crate) async fn get(api: &ApiServer, request: &Request, target: &Target) -> Result<Answer, Status> {
    if let Some(text) = request.query.get("resourceVersion") {
        let asked = list_options::revision(text);
        let asked = asked.map_err(|e| Status::bad_request(format!("invalid resource version: {e}")))?;
        storage::check_happened(api, asked)?;
    }
    deletion_wait::note(api, request, target);
    let stored = api.read(target).await?;
    super::show(api, request, target, StatusCode::OK, &stored, &[]).await
}
