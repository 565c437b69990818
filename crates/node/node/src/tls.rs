//! TLS connections to pods, without certificate verification. A probe checks availability and not identity, and the API
//! proxy connects to an IP that no certificate names (`pkg/probe/http` and `CreateProxyTransport` set
//! `InsecureSkipVerify`).

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

static CONFIG: LazyLock<Result<Arc<ClientConfig>, String>> = LazyLock::new(|| {
    let builder = tls::client_builder(Arc::new(tls::provider()), Arc::new(tls::InsecureSkipVerify));
    Ok(Arc::new(builder.map_err(|error| error.to_string())?.with_no_client_auth()))
});

/// Starts TLS on a connection.
///
/// # Errors
///
/// Fails if the handshake fails.
pub async fn connect(stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
    let peer = stream.peer_addr()?.ip();
    connect_over(stream, peer).await
}

/// Like [`connect`], over any stream to `peer`.
///
/// # Errors
/// When the handshake fails.
pub async fn connect_over<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    peer: IpAddr,
) -> io::Result<TlsStream<S>> {
    let config = CONFIG.as_ref().map_err(|error| io::Error::other(error.as_str()))?;
    let name = ServerName::from(peer);
    TlsConnector::from(Arc::clone(config)).connect(name, stream).await
}
