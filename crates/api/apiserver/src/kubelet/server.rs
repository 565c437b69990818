//! Serves the kubelet API over TLS and HTTP/1.1. The port also accepts the connections of [`tunnel::peer`].

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::status::Status;
use http::header::{CONNECTION, HeaderValue};
use http::request::Parts;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls_pki_types::CertificateDer;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Kubelet;
use super::access::Access;
use super::endpoint::{Endpoint, unsupported};
use crate::connections::client_limit::ClientLimit;
use crate::connections::serve::{HANDSHAKE_TIMEOUT, HEADER_TIMEOUT, MAX_HEADER_BYTES};
use crate::endpoints::query::Query;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::response_encoding::ResponseFormat;
use crate::pki::{self, PkiError};

/// The maximum number of open connections. One address may use half.
const MAX_CONNECTIONS: usize = 256;
/// The maximum number of responses that are computed at once.
const MAX_CONCURRENT_RESPONSES: usize = 4;
/// The timeout for authorizing a request and computing its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The age at which a connection is closed, which also ends clients that have stopped reading.
const MAX_CONNECTION_AGE: Duration = Duration::from_mins(10);

/// Builds the TLS configuration from the CAs of clients, a certificate chain and its key, all in PEM.
///
/// # Errors
///
/// Fails if one of them is invalid.
pub fn tls_config(ca_bundle: &str, chain: &str, key: &str) -> Result<Arc<rustls::ServerConfig>, PkiError> {
    pki::tls_config(pki::client_verifier(ca_bundle)?, chain, key).map(Arc::new)
}

/// The server on a node's kubelet port. Dropping it closes its connections.
pub struct KubeletServer {
    handler: Arc<Handler>,
    limit: ClientLimit,
    connections: JoinSet<()>,
}

impl KubeletServer {
    /// Creates the server of a node.
    pub fn new(kubelet: Arc<dyn Kubelet>) -> Self {
        let (access, responses) =
            (Access::new(Arc::clone(&kubelet)), Semaphore::new(MAX_CONCURRENT_RESPONSES));
        let handler = Arc::new(Handler { kubelet, access, responses });
        Self { handler, limit: ClientLimit::new(MAX_CONNECTIONS), connections: JoinSet::new() }
    }

    /// Serves a connection in the background, or closes it if `peer` has too many.
    pub fn serve(&mut self, stream: TcpStream, peer: IpAddr) {
        while self.connections.try_join_next().is_some() {}
        let Some(permit) = self.limit.try_acquire(&peer.to_string()) else {
            return tracing::debug!(%peer, "too many connections to the kubelet port");
        };
        let handler = Arc::clone(&self.handler);
        self.connections.spawn(async move {
            handler.serve(stream).await;
            drop(permit);
        });
    }
}

struct Handler {
    kubelet: Arc<dyn Kubelet>,
    access: Access,
    responses: Semaphore,
}

impl Handler {
    async fn serve(self: Arc<Self>, stream: TcpStream) -> Option<()> {
        let start = timeout(HANDSHAKE_TIMEOUT, tunnel::peer::intercept(stream)).await.ok()?.ok()??;
        let config = self.kubelet.tls().await?;
        let tls = timeout(HANDSHAKE_TIMEOUT, start.into_stream(config)).await.ok()?.ok()?;
        let chain = tls.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            Arc::clone(&self).respond(chain.clone(), request.into_parts().0)
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT)
            .max_header_size(MAX_HEADER_BYTES)
            .serve_connection(TokioIo::new(tls), service);
        tokio::pin!(connection);
        if let Ok(outcome) = timeout(MAX_CONNECTION_AGE, connection.as_mut()).await {
            return outcome.ok();
        }
        connection.as_mut().graceful_shutdown();
        timeout(REQUEST_TIMEOUT, connection).await.ok()?.ok()
    }

    async fn respond(
        self: Arc<Self>,
        chain: Vec<CertificateDer<'static>>,
        request: Parts,
    ) -> Result<ApiResponse, Infallible> {
        let status = match timeout(REQUEST_TIMEOUT, self.handle(&chain, &request)).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(status)) => status,
            Err(_) => Status::new(504, "Timeout", format!("timed out after {} s", REQUEST_TIMEOUT.as_secs())),
        };
        let code = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = respond::typed(code, "text/plain; charset=utf-8", status.message);
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        Ok(response)
    }

    async fn handle(
        &self,
        chain: &[CertificateDer<'static>],
        request: &Parts,
    ) -> Result<ApiResponse, Status> {
        self.access.check(chain, request).await?;
        let endpoint =
            Endpoint::parse(request.uri.path(), &Query::parse(request.uri.query().unwrap_or_default()));
        let endpoint =
            endpoint.ok_or_else(|| Status::new(404, "NotFound", unsupported(self.kubelet.name())))?;
        if !matches!(request.method, Method::GET | Method::HEAD) {
            return Err(Status::method_not_allowed());
        }
        let _permit = self.responses.acquire().await;
        let response = endpoint.respond(&request.headers, self.kubelet.content(endpoint).await);
        Ok(ResponseFormat::negotiate(&request.uri, &request.headers).apply(response).await)
    }
}
