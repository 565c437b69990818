//! Records `core/v1` events. Identical events increment one Event's count, and many similar ones are aggregated
//! (`k8s.io/client-go/tools/record`, `events_cache.go`).

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use apimachinery::inject::Clock;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use kube::Client;
use plan_core::{EventType, ObjectRef};
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{Duration, Instant};

use crate::paths::collection_path;
use crate::request::send_for;

/// Events waiting to be written; more are dropped, with a warning in the log.
const QUEUE_CAPACITY: usize = 4096;
/// The number of distinct events that are cached for counting.
const MAX_CACHED_EVENTS: usize = 4096;
/// The longest name of an object (RFC 1123 subdomain).
const MAX_NAME_LENGTH: usize = 253;
/// The minimum interval between updates of an event's count.
const COUNT_UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which Normal events are batched, so that their writes do not slow down pod startup. It is short enough
/// that a client that waited for a pod then finds its events.
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// A batch of this size is written immediately.
const MAX_BATCH_SIZE: usize = 64;
/// The number of events with the same object, type and reason before aggregation starts; upstream uses 10.
const AGGREGATION_THRESHOLD: u32 = 100;
/// The aggregation window, as upstream.
const AGGREGATION_PERIOD: SignedDuration = SignedDuration::from_mins(10);
/// Upstream's prefix for an aggregated message.
const COMBINED: &str = "(combined from similar events): ";

struct Entry {
    involved_object: ObjectRef,
    /// The field path, such as `spec.containers{db}`; empty for the whole object.
    field_path: String,
    event_type: EventType,
    reason: String,
    message: String,
    at: Timestamp,
}

/// Writes events in the background, in order: a warning at once, others within [`BATCH_DELAY`]. Cheap to clone.
#[derive(Clone)]
pub struct Recorder {
    queue: mpsc::Sender<Entry>,
    clock: Clock,
}

impl Recorder {
    /// A recorder whose events come from `component` (`statefulset-controller`, `kubelet`) on `host`.
    pub fn new(client: Client, component: &'static str, host: &str, clock: Clock) -> Self {
        let (queue, entries) = mpsc::channel::<Entry>(QUEUE_CAPACITY);
        let source = json!({"component": component, "host": host});
        tokio::spawn(Writer::new(client, source).run(entries));
        Self { queue, clock }
    }

    /// Queues an event without blocking.
    pub fn record(&self, about: &ObjectRef, event_type: EventType, reason: &str, message: &str) {
        self.record_for_field(about, String::new(), event_type, reason, message);
    }

    /// Queues an event with a `fieldPath`.
    pub fn record_for_field(
        &self,
        about: &ObjectRef,
        field_path: String,
        event_type: EventType,
        reason: &str,
        message: &str,
    ) {
        let entry = Entry {
            involved_object: about.clone(),
            field_path,
            event_type,
            reason: reason.to_owned(),
            message: message.to_owned(),
            at: self.clock.now(),
        };
        if self.queue.try_send(entry).is_err() {
            tracing::warn!("event dropped: {reason} of {} {}", about.kind, about.name);
        }
    }
}

/// Writes a recorder's events, and caches them for counting.
struct Writer {
    client: Client,
    source: Value,
    /// The written events, by content hash.
    cache: HashMap<u64, CachedEvent>,
    /// The count and window start of each group of similar events.
    similar: HashMap<u64, (u32, Timestamp)>,
    /// The pending count updates and their due times.
    pending: VecDeque<(Instant, u64)>,
    /// The timestamp in the last event's name, in nanoseconds.
    last: u64,
}

/// A written event that may repeat.
struct CachedEvent {
    name: String,
    count: u64,
    /// The earliest time for the next count update.
    next: Instant,
    /// The latest occurrence that is not written yet.
    pending: Option<Entry>,
}

impl Writer {
    fn new(client: Client, source: Value) -> Self {
        let (cached, similar, pending) = (HashMap::new(), HashMap::new(), VecDeque::new());
        Self { client, source, cache: cached, similar, pending, last: 0 }
    }

    async fn run(mut self, mut entries: mpsc::Receiver<Entry>) {
        loop {
            let due = self.pending.front().map(|(at, _)| *at);
            let delay = async {
                match due {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = delay => self.flush_count().await,
                entry = entries.recv() => match entry {
                    Some(first) => {
                        for entry in collect_batch(first, &mut entries).await {
                            self.write(entry).await;
                        }
                    }
                    None => break,
                },
            }
        }
        while !self.pending.is_empty() {
            self.flush_count().await;
        }
    }

    async fn write(&mut self, entry: Entry) {
        if self.cache.len() >= MAX_CACHED_EVENTS {
            self.cache.clear();
            self.pending.clear();
        }
        let (id, entry) = self.aggregate(entry);
        let Some(cached) = self.cache.get_mut(&id) else { return self.create(id, entry).await };
        cached.count += 1;
        if cached.pending.is_none() && cached.next <= Instant::now() {
            return self.count(id, entry).await;
        }
        if cached.pending.replace(entry).is_none() {
            self.pending.push_back((cached.next, id));
        }
    }

    /// Returns the event's cache key, aggregating it if there were too many similar ones.
    fn aggregate(&mut self, mut entry: Entry) -> (u64, Entry) {
        let id = identity(&entry, &entry.message);
        if self.cache.contains_key(&id) {
            return (id, entry);
        }
        if self.similar.len() >= MAX_CACHED_EVENTS {
            self.similar.clear();
        }
        let kind = identity(&entry, COMBINED);
        let (count, since) = self.similar.entry(kind).or_insert((0, entry.at));
        if entry.at.duration_since(*since) > AGGREGATION_PERIOD {
            (*count, *since) = (0, entry.at);
        }
        *count += 1;
        if *count <= AGGREGATION_THRESHOLD {
            return (id, entry);
        }
        entry.message.insert_str(0, COMBINED);
        (kind, entry)
    }

    /// Writes the oldest pending event count.
    async fn flush_count(&mut self) {
        let Some((_, id)) = self.pending.pop_front() else { return };
        if let Some(entry) = self.cache.get_mut(&id).and_then(|cached| cached.pending.take()) {
            self.count(id, entry).await;
        }
    }

    async fn count(&mut self, id: u64, entry: Entry) {
        let Some(cached) = self.cache.get_mut(&id) else { return };
        cached.next = Instant::now() + COUNT_UPDATE_INTERVAL;
        let time = apimachinery::time::format_seconds(entry.at);
        let patch = json!({"count": cached.count, "lastTimestamp": time, "message": entry.message});
        let path = format!("{}/{}", collection(&entry.involved_object), cached.name);
        match send_for(&self.client, Method::PATCH, &path, &patch).await {
            // The event was deleted, so create it again.
            Err(kube::Error::Api(status)) if status.code == 404 => self.create(id, entry).await,
            Err(error) => log_dropped(&entry, &error),
            Ok(IgnoredAny) => {}
        }
    }

    async fn create(&mut self, id: u64, entry: Entry) {
        let time = apimachinery::time::format_seconds(entry.at);
        // As upstream, the name has a precise time, while the timestamps have whole seconds.
        let name = event_name(&entry.involved_object.name, self.unique_nanos(entry.at));
        let mut event = json!({
            "apiVersion": "v1", "kind": "Event",
            "metadata": {"name": name, "namespace": namespace(&entry.involved_object)},
            "involvedObject": {
                "apiVersion": entry.involved_object.api_version, "kind": entry.involved_object.kind,
                "namespace": entry.involved_object.namespace, "name": entry.involved_object.name, "uid": entry.involved_object.uid,
            },
            "type": match entry.event_type { EventType::Normal => "Normal", EventType::Warning => "Warning" },
            "reason": entry.reason, "message": entry.message, "source": self.source,
            "reportingComponent": self.source["component"], "reportingInstance": self.source["host"],
            "count": 1, "firstTimestamp": time, "lastTimestamp": time,
        });
        if !entry.field_path.is_empty() {
            event["involvedObject"]["fieldPath"] = entry.field_path.as_str().into();
        }
        match send_for(&self.client, Method::POST, &collection(&entry.involved_object), &event).await {
            Ok(IgnoredAny) => {
                let cached = CachedEvent { name, count: 1, next: Instant::now(), pending: None };
                self.cache.insert(id, cached);
            }
            Err(error) => log_dropped(&entry, &error),
        }
    }

    /// Returns a unique timestamp for an event's name, even if the clock stops or steps back.
    fn unique_nanos(&mut self, at: Timestamp) -> u64 {
        let at = u64::try_from(at.as_nanosecond()).unwrap_or_default();
        self.last = at.max(self.last + 1);
        self.last
    }
}

/// Collects a batch of events, until a warning arrives or the batch delay expires.
async fn collect_batch(first: Entry, entries: &mut mpsc::Receiver<Entry>) -> Vec<Entry> {
    let is_warning = |entry: &Entry| entry.event_type == EventType::Warning;
    let mut gathered = vec![first];
    let more = async {
        while !gathered.iter().any(is_warning) && gathered.len() < MAX_BATCH_SIZE {
            let remaining = MAX_BATCH_SIZE - gathered.len();
            if entries.recv_many(&mut gathered, remaining).await == 0 {
                break;
            }
        }
    };
    // A timeout only ends the batch.
    let _ = tokio::time::timeout(BATCH_DELAY, more).await;
    gathered
}

fn log_dropped(entry: &Entry, error: &kube::Error) {
    tracing::debug!("event {} of {}: {error}", entry.reason, entry.involved_object.name);
}

fn namespace(about: &ObjectRef) -> &str {
    if about.namespace.is_empty() { "default" } else { &about.namespace }
}

fn collection(about: &ObjectRef) -> String {
    collection_path("v1", "Event", namespace(about)).unwrap_or_default()
}

/// Returns an event name that is unique across restarts. A long object name is truncated at the front.
fn event_name(about: &str, unique: u64) -> String {
    let suffix = format!("{unique:016x}");
    let remaining = MAX_NAME_LENGTH - suffix.len() - 1;
    // Names are ASCII. The truncated name must also begin with a letter or digit.
    let about = about.get(about.len().saturating_sub(remaining)..).unwrap_or_default();
    let about = about.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
    if about.is_empty() { suffix } else { format!("{about}.{suffix}") }
}

fn identity(entry: &Entry, message: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    let is_warning = entry.event_type == EventType::Warning;
    (&entry.involved_object, &entry.field_path, is_warning, &entry.reason, message).hash(&mut hasher);
    hasher.finish()
}
