//! Serves ComponentStatuses: the health of control plane components under their upstream names
//! (`pkg/registry/core/componentstatus`).

use apimachinery::status::Status;
use http::StatusCode;
use serde_json::{Value, json};

use crate::api::ApiServer;
use crate::endpoints::negotiate::ResponseShape;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::Target;
use crate::endpoints::table::ListMeta;
use crate::objects::codec::{self, Stored};
use crate::objects::selection::Selection;

/// An arbitrary key, read to check that the store responds.
const PROBE_KEY: &str = "/core/namespaces/default";

pub(super) async fn component_status(
    api: &ApiServer,
    request: &Request,
    target: &Target,
) -> Result<ApiResponse, Status> {
    let store = api.store().get(PROBE_KEY).await.map(drop).map_err(|error| error.to_string());
    // The controllers and the scheduler only ever run in this process.
    let controllers = api.metrics().source().map(drop).ok_or_else(|| "not running on this server".to_owned());
    let components =
        [("controller-manager", controllers.clone()), ("etcd-0", store), ("scheduler", controllers)];
    let components = components.map(|(name, health)| {
        let object = status_object(name, health);
        (name, Stored { bytes: codec::encode(target.kind, &object), revision: 0 })
    });
    if !target.name.is_empty() {
        let found = components.into_iter().find(|(name, _)| *name == target.name);
        let (_, found) = found.ok_or_else(|| Status::not_found(&target.kind.resource(), &target.name))?;
        return super::object_response(api, request, target, StatusCode::OK, &found, &[]).await;
    }
    let renderer = super::renderer(request, target, ResponseShape::List)?;
    let selection = Selection::from_request(request, target)?;
    let mut items = Vec::new();
    for (_, component) in components {
        items.extend(selection.matches(&component.bytes)?.then_some(component));
    }
    Ok(respond::json_bytes(StatusCode::OK, renderer.list(&items, &ListMeta::default())?))
}

fn status_object(name: &str, health: Result<(), String>) -> Value {
    let condition = match health {
        Ok(()) => json!({"type": "Healthy", "status": "True", "message": "ok"}),
        Err(error) => json!({"type": "Healthy", "status": "False", "error": error}),
    };
    json!({"metadata": {"name": name}, "conditions": [condition]})
}
