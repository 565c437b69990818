//! A mock webhook server: HTTPS on loopback with a self-signed certificate.

use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// The paths and bodies of received requests.
type RequestLog = Arc<Mutex<Vec<(String, Value)>>>;

/// A server that runs until it is dropped.
pub(crate) struct HookServer {
    pub(crate) port: u16,
    /// The server's certificate, encoded as a `caBundle`.
    pub(crate) ca_bundle: String,
    received: RequestLog,
    serving: tokio::task::JoinHandle<()>,
}

impl Drop for HookServer {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

impl HookServer {
    /// Starts a server whose handler maps a path and body to a JSON response. Null yields a 500.
    pub(crate) async fn start(handler: impl Fn(&str, &Value) -> Value + Send + Sync + 'static) -> Self {
        Self::with_client_ca(None, handler).await
    }

    /// Starts a server that requires client certificates signed by the given CA (PEM).
    pub(crate) async fn with_client_ca(
        ca: Option<&str>,
        handler: impl Fn(&str, &Value) -> Value + Send + Sync + 'static,
    ) -> Self {
        let names = ["127.0.0.1", "hook.default.svc"].map(str::to_owned);
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new(names).expect("names");
        let certificate = params.self_signed(&key).expect("a certificate");
        let ca_bundle = BASE64_STANDARD.encode(certificate.pem());
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
        let provider = Arc::new(tls::ring_provider());
        let config = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .expect("versions");
        let config = match ca {
            None => config.with_no_client_auth(),
            Some(pem) => {
                let mut roots = RootCertStore::empty();
                let ca = CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM");
                roots.add(ca).expect("an authority");
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
                config.with_client_cert_verifier(verifier.build().expect("a verifier"))
            }
        };
        let config = config.with_single_cert(vec![certificate.der().clone()], key).expect("a pair");
        let (acceptor, handler) = (TlsAcceptor::from(Arc::new(config)), Arc::new(handler));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        let received = RequestLog::default();
        let request_log = Arc::clone(&received);
        let serving = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, handler, received) =
                    (acceptor.clone(), Arc::clone(&handler), Arc::clone(&request_log));
                connections.spawn(async move {
                    // Clients that do not trust the certificate abort the handshake.
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    let serve = service_fn(|request| respond(request, &*handler, &received));
                    let _ = hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), serve)
                        .await;
                });
            }
        });
        Self { port, ca_bundle, received, serving }
    }

    /// Returns a webhook `clientConfig` for a path on this server.
    pub(crate) fn client_config(&self, path: &str) -> Value {
        json!({"url": format!("https://127.0.0.1:{}{path}", self.port), "caBundle": self.ca_bundle})
    }

    /// Returns the requests received since the last call.
    pub(crate) fn received(&self) -> Vec<(String, Value)> {
        std::mem::take(&mut *self.received.lock().expect("no panic"))
    }
}

async fn respond(
    request: Request<Incoming>,
    handler: &(impl Fn(&str, &Value) -> Value + Send + Sync),
    received: &RequestLog,
) -> Result<Response<Full<Bytes>>, hyper::Error> {
    let path = request.uri().to_string();
    let method = request.method().to_string();
    let header = |(name, value): (&http::HeaderName, &http::HeaderValue)| {
        json!([name.as_str(), value.to_str().unwrap_or_default()])
    };
    let headers: Vec<Value> = request.headers().iter().map(header).collect();
    let body = request.into_body().collect().await?.to_bytes();
    // For a request without a JSON body, record its method and headers.
    let body: Value =
        serde_json::from_slice(&body).unwrap_or_else(|_| json!({"method": method, "headers": headers}));
    received.lock().expect("no panic").push((path.clone(), body.clone()));
    let reply = handler(path.split('?').next().unwrap_or_default(), &body);
    let mut response = Response::new(Full::from(reply.to_string()));
    if reply.is_null() {
        *response.status_mut() = http::StatusCode::INTERNAL_SERVER_ERROR;
    }
    Ok(response)
}
