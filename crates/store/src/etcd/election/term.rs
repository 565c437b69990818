//! The time in which one server leads: it is renewed with every beat, and ends by the leader's own clock.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::{Elector, HEARTBEAT_INTERVAL, LEASE_TTL, RETRY_DELAY};
use crate::Error;
use crate::etcd::client::Client;
use crate::etcd::messages::{TXN, Txn, TxnResponse};

/// How long a leader that reaches nobody goes on trying: etcd gets another leader within two seconds, and then all is
/// as before. Reads wait meanwhile.
const RENEW_TIMEOUT: Duration = Duration::from_secs(5);
/// A beat without an answer is said once more after so long. While etcd changes its leader, as it does when a server
/// is stopped, it drops writes without a word: waiting for them would use up most of the others' patience.
const HEDGE_DELAY: Duration = Duration::from_millis(150);

/// Whoever has it leads, until it is [over](Self::over). Dropped, it ends, and the others take some seconds to notice.
pub struct Term {
    server: Arc<Elector>,
    lease: LeaderLease,
    heartbeat_task: JoinHandle<()>,
}

/// Until when a leader may answer, for those who answer.
#[derive(Clone)]
pub(in crate::etcd) struct LeaderLease {
    /// What the leader's key holds.
    key_value: Arc<str>,
    /// `None` once it is over.
    expiry: Arc<watch::Sender<Option<Instant>>>,
}

impl Term {
    /// It was taken by a write that `started` then.
    pub(super) fn begin(server: Arc<Elector>, text: String, started: Instant) -> Self {
        let (expiry, _) = watch::channel(Some(started + LEASE_TTL));
        let lease = LeaderLease { key_value: text.into(), expiry: Arc::new(expiry) };
        let heartbeat_task = tokio::spawn(send_heartbeats(Arc::clone(&server), lease.clone()));
        Self { server, lease, heartbeat_task }
    }

    /// Waits until another server leads, or may for all that this one can tell: it must not answer any more.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        self.lease.clone().ended()
    }

    /// Ends it, so that another server leads at once.
    pub async fn resign(self) {
        self.heartbeat_task.abort();
        self.lease.end();
        let leader = &self.server.keys.leader;
        let txn = Txn::default().expect_value(leader, self.lease.key_value.as_bytes()).delete(leader, "");
        // Without an answer the others wait as after a crash.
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

    /// Whether what was read just now was the newest.
    pub(in crate::etcd) fn is_valid(&self) -> bool {
        self.expiry.borrow().is_some_and(|expiry| Instant::now() < expiry)
    }

    /// Waits until it is, again.
    ///
    /// # Errors
    /// When it will not be.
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

    /// What is over stays so.
    fn renew(&self, next: Instant) {
        self.expiry.send_if_modified(|expiry| expiry.as_mut().map(|expiry| *expiry = next).is_some());
    }

    fn end(&self) {
        self.expiry.send_replace(None);
    }
}

/// Says that the leader is there, until it is not.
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
                tracing::warn!("this server leads no more, since it does not reach etcd: {failure}");
                break;
            }
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
    lease.end();
}

/// Whichever answer comes first, to a question that is asked again after [`HEDGE_DELAY`].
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

    /// When the answer is there and how many questions there were, if answers take so many milliseconds.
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
