//! Request handlers, one file per verb. Each parses the request, calls the storage layer and renders the response,
//! without kind-specific logic.

pub(crate) mod acme_challenge;
pub(crate) mod apply;
pub(crate) mod approval;
pub(crate) mod binding;
mod component_status;
pub(crate) mod create;
pub(crate) mod delete;
pub(crate) mod delete_collection;
pub(crate) mod eviction;
pub(crate) mod exec;
pub(crate) mod finalize;
pub(crate) mod get;
pub(crate) mod history;
pub(crate) mod images;
pub(crate) mod imported_images;
pub(crate) mod list;
pub(crate) mod log;
pub(crate) mod patch;
pub(crate) mod port_forward;
pub(crate) mod proxy;
pub(crate) mod resource_metrics;
pub(crate) mod review;
pub(crate) mod scale;
mod socket;
pub(crate) mod status;
pub(crate) mod token;
pub(crate) mod tunnel;
pub(crate) mod update;
pub(crate) mod volume_files;
pub(crate) mod watch;

use apimachinery::schema::Schema;
use apimachinery::status::Status;
use http::StatusCode;
use registry::Kind;

use crate::api::ApiServer;
use crate::endpoints::negotiate::{self, Representation, ResponseShape};
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::endpoints::table::Renderer;
use crate::objects::codec::Stored;

/// Returns a renderer for the representation and version that the client requested.
fn renderer(request: &Request, target: &Target, shape: ResponseShape) -> Result<Renderer, Status> {
    let negotiated = representation(request, target, shape)?;
    Ok(Renderer::new(target.kind, negotiated, request.clock.clone()).in_version(request.version))
}

/// Negotiates the response representation. Fails if the client accepts none.
pub(crate) fn representation(
    request: &Request,
    target: &Target,
    shape: ResponseShape,
) -> Result<Representation, Status> {
    let include = request.query.get("includeObject");
    negotiate::representation(&request.headers, include, shape, supports_protobuf(target.kind))
}

/// Whether objects of the kind can be written in protobuf.
fn supports_protobuf(kind: &Kind) -> bool {
    Schema::builtin().message_type(&kind.api_version(), kind.kind).is_some()
}

/// Builds the response for a single object.
async fn object_response(
    api: &ApiServer,
    request: &Request,
    target: &Target,
    code: StatusCode,
    stored: &Stored,
    warnings: &[String],
) -> Result<ApiResponse, Status> {
    // The storage version may differ from the version that the client requested.
    let stored = api.storage().as_served(target.kind, stored.clone()).await?;
    let response =
        respond::json_bytes(code, renderer(request, target, ResponseShape::Single)?.render_object(&stored)?);
    Ok(respond::with_warnings(response, warnings))
}
