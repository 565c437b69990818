//! Proxies requests to aggregated API servers (upstream: `kube-aggregator/pkg/apiserver/handler_proxy.go`).

use apimachinery::status::Status;
use registry::aggregation::AggregatedServer;
use tokio_util::sync::CancellationToken;

use super::{Aggregator, set_auth_proxy_headers};
use crate::endpoints::request::Request;
use crate::endpoints::respond::ApiResponse;
use crate::outbound::{Trust, client};
use crate::proxy::{self, ProxyTarget};

impl Aggregator {
    /// Forwards the request and returns the response, or 503 if the server is unavailable.
    pub(crate) async fn forward(
        &self,
        mut request: Request,
        server: &AggregatedServer,
        shutdown: &CancellationToken,
    ) -> Result<ApiResponse, Status> {
        let unavailable = |cause: &str| {
            let AggregatedServer { group, version, name, .. } = server;
            let message =
                format!("service unavailable: the server of {group}/{version} (apiservice/{name}): {cause}");
            Status::new(503, "ServiceUnavailable", message)
        };
        if let Some(cause) = &server.unavailable_reason {
            return Err(unavailable(cause));
        }
        set_auth_proxy_headers(&mut request.headers, &request.user);
        let url: http::Uri = server.client.url().parse().map_err(Status::internal)?;
        let host = url.authority().map(ToString::to_string).unwrap_or_default();
        let location = ProxyTarget { host, prefix: String::new(), path: request.path.clone() };
        let trust = if server.skip_tls_verify {
            Trust::InsecureSkipVerify
        } else {
            Trust::Bundle(&server.client.ca_bundle)
        };
        let tls = client(trust, self.front_proxy().as_deref()).map_err(|cause| unavailable(&cause))?;
        let connection = self
            .outbound
            .dialer
            .connect_tls(&server.client, tls)
            .await
            .map_err(|cause| unavailable(&cause))?;
        proxy::forward(connection, request.into_http(), &location, shutdown.clone()).await
    }
}
