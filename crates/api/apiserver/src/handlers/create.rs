//! POST of a new object.

use apimachinery::status::Status;
use http::StatusCode;

use crate::api::ApiServer;
use crate::endpoints::content;
use crate::endpoints::options::WriteOptions;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::endpoints::route::Target;
use crate::objects::ownership::Author;

pub(crate) async fn create(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    let options = WriteOptions::from_request(request)?;
    let author = Author::from_request(request)?;
    let mut warnings = Vec::new();
    let object = content::decode_kind(request, target.kind, options.field_validation, &mut warnings)?;
    if let Some(version) = request.version {
        version.check(&object)?;
    }
    let stored = api.writer().create_object(target, object, options.dry_run, &author, &mut warnings).await?;
    super::object_response(api, request, target, StatusCode::CREATED, &stored, &warnings).await
}
