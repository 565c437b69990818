//! `/status` and similar subresources, which read the whole object but write only part of it.

use apimachinery::status::Status;
use http::Method;
use registry::Subresource;

use super::{approval, get, patch, update};
use crate::api::ApiServer;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::Target;
use crate::objects::rest::UpdateScope;

pub(crate) async fn status(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    // Writing a CSR's status issues the certificate, so it requires the `sign` permission.
    if request.method != Method::GET && target.kind.has_subresource(Subresource::Approval) {
        approval::authorize(api, request, target, "sign").await?;
    }
    handle_part(api, request, target, UpdateScope::Status).await
}

/// Reads the object, or writes `part` of it.
pub(crate) async fn handle_part(
    api: &ApiServer,
    request: &Request,
    target: &Target,
    part: UpdateScope,
) -> Result<ApiResponse, Status> {
    match request.method {
        Method::GET => get::get(api, request, target).await,
        Method::PUT => update::put(api, request, target, part).await,
        Method::PATCH => patch::patch_part(api, request, target, part).await,
        _ => Err(Status::method_not_allowed()),
    }
}
