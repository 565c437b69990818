//! Room in etcd: history that nobody needs any more is forgotten, and a full database is emptied of it.
//!
//! etcd keeps every value that ever was until it is told to compact. Past its quota (2 GiB unless
//! `--quota-backend-bytes` says otherwise) it takes no writes but deletions until it was compacted and defragmented
//! **and** the alarm was cleared: <https://etcd.io/docs/v3.4/op-guide/maintenance/#space-quota>

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::grpc::RpcError;
use super::messages::{self, ALARM, COMPACT, DEFRAGMENT};

/// How long history is kept, as kube-apiserver keeps it: others may read the same etcd.
const COMPACTION_INTERVAL: Duration = Duration::from_mins(5);
/// How long a member may take to write its database anew.
const DEFRAGMENT_TIMEOUT: Duration = Duration::from_mins(1);
/// How long it is believed that nothing more can be had.
const RECLAIM_BACKOFF: Duration = Duration::from_mins(1);

/// See the module.
pub(super) struct Compactor {
    client: Arc<Client>,
    /// One at a time makes room.
    last: Mutex<LastReclaim>,
}

#[derive(Default)]
struct LastReclaim {
    succeeded_at: Option<Instant>,
    /// When there was no room all the same.
    failed_at: Option<Instant>,
}

impl Compactor {
    pub(super) fn new(client: Arc<Client>) -> Self {
        Self { client, last: Mutex::default() }
    }

    /// Forgets old history, for ever. `newest` is asked for etcd's revision.
    pub(super) async fn run(&self, newest: impl Fn() -> i64) {
        let mut old = newest();
        loop {
            sleep(COMPACTION_INTERVAL).await;
            let current = newest();
            if current == old {
                continue;
            }
            if let Err(failure) = self.client.call(COMPACT, &messages::compact(old)).await
                && !is_compacted(&failure)
            {
                tracing::warn!("etcd does not forget old revisions, and will run full: {failure}");
            }
            old = current;
        }
    }

    /// Makes room in a full database: all but the newest values goes. Answers whether it is worth while to write again.
    pub(super) async fn reclaim_space(&self, newest: i64) -> bool {
        let requested_at = Instant::now();
        let mut last = self.last.lock().await;
        if last.succeeded_at.is_some_and(|at| at > requested_at) {
            return true;
        }
        if last.failed_at.is_some_and(|at| at.elapsed() < RECLAIM_BACKOFF) {
            return false;
        }
        tracing::warn!("etcd is full: compacting and defragmenting it");
        if let Err(failure) = self.compact_and_defragment(newest).await {
            tracing::error!("etcd is full, and does not let stead make room: {failure}");
            last.failed_at = Some(Instant::now());
            return false;
        }
        last.succeeded_at = Some(Instant::now());
        true
    }

    /// It has not helped: what is there is needed.
    pub(super) async fn record_failure(&self) {
        self.last.lock().await.failed_at = Some(Instant::now());
    }

    async fn compact_and_defragment(&self, newest: i64) -> Result<(), RpcError> {
        match self.client.call(COMPACT, &messages::compact(newest)).await {
            Err(failure) if !is_compacted(&failure) => return Err(failure),
            _ => {}
        }
        self.client.call_each(DEFRAGMENT, &Default::default(), DEFRAGMENT_TIMEOUT).await?;
        let alarms = self.client.call(ALARM, &messages::alarms()).await?.message;
        for member in messages::alarmed_members(alarms) {
            self.client.call(ALARM, &messages::disarm(member)).await?;
        }
        Ok(())
    }
}

/// Somebody else has forgotten as much already.
fn is_compacted(failure: &RpcError) -> bool {
    failure.message.contains("has been compacted")
}
