//! `/api/v1/nodes/NAME/proxy/…`. It uses the node's tunnel, so it works without the kubelet's port.
//!
//! The leader sends an [`Endpoint`] to [`node_rpc::services::KUBELET`]. The node responds with the content's length,
//! then the content.

use std::io;
use std::time::Duration;

use apimachinery::status::Status;
use http::{Method, StatusCode};
use tokio::io::AsyncReadExt;
use tunnel::chunks::write_and_flush;
use tunnel::service::{NodeServices, ServiceStream};

use super::endpoint::{Endpoint, unsupported};
use crate::api::ApiServer;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::metrics::exposition::Format;

/// The maximum size of a node's response.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// The timeout for a node's response.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Handles a request for `path` of a node's kubelet API.
pub(crate) async fn handle(
    api: &ApiServer,
    request: &Request,
    node: &str,
    path: &str,
) -> Result<ApiResponse, Status> {
    let not_implemented = || Status::new(501, "NotImplemented", unsupported(node));
    let is_read = matches!(request.method, Method::GET | Method::HEAD);
    let endpoint = Endpoint::parse(path, &request.query).filter(|_| is_read).ok_or_else(not_implemented)?;
    // Fails with the reason if the node is unreachable.
    api.nodes().node(node)?;
    // Clients rely on the series and the default format of the first two.
    match (endpoint, api.nodes().node_metrics_source(node)) {
        (Endpoint::Metrics, Some(source)) => {
            Ok(Format::negotiate(&request.headers, Format::OpenMetrics).respond(source.text().await))
        }
        (Endpoint::Summary { with_disk }, Some(source)) => {
            let summary = source.summary(node, with_disk).await.ok_or_else(not_implemented)?;
            Ok(respond::json_value(StatusCode::OK, &summary))
        }
        _ => {
            let fetching =
                async { fetch(api.nodes().open(node, node_rpc::services::KUBELET).await?, endpoint).await };
            match tokio::time::timeout(TIMEOUT, fetching).await.unwrap_or_else(|elapsed| Err(elapsed.into()))
            {
                Ok(content) => Ok(endpoint.respond(&request.headers, content)),
                Err(error) => Err(Status::new(
                    503,
                    "ServiceUnavailable",
                    format!("cannot read {path} of node {node}: {error}"),
                )),
            }
        }
    }
}

async fn fetch(mut stream: ServiceStream, endpoint: Endpoint) -> io::Result<String> {
    node_rpc::send(&mut stream, &endpoint).await?;
    let length: usize = node_rpc::receive(&mut stream).await?;
    if length > MAX_RESPONSE_BYTES {
        return Err(io::Error::other(format!("the response exceeds {}Mi", MAX_RESPONSE_BYTES >> 20)));
    }
    let mut content = vec![0; length];
    stream.read_exact(&mut content).await?;
    String::from_utf8(content).map_err(io::Error::other)
}

/// Serves one stream of [`node_rpc::services::KUBELET`] on a node.
///
/// # Errors
///
/// Fails if the stream breaks or the endpoint is unknown.
pub async fn serve_proxy<F: Future<Output = String>>(
    mut stream: ServiceStream,
    content: impl FnOnce(Endpoint) -> F,
) -> io::Result<()> {
    let endpoint = node_rpc::receive(&mut stream).await?;
    let content = content(endpoint).await;
    node_rpc::send(&mut stream, &content.len()).await?;
    write_and_flush(&mut stream, content.as_bytes()).await
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn oversized_and_truncated_responses_are_errors() {
        for (length, expected) in
            [(MAX_RESPONSE_BYTES + 1, io::ErrorKind::Other), (1, io::ErrorKind::UnexpectedEof)]
        {
            let (leader, mut node) = tokio::io::duplex(64);
            node_rpc::send(&mut node, &length).await.unwrap();
            node.shutdown().await.unwrap();
            assert_eq!(fetch(Box::pin(leader), Endpoint::Pods).await.unwrap_err().kind(), expected);
        }
    }
}
