//! `GET /apis/stead.dev/v1/[namespaces/NAME/]RESOURCE?kind=&name=&since=&until=&limit=` for a [`HistoryResource`].

use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use apimachinery::time;
use http::StatusCode;
use jiff::Timestamp;
use registry::rbac::Attributes;

use crate::api::ApiServer;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::history::{HistoryQuery, HistoryResource, Permissions};

pub(crate) async fn read(
    api: &ApiServer,
    request: &Request,
    resource: HistoryResource,
    namespace: String,
) -> Result<ApiResponse, Status> {
    let source = api.history().get(resource).ok_or_else(Status::no_such_path)?;
    if request.query.flag("watch") {
        return Err(Status::method_not_allowed());
    }
    // A field selector narrows the authorization to one name, so it must not be ignored.
    if let Some(key) = ["fieldSelector", "labelSelector"].iter().find(|key| request.query.get(key).is_some())
    {
        return Err(Status::bad_request(format!("{key} is not supported here: use kind and name")));
    }
    let (policy, user) = (api.authorizer().policy().await?, Arc::clone(&request.user));
    let permissions: Permissions =
        Box::new(move |attributes| user.is_master() || policy.decide(user.subject(), attributes).allowed);
    let (group, plural) = (registry::STEAD_GROUP, resource.plural());
    let everywhere = Attributes { verb: "list", group, resource: plural, ..Attributes::default() };
    let namespace_uid = if permissions(&everywhere) {
        None
    } else {
        let found = api.reader().find(&format!("/core/namespaces/{namespace}")).await?;
        Some(found.ok_or_else(|| Status::not_found("namespaces", &namespace))?.uid().to_owned())
    };
    let now = api.clock().now();
    let [kind, name] = ["kind", "name"].map(|key| request.query.get(key).unwrap_or_default().to_owned());
    let (since, until) = (bound(request, "since", now)?, bound(request, "until", now)?);
    let limit = request.query.number::<usize>("limit")?;
    let options = resource
        .options()
        .iter()
        .filter_map(|key| Some((*key, request.query.get(key)?.to_owned())))
        .collect();
    let query =
        HistoryQuery { namespace, namespace_uid, kind, name, since, until, limit, options, now, permissions };
    let readers = match resource {
        HistoryResource::VolumeCopies | HistoryResource::BackupReports => &api.history().copy_readers,
        _ => &api.history().readers,
    };
    let permit = Arc::clone(readers).acquire_owned().await;
    let reading = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        source.read(&query)
    });
    let body = reading.await.map_err(|error| Status::internal(error.to_string()))??;
    Ok(respond::json_bytes(StatusCode::OK, body))
}

fn bound(request: &Request, key: &str, now: Timestamp) -> Result<Option<Timestamp>, Status> {
    let Some(text) = request.query.get(key) else { return Ok(None) };
    let invalid = |advice| Status::bad_request(format!("{key}: Invalid value: {text:?}: {advice}"));
    time::TimeParser::utc(now).bound(text).map(Some).map_err(invalid)
}
