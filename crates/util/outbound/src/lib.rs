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

/// Loads the host's CA certificates, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`. Unreadable files are skipped.
pub fn system_ca_bundle() -> tls::CaBundle {
    tls::CaBundle::new(rustls_native_certs::load_native_certs().certs).with_common_names()
}

/// Returns the message of the innermost cause; the outer errors of HTTP clients only repeat the URL.
pub fn root_cause(mut error: &dyn std::error::Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

/// Returns the TLS error among the causes of `error`.
pub fn tls_error<'e>(error: &'e (dyn std::error::Error + 'static)) -> Option<&'e rustls::Error> {
    match error.downcast_ref::<std::io::Error>() {
        // `io::Error::source` skips the error that it wraps.
        Some(error) => tls_error(error.get_ref()?),
        None => error.downcast_ref().or_else(|| tls_error(error.source()?)),
    }
}
