//! Keeps the output of `why` and `status` current through watches.

mod poller;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use codec::Codec;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Event;
use plan_core::{Key, KindName, World};
use registry::GC_KINDS;
use serde_json::{Value, json};
use tokio::sync::mpsc::{self, Sender};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::poller::{Poller, Responses};
use super::fetch::{
    CLUSTER_WIDE_KINDS, NAMESPACE_DELETION_KINDS, NODE, add_if_branch, add_node_leases, may_be_hidden,
    readable_scope,
};
use super::snapshots::{Snapshots, add_referenced};
use super::{as_data, crash_logs, items, survey_waiting};
use crate::api::{Api, Url, segment};
use crate::error::Error;
use crate::follow::{WatchUpdate, follow_with_retry};
use crate::resource::Resource;
use crate::session::Session;
use crate::verbs::status::reports::Reports;

/// The number of buffered watch updates.
const CHANNEL_CAPACITY: usize = 64;
/// The minimum interval between refreshes, which batches bursts of changes.
const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a refresh is at least this multiple of its duration.
const IDLE_FACTOR: u32 = 4;
/// The refresh interval while an object is waiting, because explanations include durations.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The refresh interval while no object is waiting.
const IDLE_INTERVAL: Duration = Duration::from_mins(1);
/// The interval between checks that the user still has access.
const ACCESS_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout for reading the logs of failed containers.
const LOG_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for fetching the objects that are not watched.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Events are cached separately from the world.
const EVENT: KindName = ("v1", "Event");

/// A list to follow.
struct Source {
    kind: KindName,
    url: Url,
    is_namespaced: bool,
    /// Whether the list is needed only while a namespace is terminating.
    is_for_namespace_deletion: bool,
    /// Whether all namespaces are needed but only one is readable.
    is_partial: bool,
}

type SourceUpdate = (usize, Result<WatchUpdate, Error>);

/// Calls `on_change` with the output of `why -o json`, and with that of `status -o json` under the key `status`,
/// initially and on every change. Returns when the callback breaks or the server rejects a request.
pub(crate) async fn follow_reasons(
    session: &Session,
    namespace: Option<&str>,
    mut on_change: impl AsyncFnMut(Result<Value, Error>) -> ControlFlow<()>,
) {
    let api = session.api.quiet();
    let sources = sources(session, namespace).await;
    let (updates, mut coming) = mpsc::channel(CHANNEL_CAPACITY);
    let follow = |index: usize| feed(&api, &sources[index].url, index, updates.clone());
    let mut view = View::new(session, namespace, &sources);
    let mut followers: FuturesUnordered<_> = view.unlisted.iter().map(|index| follow(*index)).collect();
    let mut poller = Poller::new(session, namespace);
    let mut denial = Box::pin(wait_for_denial(&api, namespace));
    loop {
        let mut outputs = Vec::new();
        tokio::select! {
            biased;
            error = &mut denial => outputs.push(Err(error)),
            Some(()) = followers.next() => {}
            responses = poller.next(&view.world), if view.unlisted.is_empty() => match responses {
                Ok(responses) => view.set_reports(responses),
                Err(error) => outputs.push(Err(error)),
            },
            () = view.is_due() => outputs.extend(view.refresh().await.into_iter().map(Ok)),
            Some((index, update)) = coming.recv() => {
                if let Err(error) = view.apply(index, update).await {
                    // Its requests have failed too, and would report nothing.
                    poller = Poller::new(session, namespace);
                    outputs.push(Err(error));
                } else if sources[index].kind != EVENT {
                    poller.invalidate();
                }
                followers.extend(view.further_sources().into_iter().map(follow));
            }
        }
        for output in outputs {
            let is_final = output.as_ref().is_err_and(Error::is_permanent);
            if on_change(output).await.is_break() || is_final {
                return;
            }
        }
    }
}

/// Returns the error once the user may no longer list pods. Servers authorize a watch only at its start.
async fn wait_for_denial(api: &Api, namespace: Option<&str>) -> Error {
    let scope = namespace.map(|namespace| format!("/namespaces/{}", segment(namespace))).unwrap_or_default();
    let one_pod = Url::new(format!("/api/v1{scope}/pods")).with("limit", "1");
    loop {
        sleep(ACCESS_INTERVAL).await;
        if let Err(error) = api.get(&one_pod).await
            && error.is_permanent()
        {
            return error;
        }
    }
}

async fn feed(api: &Api, url: &Url, index: usize, updates: Sender<SourceUpdate>) {
    follow_with_retry(api, url, async |update| match updates.send((index, update)).await {
        Ok(()) => ControlFlow::Continue(()),
        Err(_) => ControlFlow::Break(()),
    })
    .await;
}

/// The cached state and the last output.
struct View<'a> {
    session: &'a Session,
    namespace: Option<&'a str>,
    sources: &'a [Source],
    /// The sources that have not been listed yet.
    unlisted: BTreeSet<usize>,
    /// Whether the sources for namespace deletion are watched too.
    follows_namespace_deletion: bool,
    world: World,
    events: Vec<Event>,
    /// `None` until the first responses since the server became reachable.
    reports: Option<Reports>,
    last_sent: Vec<Value>,
    /// Whether the loss of the server was reported.
    is_disconnected: bool,
    earliest_refresh: Instant,
    next_refresh: Instant,
}

impl<'a> View<'a> {
    fn new(session: &'a Session, namespace: Option<&'a str>, sources: &'a [Source]) -> Self {
        let now = Instant::now();
        let unlisted =
            (0..sources.len()).filter(|index| !sources[*index].is_for_namespace_deletion).collect();
        let mut world = World::default();
        let events = Vec::new();
        if sources.iter().any(|source| source.is_partial) {
            world.hide(NODE);
        }
        Self {
            session,
            namespace,
            sources,
            unlisted,
            follows_namespace_deletion: false,
            world,
            events,
            reports: None,
            last_sent: Vec::new(),
            is_disconnected: false,
            earliest_refresh: now,
            next_refresh: now,
        }
    }

    /// Waits until the next refresh is due.
    async fn is_due(&self) {
        if !self.unlisted.is_empty() {
            std::future::pending::<()>().await;
        }
        sleep_until(self.next_refresh).await;
    }

    fn set_reports(&mut self, responses: Responses) {
        self.reports = Some(responses.reports);
        self.world.reported_coverage = responses.coverage;
        self.next_refresh = self.earliest_refresh;
    }

    /// Recomputes the outputs, and returns those that have changed.
    async fn refresh(&mut self) -> Vec<Value> {
        // The watches report an unreachable server, and the next refresh tries again.
        let _ = timeout(FETCH_TIMEOUT, self.add_unwatched()).await;
        let started = Instant::now();
        let found = survey_waiting(self.session, &self.world, &self.events, None, self.namespace);
        let mut outputs = vec![as_data(&self.world, &found)];
        if let Some(reports) = &self.reports {
            let status = reports.evaluate(self.session, &self.world, &self.events, self.namespace);
            outputs.push(json!({"status": status}));
        }
        let now = Instant::now();
        self.earliest_refresh = now + DEBOUNCE_INTERVAL.max(started.elapsed() * IDLE_FACTOR);
        self.next_refresh = now + if found.waiting.is_empty() { IDLE_INTERVAL } else { REFRESH_INTERVAL };
        self.is_disconnected = false;
        let changed = outputs.iter().filter(|output| !self.last_sent.contains(output)).cloned().collect();
        self.last_sent = outputs;
        changed
    }

    async fn add_unwatched(&mut self) -> Result<(), Error> {
        if self.last_sent.is_empty() {
            add_if_branch(self.session, self.namespace, &mut self.world).await;
        }
        add_referenced(self.session, self.namespace, &mut self.world).await?;
        add_node_leases(self.session, &mut self.world).await
    }

    async fn apply(&mut self, index: usize, update: Result<WatchUpdate, Error>) -> Result<(), Error> {
        let source = &self.sources[index];
        match update {
            Ok(update) if source.kind == EVENT => self.apply_events(update),
            Ok(update) => self.apply_objects(source.kind, update).await,
            // Not every cluster has every kind.
            Err(error) if error.is_not_found() => {}
            // Continue without kinds that the user may not list.
            Err(error) if may_be_hidden(source.kind, &error) => self.world.hide(source.kind),
            Err(error) => {
                // Resend the output after reconnecting. Every watch fails, so report the outage only once.
                self.unlisted.insert(index);
                self.reports = None;
                self.last_sent.clear();
                let is_new = !std::mem::replace(&mut self.is_disconnected, true);
                return if is_new || error.is_permanent() { Err(error) } else { Ok(()) };
            }
        }
        self.unlisted.remove(&index);
        self.next_refresh = self.earliest_refresh;
        Ok(())
    }

    async fn apply_objects(&mut self, kind: KindName, update: WatchUpdate) {
        match update {
            WatchUpdate::List(list) => {
                let revision = revision(&list);
                let objects = self.with_last_words(kind, items(list)).await;
                self.world.replace(kind, objects, revision);
            }
            WatchUpdate::Change(change, object) if change == "DELETED" => {
                self.world.remove(kind, &Key::new(object.namespace(), object.name()), revision(&object));
            }
            WatchUpdate::Change(_, object) => {
                for object in self.with_last_words(kind, vec![object]).await {
                    // An object that cannot be decoded keeps its cached version.
                    let _ = self.world.apply(kind, object);
                }
            }
        }
    }

    async fn with_last_words(&self, kind: KindName, mut objects: Vec<Value>) -> Vec<Value> {
        if kind.1 == "Pod" {
            let adding = crash_logs::add(self.session, self.namespace, &Value::Null, &mut objects);
            // An unreachable node returns no logs.
            let _ = timeout(LOG_TIMEOUT, adding).await;
        }
        objects
    }

    fn apply_events(&mut self, update: WatchUpdate) {
        let read = |event: Value| Event::read(event.into()).ok();
        match update {
            WatchUpdate::List(list) => self.events = items(list).into_iter().filter_map(read).collect(),
            WatchUpdate::Change(change, event) => {
                let Some(event) = read(event) else { return };
                self.events.retain(|cached| cached.metadata.uid != event.metadata.uid);
                if change != "DELETED" {
                    self.events.push(event);
                }
            }
        }
    }

    /// Returns the additional sources to watch once a namespace is terminating.
    fn further_sources(&mut self) -> Vec<usize> {
        let is_of_interest = |name: &str| self.namespace.is_none_or(|namespace| namespace == name);
        let is_emptied = self.world.namespaces.iter().any(|namespace| {
            let meta = &namespace.metadata;
            meta.deletion_timestamp.is_some() && is_of_interest(meta.name.as_deref().unwrap_or_default())
        });
        if self.follows_namespace_deletion || !is_emptied {
            return Vec::new();
        }
        self.follows_namespace_deletion = true;
        let more: Vec<usize> =
            (0..self.sources.len()).filter(|index| self.sources[*index].is_for_namespace_deletion).collect();
        for source in more.iter().map(|index| &self.sources[*index]) {
            self.world.register_kind(source.kind, source.is_namespaced);
        }
        self.unlisted.extend(&more);
        more
    }
}

fn revision(object: &Value) -> u64 {
    object.resource_version().parse().unwrap_or(0)
}

/// Returns the collections that `fetch` lists.
async fn sources(session: &Session, namespace: Option<&str>) -> Vec<Source> {
    let source = |kind: KindName, scope: Option<&str>, is_for_namespace_deletion: bool| {
        let resource = Resource::from(registry::by_gvk(kind.0, kind.1)?);
        let url = Snapshots::Unfinished.restrict(kind, resource.collection(scope));
        let is_partial = scope.is_some() && CLUSTER_WIDE_KINDS.contains(&kind.1);
        Some(Source { kind, url, is_namespaced: resource.namespaced, is_for_namespace_deletion, is_partial })
    };
    let mut sources = Vec::new();
    for kind in World::KINDS {
        // Ignore errors here; the watch reports an unreachable server.
        let scope = readable_scope(session, namespace, *kind).await.unwrap_or_default();
        sources.extend(source(*kind, scope, NAMESPACE_DELETION_KINDS.contains(&kind.1)));
    }
    let others = GC_KINDS.iter().map(|kind| kind.name).filter(|kind| !World::KINDS.contains(kind));
    let others = others.filter(|kind| *kind != EVENT).map(|kind| source(kind, namespace, true));
    sources.extend(others.chain([source(EVENT, namespace, false)]).flatten());
    sources
}
