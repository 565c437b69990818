//! Serves the API over TLS with HTTP/1.1 and HTTP/2, client certificates, connection limits and graceful shutdown.

use std::convert::Infallible;
use std::fmt::Display;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::inject::Clock;
use futures::future::BoxFuture;
use http::header::{CONNECTION, DATE, HeaderValue};
use http::{Request, StatusCode};
use hyper::body;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use jiff::SignedDuration;
use outbound::KeepAlive;
use rustls_pki_types::CertificateDer;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::ApiServer;
use crate::authn::Client;
use crate::connections::client_limit::ClientLimit;
use crate::connections::drain::{DRAIN_TIMEOUT, Drain, Registration};
use crate::connections::forwarded;
use crate::connections::handshakes::{Handshake, HandshakeLimit};
use crate::connections::incoming::Incoming;
use crate::connections::write_timeout::WriteTimeoutStream;
use crate::endpoints::origin::{self, WATCH_WRITE_TIMEOUT};
use crate::endpoints::respond::ApiResponse;
use crate::openapi::http_date;
use crate::pki::{Certificates, Pki};
use crate::service::ApiService;

/// The maximum number of open connections. One client may use half; its further connections are closed.
const MAX_CONNECTIONS: usize = 4096;
/// The maximum number of pending TLS handshakes. Beyond it, the oldest is evicted.
const MAX_HANDSHAKES: usize = 1024;
/// The maximum number of concurrent streams per HTTP/2 connection (upstream's default is 250).
const MAX_STREAMS: u32 = 1000;
/// The maximum combined size of the request line and headers.
pub(crate) const MAX_HEADER_BYTES: usize = 64 << 10;
/// The timeout for the TLS handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the next request's headers on an HTTP/1.1 connection. It exceeds the idle timeout of Go clients (90
/// s), so that the client closes first.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(120);
/// The ping interval for idle HTTP/2 connections.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// The timeout for flushing the last responses at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay after a failed `accept`, for example when file descriptors are exhausted.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

impl ApiServer {
    /// Serves until `shutdown` resolves, then ends watches and drains every accepted connection.
    pub async fn serve(
        &self,
        mut listener: impl Incoming,
        pki: &Pki,
        shutdown: impl Future<Output = ()> + Send,
    ) {
        let (tasks, draining) = (TaskTracker::new(), CancellationToken::new());
        let (connections, handshakes) =
            (ClientLimit::new(MAX_CONNECTIONS), HandshakeLimit::new(MAX_HANDSHAKES));
        let spawn_connection = |(stream, address): (TcpStream, SocketAddr)| {
            let connection = Connection {
                api: self.clone(),
                rotations: pki.subscribe(),
                certificates: pki.certificates(),
                registration: self.ha_state().connections.register(address, &draining),
                limit: connections.clone(),
                address: address.ip(),
            };
            connection.spawn(stream, handshakes.begin(), &tasks);
        };
        tokio::pin!(shutdown);
        loop {
            let accepted = tokio::select! {
                biased;
                () = &mut shutdown => break,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok(accepted) => spawn_connection(accepted),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
        listener.into_backlog().into_iter().for_each(spawn_connection);
        draining.cancel();
        tasks.close();
        self.end_streams();
        if tokio::time::timeout(DRAIN_TIMEOUT + FLUSH_TIMEOUT, tasks.wait()).await.is_err() {
            tracing::info!("some connections were still open when the shutdown timeout expired");
        }
        if let Some(log) = self.auditor().log() {
            log.flush_for_shutdown().await;
        }
    }
}

struct Connection {
    api: ApiServer,
    rotations: watch::Receiver<Arc<Certificates>>,
    certificates: Arc<Certificates>,
    registration: Registration,
    limit: ClientLimit,
    address: IpAddr,
}

impl Connection {
    /// Spawns a task that serves the connection. Not generic over the listener, so it is compiled only in this crate.
    fn spawn(self, stream: TcpStream, handshake: Handshake, tasks: &TaskTracker) {
        let abort = self.api.ha_state().abort.clone();
        tasks.spawn(async move {
            abort.run_until_cancelled(self.run(stream, handshake)).await;
        });
    }

    async fn run(self, mut stream: TcpStream, mut handshake_guard: Handshake) {
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "cannot set TCP_NODELAY on a connection");
        }
        let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, async {
            let source_ips = forwarded::read_source_ips(&mut stream, self.address).await?;
            let acceptor = TlsAcceptor::from(Arc::clone(&self.certificates.server));
            acceptor.accept(KeepAlive::new(stream)).await.map(|tls| (tls, source_ips))
        });
        let (tls, source_ips) = tokio::select! {
            biased;
            done = handshake => match done {
                Ok(Ok(accepted)) => accepted,
                Ok(Err(error)) => return tracing::debug!(%error, "a TLS handshake failed"),
                Err(_) => return,
            },
            () = handshake_guard.evicted() => return tracing::debug!(address = %self.address, "too many handshakes"),
        };
        drop(handshake_guard);
        let chain = tls.get_ref().1.peer_certificates().unwrap_or_default();
        let client = Client::from_chain(chain, &*self.certificates.client_verifier, self.api.clock().now());
        let verified_chain = (!client.user.is_anonymous()).then(|| chain.to_vec());
        // Clients without a valid certificate are identified by IP address.
        let client_key = match client.user.is_anonymous() || client.is_rejected(self.api.clock().now()) {
            true => self.address.to_string(),
            false => client.user.name.clone(),
        };
        let Some(_permit) = self.limit.try_acquire(&client_key) else {
            return tracing::warn!(client_key, "too many connections from one client");
        };
        let (origin, service) = self.api.connection(client);
        let _ = origin.source_ips.set(source_ips);
        let is_h2 = tls.get_ref().1.alpn_protocol() == Some(b"h2");
        let drain = Arc::clone(&self.registration.drain);
        drain.handshake_done();
        let service = DrainingService { inner: service, drain, is_h2, clock: self.api.clock().clone() };
        let io = TokioIo::new(WriteTimeoutStream::new(tls, WATCH_WRITE_TIMEOUT, Arc::clone(&origin)));
        let drain = &self.registration.drain;
        let serving = async {
            if is_h2 {
                let connection = http2_builder().serve_connection(io, service);
                serve_until_drained(connection, drain, http2::Connection::graceful_shutdown).await
            } else {
                let connection = http1_builder().serve_connection(io, service).with_upgrades();
                serve_until_drained(connection, drain, http1::UpgradeableConnection::graceful_shutdown).await
            }
        };
        tokio::select! {
            biased;
            Some(()) = self.distrusted(verified_chain) => {}
            () = serve_until_stuck(serving, &origin) => {}
        }
    }

    /// Returns `Some` when a rotation has removed the CA that signed the client's certificate.
    async fn distrusted(&self, chain: Option<Vec<CertificateDer<'static>>>) -> Option<()> {
        let (chain, mut rotations) = (chain?, self.rotations.clone());
        loop {
            rotations.changed().await.ok()?;
            let verifier = Arc::clone(&rotations.borrow().client_verifier);
            if Client::from_chain(&chain, &*verifier, self.api.clock().now()).user.is_anonymous() {
                return Some(());
            }
        }
    }
}

/// Reports a connection's requests to its [`Drain`].
struct DrainingService {
    inner: ApiService,
    drain: Arc<Drain>,
    is_h2: bool,
    clock: Clock,
}

impl hyper::service::Service<Request<body::Incoming>> for DrainingService {
    type Response = ApiResponse;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<ApiResponse, Infallible>>;

    fn call(&self, request: Request<body::Incoming>) -> Self::Future {
        let handler: Self::Future = tower::Service::call(&mut self.inner.clone(), request);
        let (drain, is_h2, clock) = (Arc::clone(&self.drain), self.is_h2, self.clock.clone());
        Box::pin(async move {
            let handler = async move {
                let Ok(response) = handler.await;
                response
            };
            let mut response = drain.track(handler).await;
            // hyper's cached date never moves backward, and joining nodes compare their clock with it.
            if let Ok(date) = http_date(clock.now(), SignedDuration::ZERO) {
                response.headers_mut().entry(DATE).or_insert(date);
            }
            // HTTP/2 sends GOAWAY instead.
            if !is_h2 && drain.is_started() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(response)
        })
    }
}

/// Serves the connection until it closes, and calls `shut_down` once the server drains.
async fn serve_until_drained<C: Future>(
    connection: C,
    drain: &Drain,
    shut_down: fn(Pin<&mut C>),
) -> C::Output {
    tokio::pin!(connection);
    tokio::select! {
        biased;
        outcome = connection.as_mut() => return outcome,
        () = drain.can_shut_down() => {}
    }
    shut_down(connection.as_mut());
    connection.await
}

/// Serves the connection until it closes or one of its responses stalls, in which case the client is disconnected.
async fn serve_until_stuck<E: Display>(
    serving: impl Future<Output = Result<(), E>>,
    origin: &origin::Connection,
) {
    tokio::select! {
        biased;
        outcome = serving => if let Err(error) = outcome {
            tracing::debug!(%error, "connection failed");
        },
        () = origin.stalled() => tracing::debug!("disconnecting a client that stopped reading"),
    }
}

fn http1_builder() -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_header_size(MAX_HEADER_BYTES)
        .max_buf_size(MAX_HEADER_BYTES);
    builder
}

fn http2_builder() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(MAX_HEADER_BYTES as u32)
        .keep_alive_interval(KEEP_ALIVE_INTERVAL);
    builder
}

#[cfg(test)]
pub(crate) mod tests;
