//! The API server as a service that maps requests to responses, independent of sockets.

use std::borrow::Cow;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use apimachinery::inject::{Clock, Random};
use apimachinery::status::Status;
use bytes::Bytes;
use futures::FutureExt;
use http::{HeaderMap, Method, Uri};
use hyper::upgrade::OnUpgrade;
use registry::nodes::Graph;
use registry::rbac::Policy;
use registry::{Allocations, Catalogue, DEFINITIONS, Subresource, Version, reviews};
use store::Store;
use tokio_util::sync::CancellationToken;
use tunnel::Tunnels;

use crate::admission::Admission;
use crate::aggregation;
use crate::authn::{self, Client, TokenKey};
use crate::authz::Cache;
use crate::blocking::BlockingExecutor;
use crate::connections::client_limit::ClientLimit;
use crate::connections::fairness::{FairQueue, RequestPermit};
use crate::endpoints::body::RequestBody;
use crate::endpoints::negotiate::ResponseShape;
use crate::endpoints::origin::{Connection, Origin};
use crate::endpoints::query::Query;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::{self, Route, Target};
use crate::endpoints::timeout;
use crate::handlers;
use crate::joining::members::Members;
use crate::joining::servers::{self, HaState};
use crate::metrics::{Metrics, MetricsSource};
use crate::node_streams::NodeStreams;
use crate::objects::attributes::AttributeCache;
use crate::objects::object_cache::ObjectCache;
use crate::objects::rest::UpdateScope;
use crate::outbound::Outbound;
use crate::service::ApiService;
use crate::user::UserInfo;
use crate::{discovery, openapi};

/// The maximum size of a request body (upstream: `MaxRequestBodyBytes`).
pub(crate) const MAX_BODY_BYTES: usize = 3 << 20;
/// Bodies of at least this size are slow to parse and validate, so they are handled as blocking work.
const LARGE_BODY_BYTES: usize = 64 << 10;

/// The maximum number of concurrent watches across all clients. Each costs a history cursor and its connection's
/// buffers.
const MAX_WATCHES: usize = 20_000;

/// The configuration of an [`ApiServer`].
pub struct Config {
    /// The object store.
    pub store: Arc<dyn Store>,
    /// The range of cluster IPs, for instance `10.43.0.0/16`.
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
    admission: Admission,
    watch_event_cache: Arc<AttributeCache>,
    object_cache: ObjectCache,
    policy: Cache<Policy>,
    graph: Cache<Graph>,
    members: Cache<Members>,
    allocations: Cache<Allocations>,
    catalogue: Cache<Catalogue>,
    outbound: Outbound,
    tunnels: Arc<Tunnels>,
    shutdown: CancellationToken,
    queue: FairQueue,
    watches: ClientLimit,
    ha_state: HaState,
    connections: AtomicU64,
    metrics: Metrics,
    blocking: BlockingExecutor,
    openapi: openapi::DocumentCache,
}

/// A request whose body has arrived.
pub(crate) struct Request {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) query: Query,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// The unbuffered body of a proxied request, of any size. The mutex only exists to make the request `Sync`.
    pub(crate) stream: Option<std::sync::Mutex<RequestBody>>,
    /// The original request URI.
    pub(crate) uri: Uri,
    /// The upgrade handle, if the connection can be upgraded to a WebSocket.
    pub(crate) upgrade: Option<OnUpgrade>,
    /// The wall clock.
    pub(crate) clock: Clock,
    /// The authenticated user.
    pub(crate) user: Arc<UserInfo>,
    /// The origin of the request: a connection or this process.
    pub(crate) origin: Origin,
    /// The requested API version, if it is not the kind's primary version.
    pub(crate) version: Option<&'static Version>,
}

impl ApiServer {
    /// Creates a server without accessing the store; see [`ApiServer::bootstrap`].
    pub fn new(config: Config) -> Self {
        let inner = Inner {
            config,
            admission: Admission::default(),
            watch_event_cache: Arc::default(),
            object_cache: ObjectCache::default(),
            policy: Cache::default(),
            graph: Cache::default(),
            members: Cache::default(),
            allocations: Cache::default(),
            catalogue: Cache::default(),
            outbound: Outbound::default(),
            tunnels: Arc::default(),
            shutdown: CancellationToken::new(),
            queue: FairQueue::new(),
            watches: ClientLimit::new(MAX_WATCHES),
            ha_state: HaState::default(),
            connections: AtomicU64::new(0),
            metrics: Metrics::new(),
            blocking: BlockingExecutor::new(),
            openapi: openapi::DocumentCache::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Returns an in-process service authenticated as `user`.
    pub fn service(&self, user: UserInfo) -> ApiService {
        ApiService::new(self.clone(), user.into(), Origin::Process)
    }

    /// Creates the state of a new connection and the service that handles `client`'s requests on it.
    pub(crate) fn connection(&self, client: impl Into<Client>) -> (Arc<Connection>, ApiService) {
        let connection = Arc::new(Connection::new(self.inner.connections.fetch_add(1, Ordering::Relaxed)));
        let origin = Origin::Connection(Arc::clone(&connection));
        (connection, ApiService::new(self.clone(), client.into(), origin))
    }

    /// Registers an additional source for `/metrics` and metrics.k8s.io. Only the first call has an effect.
    pub fn set_metrics_source(&self, source: Arc<dyn MetricsSource>) {
        self.inner.metrics.set_source(source);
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

    /// Returns the streams of the node that runs in this process.
    pub(crate) fn streams(&self) -> &Arc<dyn NodeStreams> {
        &self.inner.config.streams
    }

    /// Returns the tunnels of connected nodes.
    pub(crate) fn tunnels(&self) -> &Arc<Tunnels> {
        &self.inner.tunnels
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

    /// Generates a random UUID.
    pub(crate) fn new_id(&self) -> String {
        uuid::Builder::from_random_bytes(self.random().bytes()).into_uuid().to_string()
    }

    pub(crate) fn watches(&self) -> &ClientLimit {
        &self.inner.watches
    }

    /// Returns the state used when running as one of several servers.
    pub(crate) fn ha_state(&self) -> &HaState {
        &self.inner.ha_state
    }

    /// Waits for a permit from the fair queue. In-process requests need none.
    pub(crate) async fn acquire_permit(
        &self,
        user: &str,
        origin: &Origin,
        has_yielded: bool,
    ) -> Result<Option<RequestPermit>, Status> {
        let Origin::Connection(connection) = origin else { return Ok(None) };
        let permit = self.inner.queue.permit(user, connection.id).await?;
        // Handlers rarely yield, so let other tasks run here unless this one has just yielded.
        if !has_yielded {
            tokio::task::yield_now().await;
        }
        Ok(Some(permit))
    }

    /// Returns the cache of events that watches processed recently.
    pub(crate) fn watch_event_cache(&self) -> &Arc<AttributeCache> {
        &self.inner.watch_event_cache
    }

    /// Returns the cache of recently read or written objects.
    pub(crate) fn object_cache(&self) -> &ObjectCache {
        &self.inner.object_cache
    }

    pub(crate) fn token_key(&self) -> &TokenKey {
        &self.inner.config.tokens
    }

    /// Returns the current RBAC policy.
    pub(crate) async fn policy(&self) -> Result<Arc<Policy>, Status> {
        self.inner.policy.current(self.store()).await
    }

    /// Returns the current node authorizer graph.
    pub(crate) async fn graph(&self) -> Result<Arc<Graph>, Status> {
        self.inner.graph.current(self.store()).await
    }

    /// Returns the current set of nodes.
    pub(crate) async fn members(&self) -> Result<Arc<Members>, Status> {
        self.inner.members.current(self.store()).await
    }

    /// Returns the currently allocated IP addresses and node ports.
    pub(crate) async fn allocations(&self) -> Result<Arc<Allocations>, Status> {
        self.inner.allocations.current(self.store()).await
    }

    /// Returns the kinds that are currently served.
    pub(crate) async fn catalogue(&self) -> Result<Arc<Catalogue>, Status> {
        self.inner.catalogue.current(self.store()).await
    }

    /// Returns the state for outbound requests to other servers.
    pub(crate) fn outbound(&self) -> &Outbound {
        &self.inner.outbound
    }

    pub(crate) fn admission(&self) -> &Admission {
        &self.inner.admission
    }

    /// Handles a request. Returns an error response if the handler fails or panics.
    pub(crate) async fn handle_request(&self, route: Route, request: Request) -> ApiResponse {
        let (path, is_large) = (request.path.clone(), request.body.len() >= LARGE_BODY_BYTES);
        let limit = match timeout::from_request(&route, &request) {
            Ok(limit) => limit,
            Err(status) => return respond::error_response(&status),
        };
        let handler = std::pin::pin!(self.dispatch(route, request));
        let work = AssertUnwindSafe(timeout::enforce(limit, handler)).catch_unwind();
        match if is_large { self.inner.blocking.run(work).await } else { work.await } {
            Ok(Ok(response)) => response,
            Ok(Err(status)) => respond::error_response(&status),
            Err(_) => {
                tracing::error!(path, "a handler panicked");
                respond::error_response(&Status::internal("the request handler panicked; see the server log"))
            }
        }
    }

    async fn dispatch(&self, route: Route, request: Request) -> Result<ApiResponse, Status> {
        let route = match route {
            Route::Resource(target) => return self.resource(request, target).await,
            Route::Server(server) => {
                return aggregation::proxy_to_aggregated_server(self, request, &server).await;
            }
            Route::Tunnel => return handlers::tunnel::tunnel(self, request),
            Route::Servers(task) => return servers::admit(self, request, task.as_deref()).await,
            other => other,
        };
        if !matches!(request.method, Method::GET | Method::HEAD) {
            return Err(Status::method_not_allowed());
        }
        match route {
            Route::Metrics => Ok(self.inner.metrics.render().await),
            Route::Health => {
                let check = request.path.split('/').find(|segment| !segment.is_empty()).unwrap_or_default();
                Ok(respond::health(check, request.query.all("verbose").next().is_some()))
            }
            Route::OpenIdConfiguration => Ok(authn::openid_configuration()),
            Route::KeySet => Ok(authn::key_set(self.token_key())),
            Route::OpenApiV2 => openapi::document_v2(self, &self.inner.openapi, &request).await,
            Route::OpenApiIndex => {
                Ok(openapi::index(&request, &*self.catalogue().await?, &self.aggregated_apis().await?))
            }
            Route::OpenApi(group_version) => {
                openapi::document(self, &self.inner.openapi, &request, &group_version).await
            }
            other => {
                discovery::handle(&*self.catalogue().await?, &self.aggregated_apis().await?, &other, &request)
            }
        }
    }

    /// Returns the served kinds and the CRDs of the custom ones.
    pub(crate) async fn kinds(&self) -> Result<openapi::Kinds, Status> {
        let catalogue = self.catalogue().await?;
        let (group, plural) = DEFINITIONS;
        let definitions = if catalogue.custom().next().is_none() {
            Vec::new()
        } else {
            self.list_objects(&format!("/{group}/{plural}/")).await?
        };
        Ok(openapi::Kinds { catalogue, definitions })
    }

    async fn resource(&self, mut request: Request, target: Target) -> Result<ApiResponse, Status> {
        request.version = route::version_at(&request.path, target.kind);
        // Reject a write before applying it if the client accepts no available response format.
        if !matches!(request.method, Method::GET | Method::HEAD) {
            let is_create_only = reviews::review_type(target.kind).is_some()
                || matches!(
                    target.subresource,
                    Some(Subresource::Token | Subresource::Binding | Subresource::Eviction)
                );
            let shape = match target.name.is_empty() && request.method == Method::DELETE {
                _ if is_create_only => ResponseShape::Review,
                true => ResponseShape::List,
                false => ResponseShape::Single,
            };
            handlers::representation(&request, &target, shape)?;
        }
        let deprecation = target.kind.strategy.deprecation();
        let response = match target.subresource {
            None if target.name.is_empty() => self.collection(request, target).await,
            None => self.object(request, target).await,
            Some(part) => self.subresource(request, target, part).await,
        };
        response.map(|response| respond::with_warnings(response, deprecation.map(Cow::into_owned).as_slice()))
    }

    async fn collection(&self, request: Request, target: Target) -> Result<ApiResponse, Status> {
        if registry::metrics_source(target.kind).is_some() {
            return handlers::resource_metrics::handle(self, &request, &target).await;
        }
        if let Some(review_kind) = reviews::review_type(target.kind) {
            return handlers::review::review(self, &request, &target, review_kind).await;
        }
        match request.method {
            Method::GET if request.query.flag("watch") => {
                handlers::watch::watch(self, request, &target).await
            }
            Method::GET => handlers::list::list(self, &request, &target).await,
            // Requests across all namespaces are read-only.
            _ if !target.is_fully_scoped() => Err(Status::method_not_allowed()),
            Method::POST => handlers::create::create(self, &request, &target).await,
            Method::DELETE if discovery::verbs(target.kind).contains(&"deletecollection") => {
                handlers::delete_collection::delete_collection(self, &request, &target).await
            }
            _ => Err(Status::method_not_allowed()),
        }
    }

    async fn object(&self, request: Request, target: Target) -> Result<ApiResponse, Status> {
        if registry::metrics_source(target.kind).is_some() {
            return handlers::resource_metrics::handle(self, &request, &target).await;
        }
        if reviews::review_type(target.kind).is_some() {
            return Err(Status::method_not_allowed());
        }
        match request.method {
            Method::GET => handlers::get::get(self, &request, &target).await,
            Method::PUT => handlers::update::update(self, &request, &target).await,
            Method::PATCH => handlers::patch::patch(self, &request, &target).await,
            Method::DELETE => handlers::delete::delete(self, &request, &target).await,
            _ => Err(Status::method_not_allowed()),
        }
    }

    async fn subresource(
        &self,
        request: Request,
        target: Target,
        part: Subresource,
    ) -> Result<ApiResponse, Status> {
        match (part, &request.method) {
            (Subresource::Status, _) => handlers::status::status(self, &request, &target).await,
            (Subresource::EphemeralContainers, _) => {
                handlers::status::handle_part(self, &request, &target, UpdateScope::EphemeralContainers).await
            }
            (Subresource::Resize, _) => {
                handlers::status::handle_part(self, &request, &target, UpdateScope::Resize).await
            }
            (Subresource::Approval, _) => handlers::approval::approval(self, &request, &target).await,
            (Subresource::Scale, _) => handlers::scale::scale(self, &request, &target).await,
            (Subresource::Finalize, &Method::PUT) => {
                handlers::finalize::finalize(self, &request, &target).await
            }
            (Subresource::Binding, &Method::POST) => {
                handlers::binding::binding(self, &request, &target).await
            }
            (Subresource::Eviction, &Method::POST) => {
                handlers::eviction::eviction(self, &request, &target).await
            }
            (Subresource::Token, &Method::POST) => handlers::token::token(self, &request, &target).await,
            (Subresource::Log, &Method::GET) => handlers::log::log(self, request, &target).await,
            (Subresource::Exec, &Method::GET | &Method::POST) => {
                handlers::exec::exec(self, request, &target).await
            }
            (Subresource::Attach, &Method::GET | &Method::POST) => {
                handlers::exec::attach(self, request, &target).await
            }
            (Subresource::Proxy, _) => handlers::proxy::proxy(self, request, &target).await,
            (Subresource::PortForward, &Method::GET | &Method::POST) => {
                handlers::port_forward::port_forward(self, request, &target).await
            }
            _ => Err(Status::method_not_allowed()),
        }
    }
}
