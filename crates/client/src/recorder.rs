//! Events (`core/v1`): what happened, for people. Equal events of one object are counted in one Event object, and of
//! very many that are alike the rest is told as one (`k8s.io/client-go/tools/record`, `events_cache.go`).

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use apimachinery::inject::Clock;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use kube::Client;
use planner::{EventType, ObjectRef};
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{Duration, Instant};

use crate::paths::collection_path;
use crate::request::send_for;

/// Events waiting to be written; more are dropped, with a warning in the log.
const QUEUE_CAPACITY: usize = 4096;
/// How many different events are remembered for counting.
const MAX_CACHED_EVENTS: usize = 4096;
/// The longest name of an object (RFC 1123 subdomain).
const MAX_NAME_LENGTH: usize = 253;
/// A count that goes on is written this often.
const COUNT_UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// How long events that only say that all goes well wait for others. A pod starts sooner when nothing is written of its
/// steps between them. No longer: who has waited for a pod, and then asks for its events, is to find them.
const BATCH_DELAY: Duration = Duration::from_millis(10);
/// So many do not wait for more.
const MAX_BATCH_SIZE: usize = 64;
/// Events of one object, type and reason that are told each by itself; upstream tells 10.
const AGGREGATION_THRESHOLD: u32 = 100;
/// Those within this time are alike; upstream says the same.
const AGGREGATION_PERIOD: SignedDuration = SignedDuration::from_mins(10);
/// What upstream puts in front of a message that stands for many.
const COMBINED: &str = "(combined from similar events): ";

struct Entry {
    involved_object: ObjectRef,
    /// Which part of it: `spec.containers{db}`; empty for all of it.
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

    /// Notes an event. Never waits.
    pub fn record(&self, about: &ObjectRef, event_type: EventType, reason: &str, message: &str) {
        self.record_for_field(about, String::new(), event_type, reason, message);
    }

    /// The same of a part of the object, as events name it in their `fieldPath`.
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

/// Writes the events of one recorder, and knows what it has written.
struct Writer {
    client: Client,
    source: Value,
    /// By what they say.
    cache: HashMap<u64, CachedEvent>,
    /// How many were alike, and since when, by what they have in common.
    similar: HashMap<u64, (u32, Timestamp)>,
    /// Whose counts are to be written, and when.
    pending: VecDeque<(Instant, u64)>,
    /// The moment in the name of the last event, in nanoseconds.
    last: u64,
}

/// An event that may come again.
struct CachedEvent {
    name: String,
    count: u64,
    /// When its count may be written.
    next: Instant,
    /// The last of those that are counted and not written yet.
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

    /// What the event is known by; one of very many that are alike speaks for all that follow.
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

    /// Writes the first count that is due.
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
            // Somebody removed it: it begins anew.
            Err(kube::Error::Api(status)) if status.code == 404 => self.create(id, entry).await,
            Err(error) => log_dropped(&entry, &error),
            Ok(IgnoredAny) => {}
        }
    }

    async fn create(&mut self, id: u64, entry: Entry) {
        let time = apimachinery::time::format_seconds(entry.at);
        // As upstream names events: the moment in the name is exact, the timestamps are whole seconds.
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

    /// The moment that an event is named by: each has its own, also where the clock stands still or goes back.
    fn unique_nanos(&mut self, at: Timestamp) -> u64 {
        let at = u64::try_from(at.as_nanosecond()).unwrap_or_default();
        self.last = at.max(self.last + 1);
        self.last
    }
}

/// An event and those that follow it, until there is a warning among them or it has waited long enough.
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
    // Those that have come are written either way.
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

/// Unlike any other event's, also over restarts; an object whose name leaves no room lends the end of it.
fn event_name(about: &str, unique: u64) -> String {
    let suffix = format!("{unique:016x}");
    let remaining = MAX_NAME_LENGTH - suffix.len() - 1;
    // Names are ASCII. What is left must begin with a letter or digit, too.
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
