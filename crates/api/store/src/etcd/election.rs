//! Leader election among servers that share a state. One reads and writes it, and the others stand by.
//!
//! The leader rewrites its name in a key every [`HEARTBEAT_INTERVAL`]. A candidate that has seen no write for
//! [`ELECTION_TIMEOUT`], by its own clock, replaces the name with a compare-and-swap. The leader serves reads only for
//! [`LEASE_TTL`] after the start of a successful heartbeat, which expires before another server can lead. So reads are
//! never stale as long as clock rates agree over two seconds. Write safety depends only on the ownership key
//! ([`super::ownership`]).
//!
//! Servers of two releases may alternate, so these times are a compatibility guarantee: no release may serve for longer
//! than [`LEASE_TTL`] or wait less than [`ELECTION_TIMEOUT`]. Unknown lines and keys are ignored.
//!
//! An etcd lease would fail over more slowly: it is checked twice a second, and is renewed when etcd's own leader
//! changes, as happens when a host with both leaders fails.

mod heartbeat;
mod hedging;
mod observed;
mod term;
mod timeout;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use self::hedging::HedgedClient;
use self::observed::ElectionState;
pub use self::observed::Membership;
pub(super) use self::term::LeaderLease;
pub use self::term::Term;
use self::timeout::ElectionTimeout;
use super::client::Client;
use super::grpc::RpcError;
use super::messages::{Range, RangeResponse, Txn, TxnResponse, WatchResponse, watch as watch_message};
use super::ownership::{KeyLayout, prefix_end, unreachable};
use super::proto::Rpc;
use super::{EtcdOptions, OpenEtcdError, prepare};

/// The interval between the leader's heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The time that the leader may serve after the start of a heartbeat.
const LEASE_TTL: Duration = Duration::from_millis(1800);
/// The default and minimum time that candidates wait for a heartbeat. A tenth longer than the lease, to allow for
/// faster clocks.
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// The final part of the election timeout, counted from when etcd responds. While etcd itself has no leader, our leader
/// cannot send heartbeats, and this gives it time to resume.
const GRACE_PERIOD: Duration = Duration::from_millis(700);
/// The timeout for a request, including its attempts on all members.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// A server that may become the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The server's node name.
    pub name: String,
    /// The address of its API, `ADDR:PORT`.
    pub address: String,
}

/// This server's participation in the leader election. Watches the leader until dropped.
pub struct Election {
    server: Arc<Elector>,
    leader: watch::Receiver<Option<Candidate>>,
    membership: watch::Receiver<Membership>,
    watch_task: JoinHandle<()>,
}

/// This server's view of the election, and its etcd client.
struct Elector {
    client: Arc<Client>,
    hedged: HedgedClient,
    keys: KeyLayout,
    candidate: Candidate,
    observed: watch::Sender<ElectionState>,
    /// Notified when a request reveals a change that the watch has not delivered.
    is_behind: Notify,
}

impl Election {
    /// Creates the election without waiting for etcd. Spawns a task, so it needs a runtime.
    ///
    /// # Errors
    ///
    /// Fails if a TLS file is unusable.
    pub fn new(options: &EtcdOptions, candidate: Candidate) -> Result<Self, OpenEtcdError> {
        let (client, keys) = prepare(options)?;
        let (observed, _) = watch::channel(ElectionState::default());
        let hedged = HedgedClient::new(Arc::clone(&client));
        let server =
            Arc::new(Elector { client, hedged, keys, candidate, observed, is_behind: Notify::new() });
        let (leader_tx, leader) = watch::channel(None);
        let (membership_tx, membership) = watch::channel(Membership::default());
        let watcher = Arc::clone(&server);
        let watcher = tokio::spawn(async move {
            let publishing = observed::publish(watcher.observed.subscribe(), &leader_tx, &membership_tx);
            tokio::join!(watcher.watch_loop(), watcher.probe_etcd(), publishing);
        });
        Ok(Self { server, leader, membership, watch_task: watcher })
    }

    /// Sets the time that this server waits for a heartbeat, which is at least [`ELECTION_TIMEOUT`].
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        self.server.observed.send_modify(|observed| observed.timeout = ElectionTimeout::new(timeout));
        self
    }

    /// Watches the leader, which is `None` while this server knows of none.
    pub fn leader(&self) -> watch::Receiver<Option<Candidate>> {
        self.leader.clone()
    }

    /// Waits until this server is the leader. It replaces its own earlier term, such as that of a killed process,
    /// immediately, because a data directory has only one process at a time.
    ///
    /// # Errors
    ///
    /// Returns [`OpenEtcdError::NotAdmitted`] if this server is not a candidate.
    pub async fn campaign(&self) -> Result<Term, OpenEtcdError> {
        let candidate = &self.server.candidate;
        let mut observed = self.server.observed.subscribe();
        loop {
            let snapshot = observed.borrow_and_update().clone();
            let remaining = match &snapshot.leader {
                _ if !snapshot.is_synced || snapshot.redirect.is_some() => ELECTION_TIMEOUT,
                Some(leader) if leader.candidate.name == candidate.name => Duration::ZERO,
                _ => snapshot.time_until_takeover(),
            };
            if remaining.is_zero() {
                match self.server.try_acquire(&snapshot).await {
                    Ok(Some(term)) => return Ok(term),
                    Ok(None) => {}
                    Err(failure) => {
                        tracing::debug!("cannot acquire leadership yet: {failure}");
                        sleep(RETRY_DELAY).await;
                        continue;
                    }
                }
            }
            // The state has been migrated, so there are no more elections here.
            if snapshot.redirect.is_some() {
                let _ = observed.changed().await;
                continue;
            }
            if snapshot.is_synced && snapshot.admitted.get(&candidate.name) != Some(&candidate.address) {
                self.server.announce().await?;
            }
            let _ = timeout(remaining, observed.changed()).await;
        }
    }

    /// Returns the admitted candidates.
    ///
    /// # Errors
    ///
    /// Fails if etcd is unreachable.
    pub async fn admitted(&self) -> Result<Vec<Candidate>, OpenEtcdError> {
        let observed = self.server.refresh().await.map_err(|failure| self.unreachable(&failure))?;
        Ok(observed.admitted.into_iter().map(|(name, address)| Candidate { name, address }).collect())
    }

    /// Admits a server as a candidate, or updates its address.
    ///
    /// # Errors
    ///
    /// Fails if etcd is unreachable.
    pub async fn admit(&self, server: &Candidate) -> Result<(), OpenEtcdError> {
        let put = Txn::default().put(&self.server.keys.server(&server.name), server.address.as_bytes());
        self.commit(put).await
    }

    /// Removes a server from the candidates.
    ///
    /// # Errors
    ///
    /// Fails if etcd is unreachable.
    pub async fn remove_candidate(&self, name: &str) -> Result<(), OpenEtcdError> {
        let keys = &self.server.keys;
        self.commit(Txn::default().delete(&keys.server(name), "").delete(&keys.join_request(name), "")).await
    }

    /// Marks the state as migrated, stores `redirect` with its new location, and ends all elections here. Requires the
    /// current `term`.
    ///
    /// # Errors
    ///
    /// Fails if etcd is unreachable or another server is the leader. The state then stays here.
    pub async fn redirect(&self, term: &Term, redirect: &[u8]) -> Result<(), OpenEtcdError> {
        let keys = &self.server.keys;
        let txn = Txn::default().expect_value(&keys.leader, term.lease().key_value());
        let txn = txn.put(&keys.moved, redirect).delete(&keys.server(""), &prefix_end(&keys.server("")));
        let response = self.server.client().await.call(&txn.or_read(&keys.moved).message()).await;
        let result = TxnResponse::from(response.map_err(|failure| self.unreachable(&failure))?.message);
        let fetched = result.read.into_iter().flat_map(|fetched| fetched.items).next();
        // An earlier attempt may have succeeded without its response arriving.
        let is_done = result.succeeded || fetched.is_some_and(|fetched| *fetched.value == *redirect);
        if is_done { Ok(()) } else { Err(OpenEtcdError::NotLeading) }
    }

    /// Waits until the state has been migrated, and returns the leader's redirect.
    pub async fn wait_for_redirect(&self) -> Bytes {
        let mut observed = self.server.observed.subscribe();
        let moved = observed
            .wait_for(|observed| observed.redirect.is_some())
            .await
            .ok()
            .and_then(|observed| observed.redirect.clone());
        match moved {
            Some(redirect) => redirect,
            None => std::future::pending().await,
        }
    }

    /// Watches the membership requests and notifications for the managed etcd.
    pub fn membership(&self) -> watch::Receiver<Membership> {
        self.membership.clone()
    }

    /// Returns the pending requests for an etcd member, as peer URLs by server name.
    ///
    /// # Errors
    ///
    /// Fails if etcd is unreachable.
    pub async fn join_requests(&self) -> Result<BTreeMap<String, String>, OpenEtcdError> {
        let observed = self.server.refresh().await.map_err(|failure| self.unreachable(&failure))?;
        Ok(observed.membership.join_requests)
    }

    /// Requests an etcd member for this server at the URL `peer`, or withdraws the request.
    ///
    /// # Errors
    ///
    /// Fails if etcd is unreachable.
    pub async fn set_join_request(&self, peer: Option<&str>) -> Result<(), OpenEtcdError> {
        let Elector { keys, candidate, .. } = &*self.server;
        let key = keys.join_request(&candidate.name);
        self.commit(match peer {
            // A removed server may not request a member.
            Some(peer) => {
                Txn::default().expect_exists(&keys.server(&candidate.name)).put(&key, peer.as_bytes())
            }
            None => Txn::default().delete(&key, ""),
        })
        .await
    }

    /// Notifies all servers that etcd's members have changed.
    ///
    /// # Errors
    ///
    /// Fails if etcd is unreachable.
    pub async fn notify_membership_change(&self) -> Result<(), OpenEtcdError> {
        self.commit(Txn::default().put(&self.server.keys.join_request(""), b"")).await
    }

    async fn commit(&self, txn: Txn) -> Result<(), OpenEtcdError> {
        let changed = self.server.client().await.call(&txn.message()).await;
        changed.map(drop).map_err(|failure| self.unreachable(&failure))
    }

    fn unreachable(&self, failure: &RpcError) -> OpenEtcdError {
        unreachable(&self.server.client, failure)
    }
}

impl Drop for Election {
    fn drop(&mut self) {
        self.watch_task.abort();
    }
}

impl Elector {
    /// Sends a small, idempotent request, failing over quickly from a member that hangs.
    async fn call<R: Rpc>(&self, message: &R) -> Result<R::Response, RpcError> {
        Ok(self.hedged.call(message, CALL_TIMEOUT).await?.response)
    }

    /// Returns the client for requests that are not hedged, set to a member that is known to respond.
    async fn client(&self) -> &Client {
        self.client.select_member(&self.hedged.preferred()).await;
        &self.client
    }

    /// Reads all election keys and updates the observed state.
    async fn refresh(&self) -> Result<ElectionState, RpcError> {
        let range =
            Range { from: &self.keys.election, end: &prefix_end(&self.keys.election), ..Range::default() };
        let fetched = RangeResponse::from(self.call(&range.message()).await?);
        let observed_at = Instant::now();
        let mut snapshot =
            ElectionState { is_synced: true, revision: fetched.revision, ..ElectionState::default() };
        for entry in fetched.items {
            snapshot.apply(&self.keys, false, &entry, observed_at);
        }
        self.observed.send_if_modified(|observed| observed.replace(snapshot.clone()));
        Ok(snapshot)
    }

    /// Watches the election keys. Never returns.
    async fn watch_loop(&self) {
        loop {
            tokio::select! {
                biased;
                () = self.is_behind.notified() => {}
                Err(failure) = self.watch_once() => tracing::debug!("cannot watch the leader election: {failure}"),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Probes etcd whenever heartbeats stop, to find out whether the leader or etcd is down.
    async fn probe_etcd(&self) {
        let (mut observed, mut probed_revision) = (self.observed.subscribe(), 0);
        loop {
            let (remaining, last) = {
                let observed = observed.borrow_and_update();
                (
                    observed.time_until_takeover().checked_sub(GRACE_PERIOD),
                    observed.leader.as_ref().map_or(0, |leader| leader.revision),
                )
            };
            let changed = match remaining {
                // Probe only once per missed heartbeat.
                _ if last == probed_revision => Ok(observed.changed().await),
                Some(remaining) => timeout(remaining, observed.changed()).await,
                None => {
                    probed_revision = last;
                    self.observed.send_modify(|observed| observed.is_probing_etcd = true);
                    while self.refresh().await.is_err() {
                        sleep(RETRY_DELAY).await;
                    }
                    // The watched member may be the one that hangs.
                    self.is_behind.notify_one();
                    // A lagging member's response does not update the state, but still shows that etcd is up.
                    self.observed.send_if_modified(|observed| std::mem::take(&mut observed.is_probing_etcd));
                    continue;
                }
            };
            if changed.is_ok_and(|changed| changed.is_err()) {
                return;
            }
        }
    }

    async fn watch_once(&self) -> Result<(), RpcError> {
        let from = self.refresh().await?.revision + 1;
        let prefix = &self.keys.election;
        let member = self.hedged.member(&self.hedged.preferred());
        let mut responses = member.open(&watch_message(prefix, &prefix_end(prefix), from)).await?;
        loop {
            let response = responses.next().await?;
            let (batch, observed_at) = (WatchResponse::from(response), Instant::now());
            if let Some(reason) = batch.cancel_reason {
                return Err(RpcError::unavailable(reason));
            }
            self.observed.send_if_modified(|observed| {
                let new_changes =
                    batch.changes.into_iter().filter(|change| change.current.revision > observed.revision);
                let new_changes: Vec<_> = new_changes.collect();
                let is_new = !new_changes.is_empty();
                for change in new_changes {
                    observed.apply(&self.keys, change.is_deletion, &change.current, observed_at);
                }
                is_new
            });
        }
    }

    /// Publishes this server's current address.
    async fn announce(&self) -> Result<(), OpenEtcdError> {
        let server = self.keys.server(&self.candidate.name);
        let txn = Txn::default().expect_exists(&server).put(&server, self.candidate.address.as_bytes());
        match self.call(&txn.message()).await.map(|response| response.succeeded) {
            Ok(false) => Err(OpenEtcdError::NotAdmitted { name: self.candidate.name.clone() }),
            // After a failure, the next change triggers a retry.
            _ => Ok(()),
        }
    }

    /// Replaces the observed leader with this server. Returns `None` if the key has changed since.
    async fn try_acquire(self: &Arc<Self>, state: &ElectionState) -> Result<Option<Term>, RpcError> {
        let KeyLayout { leader, .. } = &self.keys;
        let mod_revision = state.leader.as_ref().map_or(0, |leader| leader.revision);
        // The value is unique per term, because it includes the observed revision.
        let text = observed::encode_leader(&self.candidate, state.revision);
        let txn = Txn::default()
            .expect(leader, mod_revision)
            .expect_exists(&self.keys.server(&self.candidate.name));
        let started = Instant::now();
        let txn = txn.put(leader, text.as_bytes()).message();
        let result = TxnResponse::from(self.call(&txn).await?);
        if result.succeeded {
            return Ok(Some(Term::begin(Arc::clone(self), text, started + LEASE_TTL)));
        }
        // If another attempt of this request has succeeded, the next campaign replaces that term at once.
        self.is_behind.notify_one();
        self.refresh().await?;
        Ok(None)
    }
}
