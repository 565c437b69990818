//! Outbound connections through the proxy that `HTTPS_PROXY`, `HTTP_PROXY`, `NO_PROXY` or a kubeconfig selects.
//!
//! [`for_url`] applies the rules of Go's `http.ProxyFromEnvironment`, which kubectl and containerd use. A [`Route`]
//! opens a connection, and [`kube_client`] builds an API client on one. This crate is not a proxy server.
//! [`KeepAlive`] detects a dead peer, on accepted connections too.
//! **A proxy's credentials never appear in a message.**

mod dial;
mod environment;
mod keepalive;
mod kubeconfig;
mod url;

pub use dial::{Route, Stream};
pub use environment::for_url;
pub use keepalive::KeepAlive;
pub use kubeconfig::{kube_client, load_kubeconfig};
pub use url::{InvalidProxy, Proxy};

/// Returns the message of the innermost cause; the outer errors of HTTP clients only repeat the URL.
pub fn root_cause(mut error: &dyn std::error::Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
