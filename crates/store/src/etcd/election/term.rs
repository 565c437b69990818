//! A leadership term. Each heartbeat renews it, and it expires by the leader's own clock.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::{Elector, HEARTBEAT_INTERVAL, LEASE_TTL, RETRY_DELAY};
use crate::Error;
use crate::etcd::client::Client;
use crate::etcd::messages::{TXN, Txn, TxnResponse};

/// The time for which a leader keeps retrying an unreachable etcd, which elects its own new leader within two seconds.
/// Reads wait meanwhile.
const RENEW_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before an unanswered heartbeat is sent again. etcd silently drops writes during its own leader changes,
/// such as when a server stops, and waiting for them would use up most of the election timeout.
const HEDGE_DELAY: Duration = Duration::from_millis(150);

/// The leadership of this server, until it has [ended](Self::ended). Dropping it ends the term, which the others notice
/// after a few seconds.
pub struct Term {
    server: Arc<Elector>,
    lease: LeaderLease,
    heartbeat_task: JoinHandle<()>,
}

/// The time until which the leader may serve reads.
#[derive(Clone)]
pub(in crate::etcd) struct LeaderLease {
    /// The value of the leader key.
    key_value: Arc<str>,
    /// The expiry time, or `None` once the term has ended.
    expiry: Arc<watch::Sender<Option<Instant>>>,
}

impl Term {
    /// Starts a term that was acquired by a write sent at `started`.
    pub(super) fn begin(server: Arc<Elector>, text: String, started: Instant) -> Self {
        let (expiry, _) = watch::channel(Some(started + LEASE_TTL));
        let lease = LeaderLease { key_value: text.into(), expiry: Arc::new(expiry) };
        let heartbeat_task = tokio::spawn(send_heartbeats(Arc::clone(&server), lease.clone()));
        Self { server, lease, heartbeat_task }
    }

    /// Completes when another server is, or may be, the leader. This one must then stop serving.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        self.lease.clone().ended()
    }

    /// Ends the term, so that another server can take over immediately.
    pub async fn resign(self) {
        self.heartbeat_task.abort();
        self.lease.end();
        let leader = &self.server.keys.leader;
        let txn = Txn::default().expect_value(leader, self.lease.key_value.as_bytes()).delete(leader, "");
        // If this fails, the others wait for the timeout, as after a crash.
        let _ = self.server.call(TXN, &txn.message()).await;
    }

    pub(in crate::etcd) fn lease(&self) -> LeaderLease {
        self.lease.clone()
    }

    pub(in crate::etcd) fn client(&self) -> &Client {
        &self.server.client
    }
}

impl Drop for Term {
    fn drop(&mut self) {
        self.heartbeat_task.abort();
        self.lease.end();
    }
}

impl LeaderLease {
    pub(in crate::etcd) fn key_value(&self) -> &[u8] {
        self.key_value.as_bytes()
    }

    /// Returns whether the lease is still valid, so that a preceding read was not stale.
    pub(in crate::etcd) fn is_valid(&self) -> bool {
        self.expiry.borrow().is_some_and(|expiry| Instant::now() < expiry)
    }

    /// Waits until the lease is valid again.
    ///
    /// # Errors
    ///
    /// Fails if the term has ended.
    pub(in crate::etcd) async fn wait_until_valid(&self) -> Result<(), Error> {
        let mut expiry = self.expiry.subscribe();
        let result = expiry.wait_for(|expiry| expiry.is_none_or(|expiry| Instant::now() < expiry)).await;
        match result.as_deref() {
            Ok(Some(_)) => Ok(()),
            _ => Err(Error::NotLeading),
        }
    }

    pub(in crate::etcd) async fn ended(self) {
        let _ = self.expiry.subscribe().wait_for(Option::is_none).await;
    }

    /// Extends the lease, unless the term has ended.
    fn renew(&self, next: Instant) {
        self.expiry.send_if_modified(|expiry| expiry.as_mut().map(|expiry| *expiry = next).is_some());
    }

    fn end(&self) {
        self.expiry.send_replace(None);
    }
}

/// Sends heartbeats until leadership is lost.
async fn send_heartbeats(server: Arc<Elector>, lease: LeaderLease) {
    let leader = &server.keys.leader;
    let txn = Txn::default().expect_value(leader, lease.key_value()).put(leader, lease.key_value()).message();
    let mut last = Instant::now();
    loop {
        sleep(HEARTBEAT_INTERVAL.saturating_sub(last.elapsed())).await;
        let started = Instant::now();
        let response = server.with_failover(hedged(|| server.client.call(TXN, &txn))).await;
        match response.map(|response| TxnResponse::read(response.message).succeeded) {
            Ok(true) => {
                last = started;
                lease.renew(started + LEASE_TTL);
            }
            Ok(false) => break,
            Err(failure) if last.elapsed() > RENEW_TIMEOUT => {
                tracing::warn!(
                    "this server is giving up leadership, because it cannot reach etcd: {failure}"
                );
                break;
            }
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
    lease.end();
}

/// Sends a request, repeats it after [`HEDGE_DELAY`], and returns the first response.
async fn hedged<F: Future>(send: impl Fn() -> F) -> F::Output {
    let hedge = async {
        sleep(HEDGE_DELAY).await;
        send().await
    };
    tokio::select! {
        biased;
        response = send() => response,
        response = hedge => response,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Returns the total latency and the number of requests, given each request's latency in milliseconds.
    async fn run_hedged(latencies: [u64; 2]) -> (Duration, usize) {
        let (requests, started) = (Cell::new(0), Instant::now());
        hedged(|| sleep(Duration::from_millis(latencies[requests.replace(requests.get() + 1)]))).await;
        (started.elapsed(), requests.get())
    }

    #[tokio::test(start_paused = true)]
    async fn dropped_heartbeat_is_resent_and_slow_one_still_counts() {
        let ms = Duration::from_millis;
        assert_eq!(run_hedged([10, 10]).await, (ms(10), 1));
        assert_eq!(run_hedged([60_000, 10]).await, (HEDGE_DELAY + ms(10), 2));
        assert_eq!(run_hedged([400, 400]).await, (ms(400), 2));
    }
}
