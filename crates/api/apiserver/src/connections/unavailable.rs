//! Explains to a client why no API server is available.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::status::Status;
use http::Request;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::connections::forwarded;
use crate::endpoints::respond::error_response;
use crate::pki::Pki;

/// The timeout for the handshake, and the lifetime of the connection. The next one may reach an API server.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Responds to the requests on a new connection with status 503 and `message`, without authenticating the client.
pub async fn respond_unavailable(mut stream: TcpStream, pki: &Pki, message: &str) {
    let handshake = async {
        let peer = stream.peer_addr()?.ip();
        forwarded::read_source_ips(&mut stream, peer).await?;
        TlsAcceptor::from(Arc::clone(&pki.certificates().server)).accept(stream).await
    };
    let Ok(Ok(tls)) = timeout(TIMEOUT, handshake).await else { return };
    let status = Status::new(503, "ServiceUnavailable", message);
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        let response = error_response(&status);
        async move {
            // Closing a socket with unread data would reset the connection.
            while let Some(Ok(_)) = request.body_mut().frame().await {}
            Ok::<_, Infallible>(response)
        }
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().keep_alive(false);
    let _ = timeout(TIMEOUT, builder.serve_connection(TokioIo::new(tls), service)).await;
}
