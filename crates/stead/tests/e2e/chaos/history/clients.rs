//! The clients that produce the history. Each uses one server, and each register is a ConfigMap.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::join_all;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ListParams, PostParams, WatchEvent, WatchParams};
use kube::config::Kubeconfig;
use kube::{Api, ResourceExt};
use serde_json::json;
use tokio::time::{Interval, MissedTickBehavior, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::checker::{ABSENT, Event, Operation, Outcome, Record};
use super::cluster::SERVERS;
use crate::harness::{Host, TIMEOUT_SECS, client_of, until};

/// The request timeouts of each server's clients. The first measures outages; the second receives the late responses
/// of a server that was suspended or partitioned.
const TIMEOUTS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(20)];
/// The minimum interval between a client's writes. Clients differ slightly, so that they overlap in every order.
const INTERVAL_MILLIS: std::ops::Range<u64> = 200..300;
/// The checker's cost is quadratic, so clients move to a new register after this many attempts.
const WRITES_PER_REGISTER: u64 = 200;
/// A watch without events for this long is reopened.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);
const LABEL: &str = "register";

/// The running clients. Dropping this stops them.
pub(super) struct Workload {
    log: Arc<Log>,
    thread: JoinHandle<Vec<Event>>,
    stop: DropGuard,
}

#[derive(Default)]
struct Log {
    records: Mutex<Vec<Record>>,
    last_value: AtomicU64,
}

impl Workload {
    /// Starts the clients on `host`, with one kubeconfig per server.
    pub(super) fn start(host: Arc<Host>, kubeconfigs: Vec<Kubeconfig>) -> Self {
        let (log, stop) = (Arc::new(Log::default()), CancellationToken::new());
        let (shared, stopped) = (Arc::clone(&log), stop.clone());
        let thread = std::thread::spawn(move || {
            host.enter_network();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(shared.run(&kubeconfigs, &stopped))
        });
        Self { log, thread, stop: stop.drop_guard() }
    }

    /// Returns the writes that were acknowledged after `since`, newest first.
    fn writes_since(&self, since: Instant) -> Vec<Record> {
        let is_write =
            |record: &Record| matches!(record.operation, Operation::Swap { outcome: Outcome::Applied, .. });
        self.log
            .records()
            .iter()
            .rev()
            .copied()
            .take_while(|record| record.returned > since)
            .filter(is_write)
            .collect()
    }

    pub(super) fn wait_for_writes_through_all_servers(&self) {
        let since = Instant::now();
        for server in 0..SERVERS {
            until(&format!("server {server} accepts writes"), || {
                assert!(!self.thread.is_finished(), "a client failed");
                self.writes_since(since).iter().any(|record| record.server == server)
            });
        }
    }

    /// Returns the longest time after `since` in which no server acknowledged a write.
    pub(super) fn longest_write_gap(&self, since: Instant) -> Duration {
        let times: Vec<_> =
            self.writes_since(since).iter().map(|record| record.returned).chain([since]).collect();
        times.windows(2).map(|pair| pair[0] - pair[1]).max().expect("a write")
    }

    /// Stops the clients, and returns their operations and the events of all watches.
    pub(super) fn finish(self) -> (Vec<Record>, Vec<Event>) {
        drop(self.stop);
        let events = self.thread.join().expect("no client fails");
        (self.log.records().clone(), events)
    }
}

impl Log {
    fn records(&self) -> MutexGuard<'_, Vec<Record>> {
        self.records.lock().expect("no client fails")
    }

    fn record(&self, server: usize, register: u64, called: Instant, operation: Operation) {
        self.records().push(Record { server, register, operation, called, returned: Instant::now() });
    }

    async fn run(&self, kubeconfigs: &[Kubeconfig], stop: &CancellationToken) -> Vec<Event> {
        let (mut writers, mut watchers) = (Vec::new(), Vec::new());
        for (server, kubeconfig) in kubeconfigs.iter().enumerate() {
            let connect = async || Api::default_namespaced(client_of(kubeconfig.clone()).await);
            for limit in TIMEOUTS {
                writers.push(self.read_and_swap(connect().await, server, limit, stop));
            }
            watchers.push(Watcher::new(connect().await));
        }
        let watching = join_all(watchers.iter_mut().map(|watcher| watcher.run_until(|_| false)));
        tokio::join!(join_all(writers), stop.run_until_cancelled(watching));

        let (called, mut last) = (Instant::now(), Watcher::new(watchers[0].api.clone()));
        let limit = Duration::from_secs(TIMEOUT_SECS);
        timeout(limit, last.run_until(|last| last.is_synced)).await.expect("the final list succeeds");
        for register in 0..=self.last_value.load(Ordering::Relaxed) / WRITES_PER_REGISTER {
            let value = last.values.get(&register.to_string()).copied().unwrap_or(ABSENT);
            self.record(0, register, called, Operation::Read(value));
        }
        for watcher in &mut watchers {
            let caught_up = watcher.run_until(|watcher| watcher.values == last.values);
            timeout(limit, caught_up).await.expect("every watch reaches the final state");
            assert!(!watcher.events.is_empty(), "every watch delivers events");
        }
        watchers.into_iter().flat_map(|watcher| watcher.events).collect()
    }

    async fn read_and_swap(
        &self,
        api: Api<ConfigMap>,
        server: usize,
        limit: Duration,
        stop: &CancellationToken,
    ) {
        let (mut rate, params) = (rate_limit(), PostParams::default());
        while !stop.is_cancelled() {
            rate.tick().await;
            let to = self.last_value.fetch_add(1, Ordering::Relaxed) + 1;
            let register = to / WRITES_PER_REGISTER;
            let (name, called) = (register.to_string(), Instant::now());
            let Ok(Ok(current)) = timeout(limit, api.get_opt(&name)).await else { continue };
            let from = current.as_ref().map_or(ABSENT, value_of);
            self.record(server, register, called, Operation::Read(from));

            let version = current.and_then(|current| current.metadata.resource_version);
            let metadata = json!({"name": name, "resourceVersion": version, "labels": {LABEL: ""}});
            let next = json!({"metadata": metadata, "data": {"value": to.to_string()}});
            let (next, called) = (serde_json::from_value(next).expect("a ConfigMap"), Instant::now());
            let response = match from {
                ABSENT => timeout(limit, api.create(&params, &next)).await,
                _ => timeout(limit, api.replace(&name, &params, &next)).await,
            };
            let outcome = match response {
                Ok(Ok(_)) => Outcome::Applied,
                Ok(Err(kube::Error::Api(status))) if status.code == 409 => Outcome::Conflict,
                _ => Outcome::Unknown,
            };
            self.record(server, register, called, Operation::Swap { from, to, outcome });
        }
    }
}

/// A cache of all registers that lists and watches as an informer does.
struct Watcher {
    api: Api<ConfigMap>,
    values: BTreeMap<String, u64>,
    revision: u64,
    is_synced: bool,
    events: Vec<Event>,
}

impl Watcher {
    fn new(api: Api<ConfigMap>) -> Self {
        Self { api, values: BTreeMap::new(), revision: 0, is_synced: false, events: Vec::new() }
    }

    async fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let mut rate = rate_limit();
        while !is_done(self) {
            rate.tick().await;
            let _ = if self.is_synced { self.watch(&is_done).await } else { self.list().await };
        }
    }

    async fn list(&mut self) -> Option<()> {
        let list =
            timeout(WATCH_TIMEOUT, self.api.list(&ListParams::default().labels(LABEL))).await.ok()?.ok()?;
        self.advance(list.metadata.resource_version.as_deref());
        self.values = list.iter().map(|register| (register.name_any(), value_of(register))).collect();
        self.is_synced = true;
        Some(())
    }

    async fn watch(&mut self, is_done: &impl Fn(&Self) -> bool) -> Option<()> {
        let (api, params, from) =
            (self.api.clone(), WatchParams::default().labels(LABEL), self.revision.to_string());
        let mut events = timeout(WATCH_TIMEOUT, api.watch(&params, &from)).await.ok()?.ok()?.boxed();
        while self.is_synced && !is_done(self) {
            match timeout(WATCH_TIMEOUT, events.next()).await.ok()?? {
                Ok(WatchEvent::Added(register) | WatchEvent::Modified(register)) => {
                    self.advance(register.metadata.resource_version.as_deref());
                    let to = value_of(&register);
                    let from = self.values.insert(register.name_any(), to).unwrap_or(ABSENT);
                    self.events.push(Event { from, to });
                }
                Ok(WatchEvent::Bookmark(bookmark)) => self.advance(Some(&bookmark.metadata.resource_version)),
                Ok(WatchEvent::Deleted(register)) => panic!("no client deleted {register:?}"),
                Ok(WatchEvent::Error(status)) | Err(kube::Error::Api(status)) => {
                    self.is_synced = status.code != 410;
                }
                Err(_) => return None,
            }
        }
        Some(())
    }

    fn advance(&mut self, version: Option<&str>) {
        let revision = version.and_then(|version| version.parse().ok()).expect("a resourceVersion");
        assert!(revision >= self.revision, "the resourceVersion fell from {} to {revision}", self.revision);
        self.revision = revision;
    }
}

fn value_of(register: &ConfigMap) -> u64 {
    register.data.as_ref().and_then(|data| data.get("value")?.parse().ok()).expect("a value")
}

fn rate_limit() -> Interval {
    let mut interval = tokio::time::interval(Duration::from_millis(rand::random_range(INTERVAL_MILLIS)));
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}
