//! How a machine finds its servers: any of them will do, and when one does not answer the next one is asked.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use http::{HeaderName, HeaderValue, Request, Uri};
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::client::{Body, ConfigExt};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use proxy::{Route, Stream};
use rustix::net::sockopt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::instance::Instance;

/// What every server goes by, whatever its address.
const NAME: &str = "kubernetes.default.svc";
/// How long a connection may take.
const CONNECT: Duration = Duration::from_secs(5);
/// After this time without an answer the next server is asked, too.
const NEXT: Duration = Duration::from_millis(300);
/// A server that says nothing for so long has lost the connection: watches hear something every minute.
const SILENCE: Duration = Duration::from_secs(100);
/// A machine that is lost says nothing more: whoever is silent is asked for a sign of life after this time,
const QUIET: Duration = Duration::from_secs(1);
/// and given up after this one.
const LOST: Duration = Duration::from_secs(2);

/// Where the servers are, those first that answered last. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Servers(Arc<Mutex<Vec<String>>>);

impl Servers {
    /// These, each an address and a port.
    pub(crate) fn new(places: Vec<String>) -> Self {
        Self(Arc::new(Mutex::new(places)))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// There are these now. Whether that is news.
    pub(crate) fn learn(&self, now: &[String]) -> bool {
        let mut held = self.lock();
        let before = held.len();
        held.retain(|place| now.contains(place));
        let new: Vec<String> = now.iter().filter(|place| !held.contains(place)).cloned().collect();
        let is_news = held.len() != before || !new.is_empty();
        held.extend(new);
        is_news
    }

    /// All of them.
    pub(crate) fn all(&self) -> Vec<String> {
        self.lock().clone()
    }

    /// A connection to the first that takes one.
    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        let mut places = self.all().into_iter();
        let mut under_way = FuturesUnordered::new();
        let mut failure = io::Error::from(io::ErrorKind::NotFound);
        loop {
            if let Some(place) = places.next() {
                let route = Route::within_cluster(&format!("https://{place}"));
                under_way.push(async move { (route.connect(&place, notice_loss).await, place) });
            } else if under_way.is_empty() {
                return Err(failure);
            }
            let has_more = places.len() > 0;
            let answered = tokio::select! {
                answered = under_way.next() => answered,
                () = sleep(NEXT), if has_more => continue,
            };
            match answered {
                Some((Ok(stream), place)) => {
                    let mut held = self.lock();
                    if let Some(at) = held.iter().position(|held| *held == place) {
                        held[..=at].rotate_right(1);
                    }
                    return Ok(stream);
                }
                Some((Err(error), _)) => failure = error,
                None => {}
            }
        }
    }
}

/// Has the kernel end a connection whose other side has lost its machine or its network.
pub(crate) fn notice_loss(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, QUIET)?;
    sockopt::set_tcp_keepintvl(stream, QUIET)?;
    sockopt::set_tcp_user_timeout(stream, u32::try_from(LOST.as_millis()).unwrap_or(u32::MAX))?;
    Ok(())
}

/// Connects an HTTP client, whatever address it asks for.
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
            let connected = timeout(CONNECT, servers.connect()).await;
            let stream = connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
            Ok(TokioIo::new(stream))
        })
    }
}

/// A client of whichever server answers, with the certificate that the configuration has.
///
/// # Errors
/// When its certificates cannot be used.
pub(crate) fn client(mut config: Config, servers: &Servers) -> Result<Client> {
    config.tls_server_name = Some(NAME.to_owned());
    let secure = config.rustls_https_connector_with_connector(Connector(servers.clone()));
    let mut connector = TimeoutConnector::new(secure.context("cannot use the certificates")?);
    connector.set_read_timeout(Some(SILENCE));
    connector.set_reset_reader_on_write(true);
    let client = legacy::Client::builder(TokioExecutor::new()).build::<_, Body>(connector);
    let service = tower::ServiceBuilder::new().layer(config.base_uri_layer()).service(client);
    Ok(Client::new(service, "default"))
}

/// A client with what a kubeconfig has, which asks these servers. It reloads the file after a renewal.
///
/// # Errors
/// When it cannot be read.
pub(crate) async fn admin(kubeconfig: &Path, servers: &Servers) -> Result<Client> {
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
            client.send(request).await
        }
    });
    Ok(Client::new(service, "default"))
}

async fn load(kubeconfig: &Path, servers: &Servers) -> Result<Client> {
    let held = Kubeconfig::read_from(kubeconfig);
    let held = held.with_context(|| format!("cannot read {}", kubeconfig.display()))?;
    client(proxy::load_kubeconfig(held, &KubeConfigOptions::default()).await?, servers)
}

/// The same, with what this machine has: its own server is asked first, if it runs, and then the others.
///
/// # Errors
/// As [`admin`].
pub(crate) async fn nearest(instance: &Instance) -> Result<Client> {
    let path = instance.kubeconfig();
    let held = Kubeconfig::read_from(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let url = held.clusters.first().and_then(|named| named.cluster.as_ref()?.server.clone());
    let own = url.unwrap_or_default().trim_start_matches("https://").trim_end_matches('/').to_owned();
    let others = instance.servers()?.into_iter().filter(|place| *place != own);
    let places = std::iter::once(own.clone()).chain(others).collect();
    admin(&path, &Servers::new(places)).await
}

/// The same, taken for another user.
pub(crate) fn acting_as(admin: &Client, user: &str) -> Client {
    let (admin, user) = (admin.clone(), HeaderValue::from_str(user).ok());
    let service = tower::service_fn(move |mut request: Request<Body>| {
        request
            .headers_mut()
            .extend(user.clone().map(|user| (HeaderName::from_static("impersonate-user"), user)));
        let admin = admin.clone();
        async move { admin.send(request).await }
    });
    Client::new(service, "default")
}

/// Whether something failed since no server answered, or the one that did was none to decide: another may, the next
/// time.
pub(crate) fn is_unanswered(error: &anyhow::Error) -> bool {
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
    async fn a_server_that_answers_is_found_behind_one_that_does_not_and_asked_first_from_then_on() {
        let gone = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let there = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let [gone_at, there_at] = [&gone, &there].map(|one| one.local_addr().unwrap().to_string());
        drop(gone);
        let servers = Servers::new(vec![gone_at.clone(), there_at.clone()]);
        servers.connect().await.unwrap();
        assert_eq!(servers.all(), [there_at.clone(), gone_at.clone()]);
        assert!(!servers.learn(&[gone_at, there_at.clone()]));
        assert!(servers.learn(&["127.0.0.1:1".to_owned(), there_at.clone()]));
        assert_eq!(servers.all(), [there_at, "127.0.0.1:1".to_owned()]);
        drop(there);
        assert!(servers.connect().await.is_err());
    }

    #[test]
    fn a_server_that_is_cut_off_has_not_answered_and_one_that_refuses_has() {
        let is_unanswered = |source| {
            let error = node::Error::Register { name: "c".to_owned(), source };
            super::is_unanswered(&anyhow::Error::new(error).context("the node does not start"))
        };
        let refused =
            |code| kube::Error::Api(Box::new(kube::core::Status { code, ..kube::core::Status::default() }));
        assert!(is_unanswered(kube::Error::Service(io::Error::from(io::ErrorKind::ConnectionReset).into())));
        assert!(is_unanswered(refused(503)));
        assert!(!is_unanswered(refused(403)));
    }
}
