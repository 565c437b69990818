//! Compacts etcd's history periodically, and reclaims space when the database is full.
//!
//! etcd keeps every old value until it is compacted. Beyond its quota (2 GiB unless `--quota-backend-bytes` is set) it
//! accepts only deletions until it has been compacted and defragmented **and** the alarm has been cleared:
//! <https://etcd.io/docs/v3.4/op-guide/maintenance/#space-quota>

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::grpc::RpcError;
use super::messages;
use super::proto::{DefragmentRequest, StatusRequest};

/// The history retention, as in kube-apiserver. Other clients may read the same etcd.
const COMPACTION_INTERVAL: Duration = Duration::from_mins(5);
/// The timeout for defragmenting one member.
const DEFRAGMENT_TIMEOUT: Duration = Duration::from_mins(1);
/// The backoff after a failed attempt to reclaim space.
const RECLAIM_BACKOFF: Duration = Duration::from_mins(1);

/// Compacts and defragments etcd.
pub(super) struct Compactor {
    client: Arc<Client>,
    /// The last outcomes. The lock serializes attempts to reclaim space.
    last: Mutex<LastReclaim>,
}

#[derive(Default)]
struct LastReclaim {
    succeeded_at: Option<Instant>,
    /// The time of the last attempt that did not free enough space.
    failed_at: Option<Instant>,
}

impl Compactor {
    pub(super) fn new(client: Arc<Client>) -> Self {
        Self { client, last: Mutex::default() }
    }

    /// Compacts old history periodically. `newest` returns etcd's current revision.
    pub(super) async fn run(&self, newest: impl Fn() -> i64) {
        let mut old = newest();
        loop {
            sleep(COMPACTION_INTERVAL).await;
            let current = newest();
            if current == old {
                continue;
            }
            if let Err(failure) = self.client.call(&messages::compact(old)).await
                && !is_compacted(&failure)
            {
                tracing::warn!("cannot compact etcd, so it will eventually fill up: {failure}");
            }
            old = current;
        }
    }

    /// Reclaims space in a full database by dropping all history. Returns whether the write should be retried.
    pub(super) async fn reclaim_space(&self) -> bool {
        let requested_at = Instant::now();
        let mut last = self.last.lock().await;
        if last.succeeded_at.is_some_and(|at| at > requested_at) {
            return true;
        }
        if last.failed_at.is_some_and(|at| at.elapsed() < RECLAIM_BACKOFF) {
            return false;
        }
        tracing::warn!("etcd is full: compacting and defragmenting it");
        if let Err(failure) = self.compact_and_defragment().await {
            tracing::error!("etcd is full, and reclaiming space failed: {failure}");
            last.failed_at = Some(Instant::now());
            return false;
        }
        last.succeeded_at = Some(Instant::now());
        true
    }

    /// Records that etcd is still full after compaction.
    pub(super) async fn record_failure(&self) {
        self.last.lock().await.failed_at = Some(Instant::now());
    }

    async fn compact_and_defragment(&self) -> Result<(), RpcError> {
        // The store's own revision lacks the writes of etcd's other clients.
        let status = self.client.call(&StatusRequest {}).await?.message;
        let newest = status.header.unwrap_or_default().revision;
        match self.client.call(&messages::compact(newest)).await {
            Err(failure) if !is_compacted(&failure) => return Err(failure),
            _ => {}
        }
        self.client.call_each(&DefragmentRequest {}, DEFRAGMENT_TIMEOUT).await?;
        let response = self.client.call(&messages::alarms()).await?.message;
        for alarm in response.alarms {
            self.client.call(&messages::disarm(alarm.member_id)).await?;
        }
        Ok(())
    }
}

/// Returns whether the revision was already compacted.
fn is_compacted(failure: &RpcError) -> bool {
    failure.message.contains("has been compacted")
}
