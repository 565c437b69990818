//! Who leads, of several servers that share a state: one at a time reads and writes it, and the others stand by.
//!
//! The leader writes its name into a key again and again ([`HEARTBEAT_INTERVAL`]). Whoever has seen nothing new there
//! for [`ELECTION_TIMEOUT`], by its own clock, puts its own name there, if the key is still as it saw it. A leader
//! answers reads for [`LEASE_TTL`] after it began a beat that succeeded, and no longer: that is over before anybody
//! else can lead. So nobody reads what is old, as long as clocks run alike for two seconds; that nobody writes twice
//! rests on the claim alone ([`super::ownership`]).
//!
//! Servers of two releases take turns, so that these times are a promise: no release may answer for longer than
//! [`LEASE_TTL`], or wait for less than [`ELECTION_TIMEOUT`]. What a server does not know of lines and keys here it
//! passes over.
//!
//! A lease of etcd's would do the same, and later: it is looked after twice a second, and begins anew when etcd itself
//! gets another leader, as it does when a machine is lost that had both.

mod observed;
mod term;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

pub use self::observed::Membership;
use self::observed::{ElectionState, Leader};
pub(super) use self::term::LeaderLease;
pub use self::term::Term;
use super::client::{Client, Response};
use super::grpc::RpcError;
use super::messages::{
    RANGE, Range, RangeResponse, TXN, Txn, TxnResponse, WATCH, WatchResponse, watch as watch_message,
};
use super::ownership::{KeyLayout, prefix_end, unreachable};
use super::wire::Message;
use super::{EtcdOptions, OpenEtcdError, prepare};

/// How often the leader says that it is there.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// How long it may answer after it began to say so.
const LEASE_TTL: Duration = Duration::from_millis(1800);
/// How long the others wait for news of it: a tenth longer, for clocks that run faster than the leader's.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// The last part of that: only so long after etcd has answered may another server lead. While etcd has no leader
/// itself, ours can say nothing, and goes on as soon as it can.
const GRACE_PERIOD: Duration = Duration::from_millis(700);
/// How long a member of etcd may take before another one is asked.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// A server that may lead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Its node's name.
    pub name: String,
    /// Where its API is reached, `ADDR:PORT`.
    pub address: String,
}

/// See the module. It follows who leads until it is dropped.
pub struct Election {
    server: Arc<Elector>,
    leader: watch::Receiver<Option<Candidate>>,
    membership: watch::Receiver<Membership>,
    watch_task: JoinHandle<()>,
}

/// What this server knows of the others, and how it asks etcd.
struct Elector {
    client: Arc<Client>,
    keys: KeyLayout,
    candidate: Candidate,
    observed: watch::Sender<ElectionState>,
    /// Told when a transaction found what the watch has not told.
    is_behind: Notify,
}

impl Election {
    /// Asks nobody yet. It needs a runtime, in which it goes on.
    ///
    /// # Errors
    /// When a file for TLS cannot be used.
    pub fn new(options: &EtcdOptions, candidate: Candidate) -> Result<Self, OpenEtcdError> {
        let (client, keys) = prepare(options)?;
        let (observed, _) = watch::channel(ElectionState::default());
        let server = Arc::new(Elector { client, keys, candidate, observed, is_behind: Notify::new() });
        let (leader_tx, leader) = watch::channel(None);
        let (membership_tx, membership) = watch::channel(Membership::default());
        let watcher = Arc::clone(&server);
        let watcher = tokio::spawn(async move {
            let publishing = observed::publish(watcher.observed.subscribe(), &leader_tx, &membership_tx);
            tokio::join!(watcher.watch_loop(), watcher.probe_etcd(), publishing);
        });
        Ok(Self { server, leader, membership, watch_task: watcher })
    }

    /// Who leads; `None` while nobody does, as far as this server knows.
    pub fn leader(&self) -> watch::Receiver<Option<Candidate>> {
        self.leader.clone()
    }

    /// Waits until this server leads. Its own former term, as of a process that was killed, is in nobody's way: a data
    /// directory has one process at a time.
    ///
    /// # Errors
    /// [`OpenEtcdError::NotAdmitted`] when it may not lead, or not any more.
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
                match self.server.try_acquire(snapshot.leader.as_ref()).await {
                    Ok(Some(term)) => return Ok(term),
                    Ok(None) => {}
                    Err(failure) => {
                        tracing::debug!("cannot lead yet: {failure}");
                        sleep(RETRY_DELAY).await;
                        continue;
                    }
                }
            }
            // Nobody leads here any more.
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

    /// Who may lead.
    ///
    /// # Errors
    /// When etcd does not answer.
    pub async fn admitted(&self) -> Result<Vec<Candidate>, OpenEtcdError> {
        let observed = self.server.refresh().await.map_err(|failure| self.unreachable(&failure))?;
        Ok(observed.admitted.into_iter().map(|(name, address)| Candidate { name, address }).collect())
    }

    /// Lets a server lead from now on, or tells where it is now.
    ///
    /// # Errors
    /// When etcd does not answer.
    pub async fn admit(&self, server: &Candidate) -> Result<(), OpenEtcdError> {
        let put = Txn::default().put(&self.server.keys.server(&server.name), server.address.as_bytes());
        self.commit(put).await
    }

    /// Lets a server lead no more.
    ///
    /// # Errors
    /// When etcd does not answer.
    pub async fn remove_candidate(&self, name: &str) -> Result<(), OpenEtcdError> {
        let keys = &self.server.keys;
        self.commit(Txn::default().delete(&keys.server(name), "").delete(&keys.join_request(name), "")).await
    }

    /// Says that the state is elsewhere from now on, with a `redirect` for the others that tells where: nobody leads
    /// here
    /// any more. Only whoever has the `term` can do that.
    ///
    /// # Errors
    /// When etcd does not answer, or another server leads: then the state stays here.
    pub async fn redirect(&self, term: &Term, redirect: &[u8]) -> Result<(), OpenEtcdError> {
        let keys = &self.server.keys;
        let txn = Txn::default().expect_value(&keys.leader, term.lease().key_value());
        let txn = txn.put(&keys.moved, redirect).delete(&keys.server(""), &prefix_end(&keys.server("")));
        let response = self.server.client.call(TXN, &txn.or_read(&keys.moved).message()).await;
        let result = TxnResponse::read(response.map_err(|failure| self.unreachable(&failure))?.message);
        let fetched = result.read.into_iter().flat_map(|fetched| fetched.items).next();
        // An attempt whose answer was lost has done it.
        let is_done = result.succeeded || fetched.is_some_and(|fetched| *fetched.value == *redirect);
        if is_done { Ok(()) } else { Err(OpenEtcdError::NotLeading) }
    }

    /// Waits until the state has gone elsewhere. Answers with the note of whoever has taken it there.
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

    /// What the servers say about the members of an etcd that they run themselves.
    pub fn membership(&self) -> watch::Receiver<Membership> {
        self.membership.clone()
    }

    /// Who wants to run a member of etcd, as of now: by the server's name, where the others will reach it.
    ///
    /// # Errors
    /// When etcd does not answer.
    pub async fn join_requests(&self) -> Result<BTreeMap<String, String>, OpenEtcdError> {
        let observed = self.server.refresh().await.map_err(|failure| self.unreachable(&failure))?;
        Ok(observed.membership.join_requests)
    }

    /// Says that this server wants to run a member of etcd, which the others will reach there; or no more.
    ///
    /// # Errors
    /// When etcd does not answer.
    pub async fn set_join_request(&self, peer: Option<&str>) -> Result<(), OpenEtcdError> {
        let Elector { keys, candidate, .. } = &*self.server;
        let key = keys.join_request(&candidate.name);
        self.commit(match peer {
            // One that was removed has no wishes.
            Some(peer) => {
                Txn::default().expect_exists(&keys.server(&candidate.name)).put(&key, peer.as_bytes())
            }
            None => Txn::default().delete(&key, ""),
        })
        .await
    }

    /// Has all servers look at the members again.
    ///
    /// # Errors
    /// When etcd does not answer.
    pub async fn notify_membership_change(&self) -> Result<(), OpenEtcdError> {
        self.commit(Txn::default().put(&self.server.keys.join_request(""), b"")).await
    }

    async fn commit(&self, txn: Txn) -> Result<(), OpenEtcdError> {
        let changed = self.server.client.call(TXN, &txn.message()).await;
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
    /// Asks for little that must be known soon: a member that hangs is left early.
    async fn call(&self, method: &str, message: &Message) -> Result<Response, RpcError> {
        self.with_failover(self.client.call(method, message)).await
    }

    /// The same, for a question that is under way.
    async fn with_failover(
        &self,
        response: impl Future<Output = Result<Response, RpcError>>,
    ) -> Result<Response, RpcError> {
        if let Ok(response) = timeout(ATTEMPT_TIMEOUT, response).await {
            return response;
        }
        self.client.fail_over().await;
        Err(RpcError::unavailable("it does not answer"))
    }

    /// Reads all about the election, and notes it.
    async fn refresh(&self) -> Result<ElectionState, RpcError> {
        let range =
            Range { from: &self.keys.election, end: &prefix_end(&self.keys.election), ..Range::default() };
        let fetched = RangeResponse::read(self.call(RANGE, &range.message()).await?.message);
        let observed_at = Instant::now();
        let mut snapshot =
            ElectionState { is_synced: true, revision: fetched.revision, ..ElectionState::default() };
        for entry in fetched.items {
            snapshot.apply(&self.keys, false, &entry, observed_at);
        }
        self.observed.send_if_modified(|observed| observed.replace(snapshot.clone()));
        Ok(snapshot)
    }

    /// Follows what is written about the election, for ever.
    async fn watch_loop(&self) {
        loop {
            if let Err(failure) = self.watch_once().await {
                tracing::debug!("cannot see who leads: {failure}");
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Asks etcd when the leader has been silent for a while, for ever: is it the leader who is away, or etcd?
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
                // It may be asked once about each silence.
                _ if last == probed_revision => Ok(observed.changed().await),
                Some(remaining) => timeout(remaining, observed.changed()).await,
                None => {
                    probed_revision = last;
                    self.observed.send_modify(|observed| observed.is_probing_etcd = true);
                    while self.refresh().await.is_err() {
                        sleep(RETRY_DELAY).await;
                    }
                    // One that is behind the others has changed nothing, and has answered all the same.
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
        let mut responses =
            self.client.open(WATCH, &watch_message(prefix, &prefix_end(prefix), from)).await?;
        loop {
            let response = tokio::select! {
                biased;
                response = responses.next() => response?,
                () = self.is_behind.notified() => {
                    self.client.fail_over().await;
                    return Err(RpcError::unavailable("it is behind the others"));
                }
            };
            let (batch, observed_at) = (WatchResponse::read(response), Instant::now());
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

    /// Says where this server is reached now.
    async fn announce(&self) -> Result<(), OpenEtcdError> {
        let server = self.keys.server(&self.candidate.name);
        let txn = Txn::default().expect_exists(&server).put(&server, self.candidate.address.as_bytes());
        match self
            .call(TXN, &txn.message())
            .await
            .map(|response| TxnResponse::read(response.message).succeeded)
        {
            Ok(false) => Err(OpenEtcdError::NotAdmitted { name: self.candidate.name.clone() }),
            // Without an answer it is tried again with the next news.
            _ => Ok(()),
        }
    }

    /// Puts this server's name in place of what was seen. `None` when that has changed meanwhile.
    async fn try_acquire(self: &Arc<Self>, previous: Option<&Leader>) -> Result<Option<Term>, RpcError> {
        let KeyLayout { leader, .. } = &self.keys;
        let mod_revision = previous.map_or(0, |leader| leader.revision);
        // No two terms have the same text: each follows another write.
        let text = observed::encode_leader(&self.candidate, mod_revision);
        let txn = Txn::default()
            .expect(leader, mod_revision)
            .expect_exists(&self.keys.server(&self.candidate.name));
        let started = Instant::now();
        let response = self.call(TXN, &txn.put(leader, text.as_bytes()).message()).await?;
        if TxnResponse::read(response.message).succeeded {
            return Ok(Some(Term::begin(Arc::clone(self), text, started)));
        }
        self.is_behind.notify_one();
        self.refresh().await?;
        Ok(None)
    }
}
