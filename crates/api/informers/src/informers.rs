//! Lists and watches objects to keep a world current, and notifies listeners (like
//! `k8s.io/client-go/tools/cache.Reflector`).

mod clock;
mod scan;

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use apimachinery::inject::Clock;
use backoff::Backoff;
use futures::AsyncBufReadExt;
use http::Request;
use http::header::ACCEPT;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::core::WatchEvent;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use plan_core::autoscaling::AutoscalerState;
use plan_core::autoscaling::responses::{MetricsResponse, record_metrics};
use plan_core::scheduling::reservation;
use plan_core::world::List;
use plan_core::{Change, Key, KindName, Object, World};
use registry::{GC_KINDS, GcKind};
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::task::coop::consume_budget;
use tokio::time::Instant;

use crate::clock_steps::StepDetector;
use crate::custom;
use crate::head::Head;
use crate::paths::collection_path;
use crate::referenced::{self, PodReference, ReferencedObjects};

/// The backoff after a failed list or watch. A watch that lasts as long as the maximum delay resets it.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(5));
/// The `timeoutSeconds` of a watch.
const WATCH_SECONDS: u32 = 290;
/// The `Accept` headers for full objects and for lists of them.
const ACCEPT_FULL: [&str; 2] = ["application/json"; 2];
/// The `Accept` headers for metadata only.
const ACCEPT_METADATA: [&str; 2] = [
    "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1",
    "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
];

/// The kinds that a node needs for pods, NetworkPolicies, Services and volumes.
const NODE_KINDS: [KindName; 14] = [
    ("v1", "Namespace"),
    ("v1", "Node"),
    ("v1", "Pod"),
    ("v1", "Service"),
    ("v1", "PersistentVolumeClaim"),
    ("v1", "PersistentVolume"),
    ("discovery.k8s.io/v1", "EndpointSlice"),
    ("networking.k8s.io/v1", "NetworkPolicy"),
    ("node.k8s.io/v1", "RuntimeClass"),
    ("snapshot.storage.k8s.io/v1", "VolumeSnapshot"),
    ("snapshot.storage.k8s.io/v1", "VolumeSnapshotClass"),
    ("snapshot.storage.k8s.io/v1", "VolumeSnapshotContent"),
    ("storage.k8s.io/v1", "CSIDriver"),
    ("storage.k8s.io/v1", "StorageClass"),
];

type Listener = Box<dyn Fn(&World, &Change) + Send + Sync>;

/// Keeps a [`World`] current. Share it behind an `Arc`.
pub struct Informers {
    pub(crate) client: Client,
    clock: Clock,
    /// Locked before `world`.
    step_detector: Mutex<StepDetector>,
    clock_offset: watch::Sender<SignedDuration>,
    kinds: Vec<GcKind>,
    /// Notified when a CRD changes; `None` if custom resources are not watched.
    pub(crate) crds_changed: Option<Notify>,
    /// The individually watched Secrets and ConfigMaps; `None` if all are watched.
    pub(crate) singles: Option<ReferencedObjects>,
    world: RwLock<World>,
    /// Held from a change until all listeners have run, so that they see changes in order.
    order: Mutex<()>,
    listeners: RwLock<Vec<Listener>>,
    unsynced: AtomicUsize,
    /// Notified when the last kind has been listed. A tokio watch channel would wake waiters in random order.
    synced: Notify,
}

impl Informers {
    /// Creates informers for the kinds that planners act on. [`Informers::run`] starts them. `clock` timestamps node
    /// heartbeats.
    pub fn new(client: Client, clock: Clock) -> Arc<Self> {
        let kinds = GC_KINDS.iter().filter(|kind| is_fully_cached(kind)).copied().collect();
        Self::with_kinds(kinds, (None, None), client, clock)
    }

    /// Like [`Self::new`], but also caches the metadata of all other kinds, for the garbage collector.
    pub fn for_all_kinds(client: Client, clock: Clock) -> Arc<Self> {
        Self::with_kinds(GC_KINDS.clone(), (Some(Notify::new()), None), client, clock)
    }

    /// Creates informers within a node's permissions. Only the ConfigMaps and Secrets that `references` finds in its
    /// pods are watched.
    pub fn for_node(
        client: Client,
        clock: Clock,
        node: &str,
        references: fn(&Pod) -> Vec<PodReference>,
    ) -> Arc<Self> {
        let kinds = GC_KINDS.iter().filter(|kind| NODE_KINDS.contains(&kind.name)).copied().collect();
        let singles = ReferencedObjects { node: node.to_owned(), references, changed: Notify::new() };
        Self::with_kinds(kinds, (None, Some(singles)), client, clock)
    }

    fn with_kinds(
        kinds: Vec<GcKind>,
        (crds_changed, singles): (Option<Notify>, Option<ReferencedObjects>),
        client: Client,
        clock: Clock,
    ) -> Arc<Self> {
        Arc::new(Self {
            crds_changed,
            client,
            clock,
            step_detector: Mutex::default(),
            clock_offset: watch::Sender::default(),
            // The task for individual objects counts as one kind.
            unsynced: AtomicUsize::new(kinds.len() + usize::from(singles.is_some())),
            singles,
            kinds,
            world: RwLock::default(),
            order: Mutex::default(),
            listeners: RwLock::default(),
            synced: Notify::new(),
        })
    }

    /// Calls `listener` after every later change, with the updated world, sequentially and in order. Register before
    /// reading [`Informers::world`], so that no change is missed.
    ///
    /// Listeners must be fast, and must not call back into the informers.
    pub fn on_change(&self, listener: impl Fn(&World, &Change) + Send + Sync + 'static) {
        self.listeners.write().push(Box::new(listener));
    }

    /// Locks the cache for reading. Do not hold the guard across an await, and use [`Informers::scan`] for work that
    /// grows with the cluster.
    pub fn world(&self) -> RwLockReadGuard<'_, World> {
        self.world.read()
    }

    /// Resolves once every kind has been listed.
    pub async fn synced(&self) {
        // Create the future before checking, so that no notification is missed.
        let notified = self.synced.notified();
        if self.unsynced.load(Ordering::Acquire) > 0 {
            notified.await;
        }
    }

    /// Applies a write response to the world, so that no planner sees older state.
    pub fn observe(&self, object: &RawValue) {
        let head = Head::parse(object);
        let Some(kind) = head.known_kind() else { return };
        // Individually watched objects have no watch revision for the whole kind.
        let is_single = self.singles.is_some() && ReferencedObjects::has(kind);
        if !is_single && self.world().has_observed(kind, &head.key(), head.revision().unwrap_or(0)) {
            return;
        }
        match read(kind, &head, object) {
            Ok(object) if is_single => {
                self.change(|world| world.apply_object(object).into_iter().collect());
            }
            Ok(object) => self.change(|world| world.observe_object(object).into_iter().collect()),
            Err(error) => tracing::warn!("cannot decode a write response: {error}"),
        }
    }

    /// Reserves node capacity for a pod that is about to be created ([`plan_core::scheduling::reservation`]).
    pub(crate) fn reserve(&self, pod: &Object) -> Option<String> {
        reservation::reserve(&mut self.write(), pod)
    }

    /// Stores an autoscaler's measurement ([`plan_core::autoscaling::responses::record_metrics`]).
    pub(crate) fn record_measurement(&self, key: &Key, measurement: MetricsResponse) {
        let now = self.clock.now();
        self.change(|world| record_metrics(world, key, measurement, now).into_iter().collect());
    }

    /// Stores an autoscaler's state.
    pub(crate) fn set_autoscaler_state(&self, key: &Key, state: Option<&Arc<AutoscalerState>>) {
        self.write().autoscaling.set(key, state);
    }

    /// Lists and watches every kind until `shutdown` resolves.
    pub async fn run(self: Arc<Self>, shutdown: impl Future<Output = ()>) {
        let mut tasks = self.tasks();
        shutdown.await;
        tasks.shutdown().await;
    }

    fn tasks(self: Arc<Self>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for kind in self.kinds.clone() {
            let this = Arc::clone(&self);
            tasks.spawn(async move { this.follow(WatchedKind::built_in(&kind)).await });
        }
        let this = Arc::clone(&self);
        tasks.spawn(async move { this.watch_clock().await });
        tasks.spawn(custom::follow(Arc::clone(&self)));
        tasks.spawn(referenced::follow(self));
        tasks
    }

    pub(crate) async fn follow(&self, kind: WatchedKind) {
        let mut backoff = BACKOFF;
        let mut first = true;
        loop {
            match Box::pin(self.list(&kind)).await {
                Ok(revision) => {
                    if std::mem::take(&mut first) && kind.is_awaited {
                        self.count_synced();
                    }
                    let cause = self.watch_until_expired(&kind, revision, &mut backoff).await;
                    tracing::debug!(kind = kind.name.1, "listing again: {cause}");
                }
                // Not every cluster has every kind, and the garbage collector can do without.
                Err(kube::Error::Api(status))
                    if first && !kind.is_fully_cached() && !kind.is_custom && is_permanent(status.code) =>
                {
                    tracing::warn!(kind = kind.name.1, "not collecting garbage: {}", status.message);
                    return self.count_synced();
                }
                Err(error) => {
                    tracing::debug!(kind = kind.name.1, "list failed: {error}");
                    // An object that the node may not read must not block the initial sync.
                    let is_refused = matches!(&error, kube::Error::Api(status) if is_permanent(status.code));
                    if is_refused && kind.only.is_some() && std::mem::take(&mut first) && kind.is_awaited {
                        self.count_synced();
                    }
                }
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    pub(crate) fn count_synced(&self) {
        if self.unsynced.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.synced.notify_waiters();
        }
        if let Some(singles) = &self.singles {
            singles.changed.notify_one();
        }
    }

    /// Returns the number of pending initial lists.
    pub(crate) fn unsynced(&self) -> usize {
        self.unsynced.load(Ordering::Acquire)
    }

    /// Adds `count` lists that must complete before the informers are synced.
    pub(crate) fn await_more(&self, count: usize) {
        self.unsynced.fetch_add(count, Ordering::AcqRel);
    }

    async fn list(&self, kind: &WatchedKind) -> Result<u64, kube::Error> {
        let [_, accept] = kind.accept_headers();
        let mut list: Value = self.client.request(kind.request("", accept)?).await?;
        let revision = list["metadata"]["resourceVersion"].as_str().and_then(|v| v.parse().ok()).unwrap_or(0);
        let items = match list["items"].take() {
            Value::Array(items) => items,
            _ => Vec::new(),
        };
        if let Some(key) = &kind.only {
            self.apply_single(kind.name, key, items, revision);
            return Ok(revision);
        }
        let mut list = List::new(kind.name, revision);
        for item in items {
            list.push(item);
            // A long list must not keep other tasks from this thread.
            consume_budget().await;
        }
        self.change(|world| {
            world.register_kind(kind.name, kind.is_namespaced);
            let (mut changes, unreadable) = world.apply_list(list);
            if kind.is_custom {
                changes.extend(world.owned_by_kind(kind.name));
            }
            for error in unreadable {
                log_undecodable(kind.name, &error);
            }
            changes
        });
        Ok(revision)
    }

    /// Applies the list result of an individually watched object.
    fn apply_single(&self, kind: KindName, key: &Key, items: Vec<Value>, revision: u64) {
        self.change(|world| match items.into_iter().next() {
            None => world.remove(kind, key, revision).into_iter().collect(),
            Some(object) => match world.apply(kind, object) {
                Ok(change) => change.into_iter().collect(),
                Err(error) => {
                    log_undecodable(kind, &error);
                    Vec::new()
                }
            },
        });
    }

    /// Watches, resuming after each normal end, until an error requires a relist.
    async fn watch_until_expired(
        &self,
        kind: &WatchedKind,
        mut last_revision: u64,
        backoff: &mut Backoff,
    ) -> kube::Error {
        loop {
            let from = last_revision;
            let began = Instant::now();
            let result = self.watch(kind, &mut last_revision).await;
            // Back off if the server keeps closing watches immediately.
            let good = last_revision > from || began.elapsed() >= BACKOFF.max_delay();
            if good {
                backoff.reset();
            }
            match result {
                Ok(()) if good => {}
                Ok(()) => tokio::time::sleep(backoff.next_delay()).await,
                Err(error) => return error,
            }
        }
    }

    async fn watch(&self, kind: &WatchedKind, last_revision: &mut u64) -> Result<(), kube::Error> {
        let query = format!(
            "watch=true&allowWatchBookmarks=true&timeoutSeconds={WATCH_SECONDS}&resourceVersion={last_revision}"
        );
        let [accept, _] = kind.accept_headers();
        let request = kind.request(&query, accept)?;
        let kind = kind.name;
        // Most watched kinds have no objects, so avoid allocating a buffer for them.
        let mut lines = Box::pin(Box::pin(self.client.request_stream(request)).await?);
        loop {
            let mut line = Vec::new();
            lines.read_until(b'\n', &mut line).await.map_err(kube::Error::ReadEvents)?;
            if !line.ends_with(b"\n") {
                return Ok(());
            }
            // Events are parsed in two steps, which requires `type` to be the first field, as upstream serializes it.
            match serde_json::from_slice::<WatchEvent<&RawValue>>(&line).map_err(kube::Error::SerdeError)? {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                    let head = Head::parse(object);
                    let revision = head.revision();
                    *last_revision = revision.unwrap_or(*last_revision);
                    // Most events repeat the response to one of this client's own writes.
                    if self.write().skip_known_event(kind, &head.key(), revision.unwrap_or(0)) {
                        continue;
                    }
                    match read(kind, &head, object) {
                        Ok(object) => {
                            self.change(|world| world.apply_object(object).into_iter().collect());
                        }
                        Err(error) => log_undecodable(kind, &error),
                    }
                }
                WatchEvent::Deleted(object) => {
                    let head = Head::parse(object);
                    *last_revision = head.revision().unwrap_or(*last_revision);
                    self.change(|world| {
                        world.remove(kind, &head.key(), *last_revision).into_iter().collect()
                    });
                }
                WatchEvent::Bookmark(bookmark) => {
                    *last_revision = bookmark.metadata.resource_version.parse().unwrap_or(*last_revision);
                }
                WatchEvent::Error(status) => return Err(kube::Error::Api(status)),
            }
        }
    }

    /// Updates the world and notifies the listeners.
    pub(crate) fn change(&self, update: impl FnOnce(&mut World) -> Vec<Change>) {
        let _in_order = self.order.lock();
        let changes = {
            let (mut world, now) = self.with_time(|| self.write());
            let changes = update(&mut world);
            for change in &changes {
                world.heartbeats.observe(change, now);
                world.track_quota_usage(change);
            }
            changes
        };
        if let Some(defined) = &self.crds_changed
            && changes.iter().any(|change| change.new.iter().chain(&change.old).any(is_definition))
        {
            defined.notify_one();
        }
        if let Some(singles) = &self.singles
            && changes.iter().any(|change| singles.are_changed_by(change))
        {
            singles.changed.notify_one();
        }
        let world = self.world();
        let listeners = self.listeners.read();
        for change in &changes {
            for listener in listeners.iter() {
                // A panicking listener must not stop the watch for the others.
                if catch_unwind(AssertUnwindSafe(|| listener(&world, change))).is_err() {
                    let of = change.new.as_ref().or(change.old.as_ref()).map(plan_core::Object::reference);
                    tracing::error!(?of, "a listener panicked over a change");
                }
            }
        }
    }

    fn write(&self) -> RwLockWriteGuard<'_, World> {
        self.world.write()
    }
}

/// Whether planners act on the kind.
fn is_fully_cached(kind: &GcKind) -> bool {
    World::KINDS.contains(&kind.name)
}

fn is_definition(object: &Object) -> bool {
    matches!(object, Object::CustomResourceDefinition(_))
}

/// A kind that is listed and watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WatchedKind {
    pub(crate) name: KindName,
    pub(crate) is_namespaced: bool,
    /// Whether the kind is a custom resource.
    pub(crate) is_custom: bool,
    /// Whether the initial sync waits for this list.
    pub(crate) is_awaited: bool,
    /// The path to list and watch.
    pub(crate) path: String,
    /// The key of the only watched object, if not all are watched.
    pub(crate) only: Option<Key>,
}

impl WatchedKind {
    fn built_in(kind: &GcKind) -> Self {
        let path = collection_path(kind.name.0, kind.name.1, "").unwrap_or_default();
        let name = kind.name;
        let is_namespaced = kind.is_namespaced;
        Self { name, is_namespaced, is_custom: false, is_awaited: true, path, only: None }
    }

    fn is_fully_cached(&self) -> bool {
        World::KINDS.contains(&self.name)
    }

    /// Returns the `Accept` headers for an object and for a list.
    fn accept_headers(&self) -> [&'static str; 2] {
        if self.is_fully_cached() { ACCEPT_FULL } else { ACCEPT_METADATA }
    }

    fn request(&self, query: &str, accept: &str) -> Result<Request<Vec<u8>>, kube::Error> {
        let before = match (query.is_empty(), self.path.contains('?')) {
            (true, _) => "",
            (false, true) => "&",
            (false, false) => "?",
        };
        let request = Request::get(format!("{}{before}{query}", self.path)).header(ACCEPT, accept);
        request.body(Vec::new()).map_err(kube::Error::HttpError)
    }
}

/// Returns whether retrying after this HTTP status is pointless.
fn is_permanent(code: u16) -> bool {
    matches!(code, 403 | 404)
}

/// Decodes an object. Call it without holding the world's lock.
fn read<'a>(kind: KindName, head: &Head<'a>, object: &'a RawValue) -> Result<Object, serde_json::Error> {
    Object::read(kind, &*head.without_managed_fields(object))
}

fn log_undecodable(kind: KindName, error: &serde_json::Error) {
    tracing::warn!(kind = kind.1, "skipping an object that cannot be decoded: {error}");
}
