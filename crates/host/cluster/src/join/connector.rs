//! Connects a node to any of its servers, failing over to the next if one is unreachable.

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::{Context as _, Result};
use apiserver::Witness;
use datadir::Instance;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use http::{HeaderName, HeaderValue, Request, Uri};
use http_body_util::BodyExt;
use http_body_util::combinators::MapErr;
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioIo};
use informers::Witnesses;
use kube::client::{Body, ConfigExt};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use outbound::{Route, Stream};
use parking_lot::{Mutex, MutexGuard};
use rustix::net::sockopt;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::io::InspectReader;
use tower::BoxError;

/// The TLS name that all servers share, regardless of address.
const TLS_SERVER_NAME: &str = "kubernetes.default.svc";
/// The timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before the next server is tried in parallel.
const FALLBACK_DELAY: Duration = Duration::from_millis(300);
/// A connection that is idle this long is considered lost: watches receive data every minute.
const READ_TIMEOUT: Duration = Duration::from_secs(100);
/// The idle time before and between TCP keepalive probes, which detect a failed host.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which an unresponsive connection is closed.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(2);

/// The server addresses, most recently reachable first. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Servers {
    addresses: Arc<Mutex<Vec<String>>>,
    /// The bytes to send before the TLS handshake.
    preamble: &'static [u8],
    /// The name that the certificate must have.
    tls_name: Arc<str>,
}

impl Servers {
    /// Creates a list from `host:port` addresses.
    pub fn new(addresses: Vec<String>) -> Self {
        Self { addresses: Arc::new(Mutex::new(addresses)), preamble: &[], tls_name: TLS_SERVER_NAME.into() }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.addresses.lock()
    }

    /// Replaces the set of addresses, keeping the order of known ones. Returns whether it changed.
    pub fn update(&self, current: &[String]) -> bool {
        let mut known = self.lock();
        let before = known.len();
        known.retain(|address| current.contains(address));
        let new: Vec<String> = current.iter().filter(|address| !known.contains(address)).cloned().collect();
        let changed = known.len() != before || !new.is_empty();
        known.extend(new);
        changed
    }

    /// Returns all addresses.
    pub fn addresses(&self) -> Vec<String> {
        self.lock().clone()
    }

    /// Connects to the first server that accepts.
    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let mut addresses = self.addresses().into_iter();
        let mut in_flight = FuturesUnordered::new();
        let mut failure = io::Error::from(io::ErrorKind::NotFound);
        loop {
            if let Some(address) = addresses.next() {
                let route = Route::within_cluster(&format!("https://{address}"));
                in_flight.push(async move { (route.connect(&address, enable_keepalive).await, address) });
            } else if in_flight.is_empty() {
                return Err(failure);
            }
            let has_more = addresses.len() > 0;
            let result = tokio::select! {
                result = in_flight.next() => result,
                () = sleep(FALLBACK_DELAY), if has_more => continue,
            };
            match result {
                Some((Ok(mut stream), address)) => {
                    stream.write_all(self.preamble).await?;
                    let mut known = self.lock();
                    if let Some(index) = known.iter().position(|known| *known == address) {
                        known[..=index].rotate_right(1);
                    }
                    let mut unanswered = Unanswered { servers: self.clone(), address: Some(address) };
                    return Ok(Box::new(InspectReader::new(stream, move |bytes: &[u8]| {
                        unanswered.on_read(bytes);
                    })));
                }
                Some((Err(error), _)) => failure = error,
                None => {}
            }
        }
    }
}

/// Moves a server to the end of the list if a connection to it ends without any response. The kernel accepts
/// connections for a server that is suspended or has no leader.
struct Unanswered {
    servers: Servers,
    address: Option<String>,
}

impl Unanswered {
    fn on_read(&mut self, bytes: &[u8]) {
        self.address.take_if(|_| !bytes.is_empty());
    }
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        self.servers.lock().sort_by_key(|address| Some(address) == self.address.as_ref());
    }
}

/// Enables TCP keepalive, so that the kernel closes the connection if the peer's host or network fails.
pub fn enable_keepalive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_user_timeout(stream, u32::try_from(TCP_USER_TIMEOUT.as_millis()).unwrap_or(u32::MAX))?;
    Ok(())
}

/// An HTTP connector that ignores the request's address and connects to any server.
#[derive(Clone)]
struct Connector(Servers);

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let servers = self.0.clone();
        Box::pin(async move {
            let connected = timeout(CONNECT_TIMEOUT, servers.connect()).await;
            let stream = connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
            Ok(TokioIo::new(stream))
        })
    }
}

/// Returns a client that fails over between `servers`, using the certificate in `config`.
///
/// # Errors
///
/// Fails if the certificates are unusable.
pub(crate) fn client(mut config: Config, servers: &Servers) -> Result<Client> {
    config.tls_server_name = Some(servers.tls_name.to_string());
    let secure = config.rustls_https_connector_with_connector(Connector(servers.clone()));
    let mut connector = TimeoutConnector::new(secure.context("cannot use the certificates")?);
    connector.set_read_timeout(Some(READ_TIMEOUT));
    connector.set_reset_reader_on_write(true);
    let client = legacy::Client::builder(TokioExecutor::new()).build::<_, Body>(connector);
    let servers = servers.clone();
    let client =
        tower::ServiceExt::<Request<Body>>::map_response(client, move |response: http::Response<_>| {
            // A server without a quorum responds and closes the connection. Another one may have a quorum.
            if response.status() == 503 && response.headers().contains_key(http::header::CONNECTION) {
                let mut known = servers.lock();
                let first = known.len().min(1);
                known.rotate_left(first);
            }
            response
        });
    let service = tower::ServiceBuilder::new().layer(config.base_uri_layer()).service(client);
    Ok(Client::new(service, "default"))
}

/// Returns a client for `servers` with the kubeconfig's credentials. It reloads the file after a renewal.
///
/// # Errors
///
/// Fails if the kubeconfig cannot be read.
pub async fn reloading_client(kubeconfig: &Path, servers: &Servers) -> Result<Client> {
    let version =
        |path: &Path| path.metadata().ok().map(|meta| (meta.ino(), meta.mtime(), meta.mtime_nsec()));
    let loaded = tokio::sync::Mutex::new((version(kubeconfig), load(kubeconfig, servers).await?));
    let shared = Arc::new((kubeconfig.to_owned(), servers.clone(), loaded));
    let service = tower::service_fn(move |request: Request<Body>| {
        let shared = Arc::clone(&shared);
        async move {
            let (path, servers, loaded) = &*shared;
            let mut loaded = loaded.lock().await;
            let current = version(path);
            // While the file is unusable, the previous certificate may still be valid.
            if current != loaded.0
                && let Ok(client) = Box::pin(load(path, servers)).await
            {
                *loaded = (current, client);
            }
            let client = loaded.1.clone();
            drop(loaded);
            client.send(request).await.map(unwrap_body_errors)
        }
    });
    Ok(Client::new(service, "default"))
}

async fn load(kubeconfig: &Path, servers: &Servers) -> Result<Client> {
    let config = Kubeconfig::read_from(kubeconfig);
    let config = config.with_context(|| format!("cannot read {}", kubeconfig.display()))?;
    client(outbound::load_kubeconfig(config, &KubeConfigOptions::default()).await?, servers)
}

/// Returns a client with this instance's kubeconfig that tries its own server first, then the others.
///
/// # Errors
///
/// See [`reloading_client`].
pub async fn local_first_client(instance: &Instance) -> Result<Client> {
    let path = instance.kubeconfig();
    let local = super::kubeconfig_address(&path)?;
    let others = instance.servers()?.into_iter().filter(|address| *address != local);
    let addresses = std::iter::once(local.clone()).chain(others).collect();
    reloading_client(&path, &Servers::new(addresses)).await
}

/// Returns a client for the servers' fencing witnesses, with the kubeconfig's credentials.
pub fn witnesses(kubeconfig: PathBuf) -> Witnesses {
    Witnesses::new(move |address, is_server| {
        let tls_name = if is_server { TLS_SERVER_NAME } else { Witness::TLS_NAME }.into();
        let kubeconfig = kubeconfig.clone();
        let server = Servers { preamble: &[Witness::PREAMBLE], tls_name, ..Servers::new(vec![address]) };
        Box::pin(async move { load(&kubeconfig, &server).await.ok() })
    })
}

/// Returns a client for the kubelet API of a node, with the kubeconfig's credentials. A worker's certificate has no
/// other name than its address.
pub(crate) async fn kubelet_client(kubeconfig: &Path, address: SocketAddr) -> Result<Client> {
    let tls_name = address.ip().to_string().into();
    load(kubeconfig, &Servers { tls_name, ..Servers::new(vec![address.to_string()]) }).await
}

/// Returns a client that impersonates `user`.
pub fn impersonate(admin: &Client, user: &str) -> Client {
    let admin = admin.clone();
    let user = HeaderValue::from_str(user).ok();
    let service = tower::service_fn(move |mut request: Request<Body>| {
        request
            .headers_mut()
            .extend(user.clone().map(|user| (HeaderName::from_static("impersonate-user"), user)));
        let admin = admin.clone();
        async move { admin.send(request).await.map(unwrap_body_errors) }
    });
    Client::new(service, "default")
}

type Unwrap = fn(kube::Error) -> BoxError;

/// Prepares a response for another [`Client`], which would otherwise prefix each error of its body once more.
pub(super) fn unwrap_body_errors(response: http::Response<Body>) -> http::Response<MapErr<Body, Unwrap>> {
    let unwrap: Unwrap = |error| match error {
        kube::Error::Service(cause) => cause,
        other => other.into(),
    };
    response.map(|body| body.map_err(unwrap))
}

/// Returns whether the error is a connection failure or a 5xx response, so that a retry may succeed on another server.
pub fn is_retriable(error: &anyhow::Error) -> bool {
    error.chain().filter_map(|cause| cause.downcast_ref()).any(|cause| match cause {
        kube::Error::Api(status) => status.code >= 500,
        kube::Error::Service(_) | kube::Error::HyperError(_) => true,
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn connect_fails_over_and_prefers_last_reachable_server() {
        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listening = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let [closed_addr, listening_addr] =
            [&closed, &listening].map(|listener| listener.local_addr().unwrap().to_string());
        drop(closed);
        let servers = Servers::new(vec![closed_addr.clone(), listening_addr.clone()]);
        drop(servers.connect().await.unwrap());
        assert_eq!(servers.addresses()[1], listening_addr, "a server that never responds is tried last");
        let _open = servers.connect().await.unwrap();
        assert_eq!(servers.addresses(), [listening_addr.clone(), closed_addr.clone()]);
        assert!(!servers.update(&[closed_addr, listening_addr.clone()]));
        assert!(servers.update(&["127.0.0.1:1".to_owned(), listening_addr.clone()]));
        assert_eq!(servers.addresses(), [listening_addr, "127.0.0.1:1".to_owned()]);
        drop(listening);
        assert!(servers.connect().await.is_err());
    }

    #[tokio::test]
    async fn error_of_a_body_has_one_prefix_however_many_clients_it_passes() {
        let respond = async |_| {
            let frames =
                futures::stream::iter([Err::<http_body::Frame<bytes::Bytes>, _>(io::Error::other("broken"))]);
            Ok::<_, io::Error>(http::Response::new(http_body_util::StreamBody::new(frames)))
        };
        let client = impersonate(&impersonate(&Client::new(tower::service_fn(respond), "default"), "a"), "b");
        let error = client.request_text(Request::new(Vec::new())).await.unwrap_err();
        assert_eq!(error.to_string(), "ServiceError: broken");
    }

    #[test]
    fn connection_and_server_errors_are_retriable_but_forbidden_is_not() {
        let is_retriable = |source| {
            let error = node::Error::Register { name: "c".to_owned(), source };
            super::is_retriable(&anyhow::Error::new(error).context("the node does not start"))
        };
        let api_error =
            |code| kube::Error::Api(Box::new(kube::core::Status { code, ..kube::core::Status::default() }));
        assert!(is_retriable(kube::Error::Service(io::Error::from(io::ErrorKind::ConnectionReset).into())));
        assert!(is_retriable(api_error(503)));
        assert!(!is_retriable(api_error(403)));
    }
}
