//! The read-only part of the kubelet API, on a node's own port and through the node proxy.
//!
//! [`KubeletServer`] runs on every node. It shares the API's TLS, authentication and encoding code, but needs no store:
//! it delegates its decisions to the API as TokenReviews and SubjectAccessReviews (upstream: `pkg/kubelet/server`).

mod access;
mod endpoint;
pub(crate) mod proxy;
mod server;

use std::sync::Arc;

use futures::future::BoxFuture;
use serde_json::Value;

pub use self::endpoint::Endpoint;
pub use self::proxy::serve_proxy;
pub use self::server::{KubeletServer, tls_config};

/// The node behind a [`KubeletServer`].
pub trait Kubelet: Send + Sync + 'static {
    /// Returns the node's name.
    fn name(&self) -> &str;
    /// Returns the CAs of client certificates, in PEM.
    fn ca_bundle(&self) -> String;
    /// Returns the result of [`tls_config`] for the current serving certificate.
    fn tls(&self) -> BoxFuture<'_, Option<Arc<rustls::ServerConfig>>>;
    /// Posts a review to `path` of the API, and returns the response.
    fn review<'a>(&'a self, path: &'a str, review: &'a Value) -> BoxFuture<'a, Result<Value, String>>;
    /// Returns an endpoint's content. Metrics are OpenMetrics text without the EOF marker.
    fn content(&self, endpoint: Endpoint) -> BoxFuture<'_, String>;
}
