//! Brings what is written in etcd into memory, from where everything is read: one watch over the whole state.
//!
//! The watch tells of a write a little later than the answer to it does. Where nothing lies between what memory has and
//! a write of ours, its answer is as good: then nobody waits for the watch.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::client::Client;
use super::grpc::{ResponseStream, RpcError};
use super::messages::{self, Change, KeyValue, RANGE, Range, RangeResponse, WATCH, WatchResponse};
use super::ownership::{KeyLayout, prefix_end};
use crate::mvcc::{self, Core};
use crate::watch::WatchCache;
use crate::{Durability, Error, Event, Expect, Revision, Versioned, Write};

/// How many keys are read at once.
const PAGE_SIZE: i64 = 1000;
/// How long the watch may be behind an answer before another member is asked.
const MAX_WATCH_LAG: Duration = Duration::from_secs(1);
/// How often another member is asked before a refused write is answered with what is known.
const MAX_CATCH_UP_ATTEMPTS: u32 = 5;
/// How long to wait before the watch is opened again, after one that told nothing.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The way between etcd's keys and revisions and ours.
#[derive(Clone, Debug)]
pub(super) struct EtcdMapping {
    pub(super) keys: KeyLayout,
    pub(super) offset: Revision,
}

impl EtcdMapping {
    pub(super) fn to_store_revision(&self, etcd_revision: i64) -> Revision {
        etcd_revision.cast_unsigned() + self.offset
    }

    /// -1, which no key has, for what was never a revision here.
    pub(super) fn to_etcd_revision(&self, store_revision: Revision) -> i64 {
        let etcd_revision = store_revision
            .checked_sub(self.offset)
            .and_then(|etcd_revision| i64::try_from(etcd_revision).ok());
        etcd_revision.filter(|etcd_revision| *etcd_revision > 0).unwrap_or(-1)
    }

    pub(super) fn to_versioned(&self, entry: KeyValue) -> Option<Versioned> {
        let key = entry.key.strip_prefix(self.keys.objects.as_str())?.into();
        Some(Versioned { key, value: entry.value, revision: self.to_store_revision(entry.revision) })
    }
}

pub(super) struct Reflector {
    shared: Arc<WatchCache>,
    mapping: EtcdMapping,
    /// Writes that etcd has acknowledged and memory does not have yet.
    pending: Mutex<BTreeMap<Revision, PendingWrite>>,
    /// Told after every change.
    changed: watch::Sender<()>,
    is_behind: Notify,
}

struct PendingWrite {
    key: Arc<str>,
    value: Option<Bytes>,
    done: oneshot::Sender<()>,
}

/// Why a watch has ended.
enum WatchEnd {
    Failed(RpcError),
    /// What came next is forgotten, or makes no sense: everything is read again.
    Gap,
    /// Somebody else has taken the state.
    OwnershipLost,
}

impl Reflector {
    pub(super) fn new(shared: Arc<WatchCache>, mapping: EtcdMapping) -> Self {
        let (changed, _) = watch::channel(());
        Self { shared, mapping, pending: Mutex::default(), changed, is_behind: Notify::new() }
    }

    /// Waits until readers see a write that etcd has acknowledged.
    pub(super) async fn wait_until_visible(
        &self,
        revision: Revision,
        key: Arc<str>,
        value: Option<Bytes>,
    ) -> Result<(), Error> {
        let (done, mut visible) = oneshot::channel();
        {
            let mut pending = self.pending.lock().expect("nothing panics under this lock");
            pending.insert(revision, PendingWrite { key, value, done });
            self.apply_pending(&mut pending);
        }
        loop {
            match timeout(MAX_WATCH_LAG, &mut visible).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(_)) => return Err(Error::Backend("the store is closed".to_owned())),
                Err(_) => self.is_behind.notify_one(),
            }
        }
    }

    /// Waits until memory has what etcd had for this key when it refused a write. The watch may be on a member that
    /// hangs: then another one is asked.
    pub(super) async fn wait_for_key(&self, key: &str, current: Option<&Versioned>) {
        let mut changed = self.changed.subscribe();
        let mut attempts_left = MAX_CATCH_UP_ATTEMPTS;
        while attempts_left > 0 {
            let (cached, newest) = self.shared.get(key);
            let is_current = match current {
                Some(current) => newest >= current.revision,
                None => cached.is_none(),
            };
            if is_current {
                return;
            }
            match timeout(MAX_WATCH_LAG, changed.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return,
                Err(_) => {
                    self.is_behind.notify_one();
                    attempts_left -= 1;
                }
            }
        }
    }

    /// Shows what can be shown without the watch, and answers those whose writes are seen.
    fn apply_pending(&self, pending: &mut BTreeMap<Revision, PendingWrite>) {
        while let Some(first) = pending.first_entry() {
            let (revision, newest) = (*first.key(), self.shared.revision());
            if revision > newest + 1 {
                break;
            }
            let PendingWrite { key, value, done } = first.remove();
            if revision > newest {
                self.publish(key, value, revision);
            }
            let _ = done.send(());
        }
        self.changed.send_replace(());
    }

    /// Whether it could be: what was never there cannot go.
    fn publish(&self, key: Arc<str>, value: Option<Bytes>, revision: Revision) -> bool {
        let (current, _) = self.shared.get(&key);
        if current.is_none() && value.is_none() {
            return false;
        }
        // Its conditions held: etcd has said so.
        let write = Write { key, value, expect: Expect::Absent, durability: Durability::Sync };
        self.shared.publish(&[mvcc::change(current, write, revision)]).wake();
        true
    }

    /// What became of the value that `key` had at `expected` (0: it had none), as far as `since` reaches back.
    pub(super) fn successor(&self, key: &str, expected: Revision, since: Revision) -> Option<Arc<Event>> {
        let changes = self.shared.changes(key, since);
        let follows = |event: &Arc<Event>| {
            event.key() == key && event.previous.as_ref().map_or(0, |value| value.revision) == expected
        };
        changes.into_iter().find(follows)
    }

    /// Goes on until somebody else takes the state.
    pub(super) async fn run(&self, client: &Client, fence: i64) {
        let mut from = self.mapping.to_etcd_revision(self.shared.revision()) + 1;
        loop {
            from = from.max(self.mapping.to_etcd_revision(self.shared.revision()) + 1);
            match self.watch(client, fence, from).await {
                WatchEnd::OwnershipLost => return,
                WatchEnd::Failed(failure) => {
                    tracing::debug!("the watch of etcd ended: {failure}");
                    sleep(RETRY_DELAY).await;
                }
                WatchEnd::Gap => match self.relist(client).await {
                    Ok(newest) => from = newest + 1,
                    Err(failure) => {
                        tracing::warn!("cannot read the state in etcd again: {failure}");
                        sleep(RETRY_DELAY).await;
                    }
                },
            }
        }
    }

    async fn watch(&self, client: &Client, fence: i64, from: i64) -> WatchEnd {
        let prefix = &self.mapping.keys.root;
        let request = messages::watch(prefix, &prefix_end(prefix), from);
        let mut responses: ResponseStream = match client.open(WATCH, &request).await {
            Ok(responses) => responses,
            Err(failure) => return WatchEnd::Failed(failure),
        };
        loop {
            let response = tokio::select! {
                biased;
                response = responses.next() => response,
                () = self.is_behind.notified() => {
                    client.fail_over().await;
                    Err(RpcError::unavailable("it is behind the others"))
                }
            };
            let batch = match response {
                Ok(response) => WatchResponse::read(response),
                Err(failure) => return WatchEnd::Failed(failure),
            };
            if batch.is_compacted {
                return WatchEnd::Gap;
            }
            if let Some(reason) = batch.cancel_reason {
                return WatchEnd::Failed(RpcError::unavailable(reason));
            }
            if let Some(end) = self.apply_changes(batch.changes, fence) {
                return end;
            }
        }
    }

    /// Shows what the watch tells, in its order.
    fn apply_changes(&self, changes: Vec<Change>, fence: i64) -> Option<WatchEnd> {
        let mut pending = self.pending.lock().expect("nothing panics under this lock");
        for Change { is_deletion, current } in changes {
            if *current.key == *self.mapping.keys.owner_key {
                if current.revision > fence {
                    return Some(WatchEnd::OwnershipLost);
                }
                continue;
            }
            let Some(Versioned { key, value, revision }) = self.mapping.to_versioned(current) else {
                continue;
            };
            if revision <= self.shared.revision() {
                continue;
            }
            if !self.publish(key, (!is_deletion).then_some(value), revision) {
                return Some(WatchEnd::Gap);
            }
        }
        self.apply_pending(&mut pending);
        None
    }

    /// Reads all values again after a gap. Where nothing but writes that are known here makes the difference, readers
    /// hear of those. Otherwise watches end, and their readers list again.
    async fn relist(&self, client: &Client) -> Result<i64, RpcError> {
        let (values, newest) = read_all(client, &self.mapping).await?;
        let revision = self.mapping.to_store_revision(newest);
        let mut pending = self.pending.lock().expect("nothing panics under this lock");
        let cached = self.shared.list("", None, 0, None).map_or_else(|_| Vec::new(), |page| page.items);
        let mut expected: BTreeMap<_, _> =
            cached.into_iter().map(|entry| (entry.key.clone(), entry)).collect();
        let known =
            pending.iter().filter(|(written, _)| **written > self.shared.revision() && **written <= revision);
        for (written, PendingWrite { key, value, .. }) in known {
            match value.clone() {
                Some(value) => {
                    let entry = Versioned { key: key.clone(), value, revision: *written };
                    expected.insert(key.clone(), entry)
                }
                None => expected.remove(key),
            };
        }
        if expected.into_values().eq(values.iter().cloned()) {
            while let Some(first) = pending.first_entry().filter(|first| *first.key() <= revision) {
                let (revision, PendingWrite { key, value, done }) = first.remove_entry();
                if revision > self.shared.revision() {
                    self.publish(key, value, revision);
                }
                let _ = done.send(());
            }
        } else if revision > self.shared.revision() {
            tracing::warn!("etcd has forgotten what happened while it was out of reach: clients list again");
            self.shared.replace(Core::new(values, revision));
        }
        self.apply_pending(&mut pending);
        Ok(newest)
    }
}

/// Every value as of one revision of etcd's, and which that is.
pub(super) async fn read_all(
    client: &Client,
    mapping: &EtcdMapping,
) -> Result<(Vec<Versioned>, i64), RpcError> {
    let (objects, mut revision) = (&mapping.keys.objects, 0);
    let (mut from, end, mut values) = (objects.clone(), prefix_end(objects), Vec::new());
    loop {
        let range = Range { from: &from, end: &end, limit: PAGE_SIZE, revision };
        let page = RangeResponse::read(client.call(RANGE, &range.message()).await?.message);
        if revision == 0 {
            revision = page.revision;
        }
        // The key after the last one.
        let next = page.items.last().map(|last| format!("{}\0", last.key));
        values.extend(page.items.into_iter().filter_map(|entry| mapping.to_versioned(entry)));
        match next {
            Some(next) if page.more => from = next,
            _ => return Ok((values, revision)),
        }
    }
}
