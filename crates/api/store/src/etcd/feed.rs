//! Mirrors etcd into the in-memory cache that serves all reads, with one watch over the whole state.
//!
//! The watch reports a write slightly later than the write's response does. If our write directly follows the cached
//! revision, it is applied from the response without waiting for the watch.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::client::Client;
use super::grpc::RpcError;
use super::messages::{self, Change, KeyValue, Range, RangeResponse, WatchResponse};
use super::ownership::{KeyLayout, prefix_end};
use crate::mvcc::{self, Core};
use crate::watch::WatchCache;
use crate::{Durability, Error, Event, Expect, Revision, Versioned, Write};

/// The target size of a range response. etcd limits only the number of keys, which is derived from the previous page.
const PAGE_BYTES: usize = 1 << 20;
/// The number of keys in the first page, and the maximum in any page.
const FIRST_PAGE_KEYS: i64 = 64;
const MAX_PAGE_KEYS: i64 = 1000;
/// The time that the watch may lag behind a response before it switches to another member.
const MAX_WATCH_LAG: Duration = Duration::from_secs(1);
/// The number of member switches before a rejected write returns without the cache having caught up.
const MAX_CATCH_UP_ATTEMPTS: u32 = 5;
/// The delay before a failed watch is reopened.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Maps between etcd's keys and revisions and the store's.
#[derive(Clone, Debug)]
pub(super) struct EtcdMapping {
    pub(super) keys: KeyLayout,
    pub(super) offset: Revision,
}

impl EtcdMapping {
    pub(super) fn to_store_revision(&self, etcd_revision: i64) -> Revision {
        etcd_revision.cast_unsigned() + self.offset
    }

    /// Converts a store revision to etcd's. Returns -1, which matches no key, if it never existed in this etcd.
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
    /// Notified after every change.
    changed: watch::Sender<()>,
    is_behind: Notify,
}

struct PendingWrite {
    key: Arc<str>,
    value: Option<Bytes>,
    done: oneshot::Sender<()>,
}

/// The reason that a watch ended.
enum WatchEnd {
    Failed(RpcError),
    /// The next events were compacted or are inconsistent, so everything must be relisted.
    Gap,
    /// Another process has taken over the state.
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

    /// Waits until the cache has the value that etcd had for `key` when it rejected a write. Switches members if the
    /// watch hangs.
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

    /// Applies the pending writes that need not wait for the watch, and completes those that are visible.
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

    /// Publishes a change. Returns `false` for the deletion of an unknown key.
    fn publish(&self, key: Arc<str>, value: Option<Bytes>, revision: Revision) -> bool {
        let (current, _) = self.shared.get(&key);
        if current.is_none() && value.is_none() {
            return false;
        }
        // etcd has already checked the preconditions.
        let write = Write { key, value, expect: Expect::Absent, durability: Durability::Sync };
        self.shared.publish(&[mvcc::change(current, write, revision)]).wake();
        true
    }

    /// Returns the change after `since` that replaced the value of `key` at revision `expected` (0 if it was absent).
    pub(super) fn successor(&self, key: &str, expected: Revision, since: Revision) -> Option<Arc<Event>> {
        let changes = self.shared.changes(key, since);
        let follows = |event: &Arc<Event>| {
            event.key() == key && event.previous.as_ref().map_or(0, |value| value.revision) == expected
        };
        changes.into_iter().find(follows)
    }

    /// Keeps the cache in sync until another process takes over the state.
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
        let mut responses = match client.open(&request).await {
            Ok(responses) => responses,
            Err(failure) => return WatchEnd::Failed(failure),
        };
        loop {
            let response = tokio::select! {
                biased;
                response = responses.next() => response,
                () = self.is_behind.notified() => {
                    client.fail_over().await;
                    Err(RpcError::unavailable("the member lags behind the others"))
                }
            };
            let batch = match response {
                Ok(response) => WatchResponse::from(response),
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

    /// Applies watch events in order.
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

    /// Relists all values after a gap. If our own pending writes explain the whole difference, they are published
    /// normally. Otherwise watches end, and their readers relist.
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
            tracing::warn!("etcd compacted its history while it was unreachable: clients must relist");
            self.shared.replace(Core::new(values, revision));
        }
        self.apply_pending(&mut pending);
        Ok(newest)
    }
}

/// Reads all values at a single etcd revision, and returns them with that revision.
pub(super) async fn read_all(
    client: &Client,
    mapping: &EtcdMapping,
) -> Result<(Vec<Versioned>, i64), RpcError> {
    let (objects, mut revision) = (&mapping.keys.objects, 0);
    let (mut from, end, mut values) = (objects.clone(), prefix_end(objects), Vec::new());
    let mut limit = FIRST_PAGE_KEYS;
    loop {
        let range = Range { from: &from, end: &end, limit, revision };
        let response = client.call(&range.message()).await?.message;
        limit = next_page_keys(limit, response.encoded_len());
        let page = RangeResponse::from(response);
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

/// Returns the number of keys to request after a page of `keys` keys and `bytes` bytes.
fn next_page_keys(keys: i64, bytes: usize) -> i64 {
    let fitting = keys.cast_unsigned() * PAGE_BYTES as u64 / bytes.max(1) as u64;
    fitting.cast_signed().clamp(1, MAX_PAGE_KEYS.min(keys * 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_shrink_at_once_and_grow_gradually() {
        for (keys, bytes, next) in [(64, 8 << 20, 8), (1, 3 << 20, 1), (64, 1000, 128), (1000, 0, 1000)] {
            assert_eq!(next_page_keys(keys, bytes), next);
        }
    }
}
