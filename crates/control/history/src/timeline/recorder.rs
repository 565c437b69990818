//! The leader's task that turns writes into entries and stores them.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use apiserver::ApiServer;
use apiserver::history::{HistoryResource, ObservedWrite};
use informers::Informers;
use jiff::Timestamp;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tunnel::service::NodeServices;

use super::decode::Decoder;
use super::derive::{self, Write};
use super::entry::{Category, Entry, StoredEntry};
use super::output::Run;
use super::query::Source;
use super::queue::{Message, Queue};
use super::relations::Relations;
use crate::{History, Record, Stream, blocking};

/// The maximum number of writes whose entries are appended together.
const MAX_BATCH: usize = 64;
/// The time for which writes accumulate, so that recording them does not compete with the start of a pod.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// The minimum time between batches, so that a client's consecutive writes do not each wake several threads.
const MIN_BATCH_INTERVAL: Duration = Duration::from_millis(5);
/// The maximum number of exits that wait for their output. Further ones are recorded without it.
const MAX_FETCHES: usize = 64;
/// The maximum size of the entries that wait for the disk, in bytes.
const MAX_BACKLOG_BYTES: usize = 1 << 20;
/// The interval between attempts to append after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The role and node name of the server that records.
pub enum Term {
    /// The only server.
    Standalone(String),
    /// The leader of several servers.
    Leader(String),
}

/// Records the timeline during one term.
pub struct Recorder {
    term: Term,
    term_id: u32,
    sequence: u64,
    stream: Arc<Stream>,
    informers: Arc<Informers>,
    nodes: Arc<dyn NodeServices>,
    queue: Arc<Queue>,
    messages: mpsc::Receiver<Message>,
    relations: Relations,
    /// The exits that wait for their output.
    fetches: JoinSet<StoredEntry>,
    /// The readers that wait for the fetches and the backlog.
    readers: Vec<std::sync::mpsc::Sender<()>>,
    /// The time, group and data of each record that has not been appended yet.
    backlog: Arc<Vec<(Timestamp, String, String)>>,
    backlog_bytes: usize,
    /// The number of dropped writes and entries that no entry reports yet.
    lost: u64,
    is_failing: bool,
}

impl Recorder {
    /// Starts to queue the writes of `api`, and serves `timelines` there.
    pub fn attach(api: &ApiServer, history: &History, informers: Arc<Informers>, term: Term) -> Self {
        let (queue, messages) = Queue::new();
        let stream = Arc::clone(&history.timeline);
        let observer = Arc::clone(&queue);
        let source = Source { stream: Arc::clone(&stream), queue: Arc::clone(&queue) };
        api.set_history_source(HistoryResource::Timeline, Arc::new(source));
        api.set_write_observer(Box::new(move |write| {
            if derive::is_relevant(write.kind, &write.user, write.new.is_none()) {
                let is_urgent = derive::is_urgent(write.kind, &write.user, write.new.as_deref());
                observer.push(write);
                if is_urgent {
                    observer.urgent.notify_one();
                }
            }
        }));
        let mut recorder = Self {
            term,
            term_id: rand::random(),
            sequence: 0,
            stream,
            informers,
            nodes: api.node_services(),
            queue,
            messages,
            relations: Relations::default(),
            fetches: JoinSet::new(),
            readers: Vec::new(),
            backlog: Arc::default(),
            backlog_bytes: 0,
            lost: 0,
            is_failing: false,
        };
        recorder.announce(match recorder.term {
            Term::Standalone(_) => concat!("stead ", env!("CARGO_PKG_VERSION"), " started"),
            Term::Leader(_) => "became the leader",
        });
        recorder
    }

    /// Records until `stop` is cancelled and the queue is empty.
    pub async fn run(mut self, stop: CancellationToken) {
        stop.run_until_cancelled(self.informers.synced()).await;
        self.load_relations();
        let mut is_behind = false;
        let mut next_batch = Instant::now();
        loop {
            self.report_losses();
            self.append().await;
            // A node that does not respond must not let readers accumulate.
            if self.fetches.is_empty() || self.readers.len() > MAX_BATCH {
                self.readers.clear();
            }
            let mut batch = Vec::new();
            tokio::select! {
                biased;
                () = stop.cancelled(), if !self.messages.is_closed() => self.messages.close(),
                Some(fetched) = self.fetches.join_next() => fetched.iter().for_each(|stored| self.push(stored)),
                count = self.messages.recv_many(&mut batch, MAX_BATCH) => if count == 0 { break },
                () = tokio::time::sleep(RETRY_INTERVAL), if self.is_failing || self.lost > 0 => {}
            }
            if !is_behind && !batch.is_empty() {
                if next_batch > Instant::now() {
                    tokio::time::sleep_until(next_batch).await;
                }
                stop.run_until_cancelled(tokio::time::timeout(BATCH_DELAY, self.queue.urgent.notified()))
                    .await;
                next_batch = Instant::now() + MIN_BATCH_INTERVAL;
                let room = MAX_BATCH - batch.len();
                batch.extend(std::iter::from_fn(|| self.messages.try_recv().ok()).take(room));
            }
            is_behind = !self.messages.is_empty();
            let mut decoder = Decoder::default();
            for message in batch {
                // Controllers and the node react to a write first.
                tokio::task::yield_now().await;
                match message {
                    Message::Write(write, _permit) => self.record(write, &mut decoder, &stop),
                    Message::Flush(reader) => self.readers.push(reader),
                }
            }
        }
        while let Some(fetched) = self.fetches.join_next().await {
            fetched.iter().for_each(|stored| self.push(stored));
        }
        self.announce(match self.term {
            Term::Standalone(_) => "stead stopped",
            Term::Leader(_) => "is no longer the leader",
        });
        self.append().await;
    }

    fn load_relations(&mut self) {
        let objects = self.informers.snapshot().objects();
        self.relations = Relations::from_objects(objects);
    }

    fn record(&mut self, write: ObservedWrite, decoder: &mut Decoder, stop: &CancellationToken) {
        let ObservedWrite { kind, user, time, old, new: new_json } = write;
        let [Ok(old), Ok(new)] = [&old, &new_json].map(|json| decoder.decode(json.as_ref())) else { return };
        let write = Write { kind, user, time, old, new };
        // A panic over one object must not end the recording of all others.
        let entries = catch_unwind(AssertUnwindSafe(|| derive::entries(&write, &mut self.relations)));
        for entry in entries.unwrap_or_default() {
            let mut stored = self.stored(entry);
            let run =
                if self.fetches.len() < MAX_FETCHES { Run::of(&stored.entry, &write.new) } else { None };
            let Some(run) = run else {
                self.push(&stored);
                continue;
            };
            let nodes = Arc::clone(&self.nodes);
            let stop = stop.clone();
            self.fetches.spawn(async move {
                stored.entry.output = stop
                    .run_until_cancelled(run.last_output(&*nodes, &stored.namespace_uid))
                    .await
                    .unwrap_or_default();
                stored
            });
        }
        decoder.keep(new_json, write.new);
    }

    /// Records a gap in the timeline, once the overload or the disk failure has ended.
    fn report_losses(&mut self) {
        if !self.messages.is_empty() {
            return;
        }
        let dropped = self.queue.take_dropped();
        if dropped > 0 {
            self.lost += dropped;
            self.load_relations();
        }
        if self.lost > 0 && self.backlog.is_empty() {
            let lost = std::mem::take(&mut self.lost);
            self.announce(&format!(
                "{lost} changes were not recorded: the server was overloaded or its disk was full"
            ));
        }
    }

    /// Records an entry about this server.
    fn announce(&mut self, what: &str) {
        let (Term::Standalone(node) | Term::Leader(node)) = &self.term;
        let base =
            Entry { time: Timestamp::now(), kind: "Node".to_owned(), name: node.clone(), ..Entry::default() };
        let stored = self.stored(base.with(Category::Leader, what));
        self.push(&stored);
    }

    fn stored(&mut self, entry: Entry) -> StoredEntry {
        self.sequence += 1;
        let namespace_uid = self.relations.namespace_uid(&entry.namespace).to_owned();
        StoredEntry { term: self.term_id, sequence: self.sequence, namespace_uid, entry }
    }

    fn push(&mut self, stored: &StoredEntry) {
        match serde_json::to_string(stored) {
            Ok(data) if self.backlog_bytes + data.len() <= MAX_BACKLOG_BYTES => {
                self.backlog_bytes += data.len();
                Arc::make_mut(&mut self.backlog).push((stored.entry.time, stored.entry.group(), data));
            }
            _ => self.lost += 1,
        }
    }

    /// Appends the backlog, or keeps it for the next attempt.
    async fn append(&mut self) {
        if self.backlog.is_empty() {
            return;
        }
        let backlog = Arc::clone(&self.backlog);
        let appending = blocking(&self.stream, move |stream| {
            let records: Vec<_> =
                backlog.iter().map(|(time, group, data)| Record { time: *time, group, data }).collect();
            stream.append(Timestamp::now(), &records)
        });
        match appending.await {
            Ok(()) => {
                self.backlog = Arc::default();
                self.backlog_bytes = 0;
                self.is_failing = false;
            }
            Err(_) if self.is_failing => {}
            Err(error) => {
                tracing::warn!("cannot write the timeline: {error}");
                self.is_failing = true;
            }
        }
    }
}
