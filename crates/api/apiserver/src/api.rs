//! Assembles the API server from its components. Each component depends only on those that [`ApiServer::new`] creates
//! before it, and never on [`ApiServer`].

pub(crate) mod ha_state;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use apimachinery::inject::{Clock, Random};
use apimachinery::status::Status;
use store::Store;
use tokio_util::sync::CancellationToken;
use tunnel::node_streams::NodeStreams;

use self::ha_state::HaState;
use crate::admission::{AdmissionChain, AdmissionState};
use crate::aggregation::Aggregator;
use crate::audit::{AuditLog, Auditor};
use crate::authn::{Authenticator, TokenKey};
use crate::authz::Authorizer;
use crate::blocking::BlockingExecutor;
use crate::connections::client_limit::ClientLimit;
use crate::endpoints::fairness::{FairQueue, RequestPermit, is_lease_renewal};
use crate::endpoints::origin::Origin;
use crate::history::{HistoryResource, HistorySource, HistorySources, WriteObserver};
use crate::metrics::{Metrics, MetricsSource};
use crate::nodes::Nodes;
use crate::objects::reader::Reader;
use crate::objects::storage::Storage;
use crate::openapi;
use crate::outbound::Outbound;
use crate::user::UserInfo;
use crate::volume_files::{FileServer, VolumeFiles};
use crate::writer::Writer;

/// The maximum number of concurrent watches across all clients. Each costs a history cursor and its connection's
/// buffers.
const MAX_WATCHES: usize = 20_000;

/// The configuration of an [`ApiServer`].
pub struct Config {
    /// The object store.
    pub store: Arc<dyn Store>,
    /// The ranges of cluster IPs, for instance `10.43.0.0/16` or `10.43.0.0/16,fd00:43::/112`.
    pub service_cidr: String,
    /// The provider of log and exec streams.
    pub streams: Arc<dyn NodeStreams>,
    /// The signing key for service account tokens.
    pub tokens: Arc<TokenKey>,
    /// The wall clock.
    pub clock: Clock,
    /// The source of randomness for UIDs, generated names and watch timeouts.
    pub random: Random,
}

/// The Kubernetes API over a store. Clones are cheap and share state.
///
/// ```no_run
/// # use std::sync::Arc;
/// # fn client(config: apiserver::Config) -> kube::Client {
/// let api = apiserver::ApiServer::new(config);
/// let user = apiserver::UserInfo::component("system:kube-scheduler");
/// kube::Client::new(api.service(user), "default")
/// # }
/// ```
#[derive(Clone)]
pub struct ApiServer {
    inner: Arc<Inner>,
}

struct Inner {
    config: Config,
    reader: Arc<Reader>,
    nodes: Arc<Nodes>,
    storage: Arc<Storage>,
    authorizer: Arc<Authorizer>,
    authenticator: Authenticator,
    admission: Arc<AdmissionChain>,
    writer: Arc<Writer>,
    aggregator: Aggregator,
    auditor: Auditor,
    shutdown: CancellationToken,
    queue: FairQueue,
    /// The queue for the nodes' Lease renewals, which must not wait behind other requests.
    lease_queue: FairQueue,
    watches: ClientLimit,
    ha_state: HaState,
    history: HistorySources,
    volume_files: VolumeFiles,
    connections: AtomicU64,
    metrics: Arc<Metrics>,
    blocking: BlockingExecutor,
    openapi_cache: openapi::DocumentCache,
}

impl ApiServer {
    /// Creates a server without accessing the store; see [`ApiServer::bootstrap`].
    pub fn new(config: Config) -> Self {
        let Config { store, service_cidr, streams, tokens, clock, random } = &config;
        let metrics = Arc::new(Metrics::new());
        let reader = Arc::new(Reader::new(store.clone()));
        let nodes = Arc::new(Nodes::new(streams.clone(), metrics.clone()));
        let outbound = Arc::new(Outbound::new(reader.clone(), nodes.clone(), random.clone()));
        let storage = Arc::new(Storage::new(reader.clone(), outbound.clone(), random.clone()));
        let authorizer = Arc::new(Authorizer::new(store.clone()));
        let authenticator = Authenticator::new(
            reader.clone(),
            storage.clone(),
            authorizer.clone(),
            tokens.clone(),
            clock.clone(),
        );
        let admission = Arc::new(AdmissionChain {
            reader: reader.clone(),
            storage: storage.clone(),
            authorizer: authorizer.clone(),
            outbound: outbound.clone(),
            token_key: tokens.clone(),
            service_cidr: service_cidr.clone(),
            clock: clock.clone(),
            random: random.clone(),
            state: AdmissionState::default(),
        });
        let writer = Arc::new(Writer::new(
            reader.clone(),
            storage.clone(),
            authorizer.clone(),
            admission.clone(),
            clock.clone(),
            random.clone(),
        ));
        let aggregator =
            Aggregator::new(reader.clone(), storage.clone(), writer.clone(), outbound, clock.clone());
        let auditor = Auditor::new(store.clone(), clock.clone(), random.clone());
        let inner = Inner {
            config,
            reader,
            nodes,
            storage,
            authorizer,
            authenticator,
            admission,
            writer,
            aggregator,
            auditor,
            shutdown: CancellationToken::new(),
            queue: FairQueue::new(),
            lease_queue: FairQueue::new(),
            watches: ClientLimit::new(MAX_WATCHES),
            ha_state: HaState::default(),
            history: HistorySources::default(),
            volume_files: VolumeFiles::default(),
            connections: AtomicU64::new(0),
            metrics,
            blocking: BlockingExecutor::new(),
            openapi_cache: openapi::DocumentCache::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Registers the source of a resource. Only the first call for each resource has an effect.
    pub fn set_history_source(&self, resource: HistoryResource, source: Arc<dyn HistorySource>) {
        let _ = self.history().sources[resource as usize].set(source);
    }

    /// Registers the server of `volumefiles`. Only the first call has an effect.
    pub fn set_file_server(&self, server: Arc<dyn FileServer>) {
        let _ = self.inner.volume_files.server.set(server);
    }

    /// Registers the observer of writes. Only the first call has an effect.
    pub fn set_write_observer(&self, observer: WriteObserver) {
        let _ = self.writer().observer.set(observer);
    }

    /// Registers an additional source for `/metrics` and metrics.k8s.io. Only the first call has an effect.
    pub fn set_metrics_source(&self, source: Arc<dyn MetricsSource>) {
        self.inner.metrics.set_source(source);
    }

    /// Starts auditing requests. Only the first call has an effect.
    pub fn set_audit_log(&self, log: AuditLog) {
        self.inner.auditor.set_log(log);
    }

    pub(crate) fn auditor(&self) -> &Auditor {
        &self.inner.auditor
    }

    /// Returns a handle that opens streams to the services of nodes.
    pub fn node_services(&self) -> Arc<dyn tunnel::service::NodeServices> {
        self.inner.nodes.clone()
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.inner.metrics
    }

    /// Ends all watches and log streams, so that connections can close.
    pub fn end_streams(&self) {
        self.inner.shutdown.cancel();
    }

    pub(crate) fn shutdown_token(&self) -> &CancellationToken {
        &self.inner.shutdown
    }

    pub(crate) fn store(&self) -> &dyn Store {
        &*self.inner.config.store
    }

    pub(crate) fn shared_store(&self) -> &Arc<dyn Store> {
        &self.inner.config.store
    }

    pub(crate) fn reader(&self) -> &Reader {
        &self.inner.reader
    }

    pub(crate) fn nodes(&self) -> &Nodes {
        &self.inner.nodes
    }

    pub(crate) fn storage(&self) -> &Storage {
        &self.inner.storage
    }

    pub(crate) fn authorizer(&self) -> &Authorizer {
        &self.inner.authorizer
    }

    pub(crate) fn authenticator(&self) -> &Authenticator {
        &self.inner.authenticator
    }

    pub(crate) fn admission(&self) -> &AdmissionChain {
        &self.inner.admission
    }

    pub(crate) fn writer(&self) -> &Writer {
        &self.inner.writer
    }

    pub(crate) fn aggregator(&self) -> &Aggregator {
        &self.inner.aggregator
    }

    pub(crate) fn history(&self) -> &HistorySources {
        &self.inner.history
    }

    pub(crate) fn blocking(&self) -> &BlockingExecutor {
        &self.inner.blocking
    }

    pub(crate) fn openapi_cache(&self) -> &openapi::DocumentCache {
        &self.inner.openapi_cache
    }

    pub(crate) fn next_connection_id(&self) -> u64 {
        self.inner.connections.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn service_cidr(&self) -> &str {
        &self.inner.config.service_cidr
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.inner.config.clock
    }

    pub(crate) fn random(&self) -> &Random {
        &self.inner.config.random
    }

    pub(crate) fn watches(&self) -> &ClientLimit {
        &self.inner.watches
    }

    pub(crate) fn volume_files(&self) -> &VolumeFiles {
        &self.inner.volume_files
    }

    /// Returns the state used when running as one of several servers.
    pub(crate) fn ha_state(&self) -> &HaState {
        &self.inner.ha_state
    }

    /// Waits for a permit from the fair queue. In-process requests need none.
    pub(crate) async fn acquire_permit(
        &self,
        user: &UserInfo,
        path: &str,
        origin: &Origin,
        has_yielded: bool,
    ) -> Result<Option<RequestPermit>, Status> {
        let Origin::Connection(connection) = origin else { return Ok(None) };
        if is_lease_renewal(user, path) {
            return self.inner.lease_queue.permit(&user.name, connection.id).await.map(Some);
        }
        let permit = self.inner.queue.permit(&user.name, connection.id).await?;
        // Handlers rarely yield, so let other tasks run here unless this one has just yielded.
        if !has_yielded {
            tokio::task::yield_now().await;
        }
        Ok(Some(permit))
    }

    /// Returns whether a node's agent responds. Waits for as long as its tunnel hangs.
    pub async fn ping_node(&self, name: &str) -> bool {
        match self.nodes().tunnels().find(name) {
            Some(tunnel) => tunnel.ping().await,
            None => self.nodes().node(name).is_ok(),
        }
    }

    pub(crate) fn token_key(&self) -> &TokenKey {
        &self.inner.config.tokens
    }
}
