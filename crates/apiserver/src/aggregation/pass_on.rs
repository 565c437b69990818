//! A request for a group that another server has (upstream: `kube-aggregator/pkg/apiserver/handler_proxy.go`).

use apimachinery::status::Status;
use registry::aggregation::Server;

use super::headers_for;
use crate::api::{ApiServer, Request};
use crate::exchange::respond::Answer;
use crate::handlers::proxy::onward;
use crate::outbound::{Trust, client};
use crate::proxy::{self, Place};

/// Passes the request on, and the answer back. 503 when the server does not answer.
pub(crate) async fn pass_on(
    api: &ApiServer,
    mut request: Request,
    server: &Server,
) -> Result<Answer, Status> {
    let refuse = |why: &str| {
        let Server { group, version, name, .. } = server;
        let message =
            format!("service unavailable: the server of {group}/{version} (apiservice/{name}): {why}");
        Status::new(503, "ServiceUnavailable", message)
    };
    if let Some(why) = &server.trouble {
        return Err(refuse(why));
    }
    headers_for(&mut request.headers, &request.user);
    let url: http::Uri = server.client.url().parse().map_err(Status::internal)?;
    let host = url.authority().map(ToString::to_string).unwrap_or_default();
    let place = Place { host, prefix: String::new(), path: request.path.clone() };
    let trust = if server.is_open { Trust::Anybody } else { Trust::Bundle(&server.client.ca_bundle) };
    let tls = client(trust, api.front_proxy().as_deref()).map_err(|why| refuse(&why))?;
    let connection = api.connect_out(&server.client, tls).await.map_err(|why| refuse(&why))?;
    proxy::forward(connection, onward(request), &place, api.shutdown_token().clone()).await
}
