//! `POST /tunnel`: a node opens the connection that carries log, exec and metrics requests to it ([`tunnel`]).

use std::sync::Arc;

use apimachinery::status::Status;
use http::header::{CONNECTION, HeaderValue, UPGRADE};
use http::{Method, Response, StatusCode};
use plan_core::releases;
use registry::nodes;

use crate::api::ApiServer;
use crate::endpoints::body::Body;
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;

pub(crate) async fn tunnel(api: &ApiServer, mut request: Request) -> Result<ApiResponse, Status> {
    if request.method != Method::POST {
        return Err(Status::method_not_allowed());
    }
    let node =
        nodes::node_identity(request.user.subject()).filter(|node| !node.is_empty()).ok_or_else(|| {
            let message = format!(
                "user {:?} is not a node: opening a tunnel requires a node certificate",
                request.user.name
            );
            Status::new(403, "Forbidden", message)
        })?;
    let node = node.to_owned();
    check_release(api, &node).await?;
    // A newer node may offer additional protocols (RFC 9110 section 7.8).
    let offered = request.headers.get(UPGRADE).and_then(|offered| offered.to_str().ok()).unwrap_or_default();
    let is_supported = offered.split(',').any(|protocol| protocol.trim() == ::tunnel::PROTOCOL);
    let connection = request.upgrade.take().filter(|_| is_supported).ok_or_else(|| {
        Status::bad_request(format!(
            "unable to upgrade: a tunnel requires the {} protocol on a dedicated HTTP/1.1 connection",
            ::tunnel::PROTOCOL
        ))
    })?;
    let (tunnels, shutdown) = (Arc::clone(api.nodes().tunnels()), api.shutdown_token().clone());
    tokio::spawn(async move {
        let serving = async {
            let result = match connection.await {
                Ok(connection) => tunnels.run(&node, connection).await.map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            tracing::info!(
                node,
                "a node is no longer connected{}",
                result.map_or_else(|e| format!(": {e}"), |()| String::new())
            );
        };
        shutdown.run_until_cancelled(serving).await;
    });
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    response.headers_mut().insert(UPGRADE, HeaderValue::from_static(::tunnel::PROTOCOL));
    Ok(response)
}

/// Refuses an outdated node, which could misinterpret requests about its volumes. A node reports its status first.
async fn check_release(api: &ApiServer, node: &str) -> Result<(), Status> {
    let Some(found) = api.reader().find(&format!("/core/nodes/{node}")).await? else { return Ok(()) };
    let version = found["status"]["nodeInfo"]["kubeletVersion"].as_str().unwrap_or_default();
    let Some(release) = releases::outdated_version(version) else { return Ok(()) };
    let message =
        format!("node {node} runs stead {release}, which this server refuses: {}", releases::upgrade_step());
    Err(Status::new(403, "Forbidden", message))
}
