//! Who leads, of several servers that share a state: one at a time reads and writes it, and the others stand by.
//!
//! The leader writes its name into a key again and again ([`BEAT`]). Whoever has seen nothing new there for
//! [`PATIENCE`], by its own clock, puts its own name there, if the key is still as it saw it. A leader answers reads
//! for [`TERM`] after it began a beat that succeeded, and no longer: that is over before anybody else can lead. So
//! nobody reads what is old, as long as clocks run alike for two seconds; that nobody writes twice rests on the claim
//! alone ([`super::claim`]).
//!
//! Servers of two releases take turns, so that these times are a promise: no release may answer for longer than
//! [`TERM`], or wait for less than [`PATIENCE`]. What a server does not know of lines and keys here it passes over.
//!
//! A lease of etcd's would do the same, and later: it is looked after twice a second, and begins anew when etcd itself
//! gets another leader, as it does when a machine is lost that had both.

mod seen;
mod term;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

pub use self::seen::Membership;
use self::seen::{Leader, Seen};
pub use self::term::Term;
pub(super) use self::term::Validity;
use super::claim::{Names, end_of, unreachable};
use super::client::{Answer, Client};
use super::grpc::Failure;
use super::messages::{Done, Found, RANGE, Range, TXN, Told, Txn, WATCH, watch as watch_message};
use super::wire::Message;
use super::{EtcdOptions, OpenEtcdError, prepare};

/// How often the leader says that it is there.
const BEAT: Duration = Duration::from_millis(500);
/// How long it may answer after it began to say so.
const TERM: Duration = Duration::from_millis(1800);
/// How long the others wait for news of it: a tenth longer, for clocks that run faster than the leader's.
const PATIENCE: Duration = Duration::from_secs(2);
/// The last part of that: only so long after etcd has answered may another server lead. While etcd has no leader
/// itself, ours can say nothing, and goes on as soon as it can.
const RESPITE: Duration = Duration::from_millis(700);
/// How long a member of etcd may take before another one is asked.
const ANSWERS_WITHIN: Duration = Duration::from_millis(500);
/// How long to wait after a failure.
const PAUSE: Duration = Duration::from_millis(50);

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
    server: Arc<Server>,
    leader: watch::Receiver<Option<Candidate>>,
    membership: watch::Receiver<Membership>,
    following: JoinHandle<()>,
}

/// What this server knows of the others, and how it asks etcd.
struct Server {
    client: Arc<Client>,
    names: Names,
    me: Candidate,
    seen: watch::Sender<Seen>,
    /// Told when a transaction found what the watch has not told.
    is_behind: Notify,
}

impl Election {
    /// Asks nobody yet. It needs a runtime, in which it goes on.
    ///
    /// # Errors
    /// When a file for TLS cannot be used.
    pub fn new(options: &EtcdOptions, me: Candidate) -> Result<Self, OpenEtcdError> {
        let (client, names) = prepare(options)?;
        let (seen, _) = watch::channel(Seen::default());
        let server = Arc::new(Server { client, names, me, seen, is_behind: Notify::new() });
        let (told, leader) = watch::channel(None);
        let (wished, membership) = watch::channel(Membership::default());
        let following = Arc::clone(&server);
        let following = tokio::spawn(async move {
            let telling = seen::tell(following.seen.subscribe(), &told, &wished);
            tokio::join!(following.follow(), following.wonder(), telling);
        });
        Ok(Self { server, leader, membership, following })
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
    pub async fn lead(&self) -> Result<Term, OpenEtcdError> {
        let me = &self.server.me;
        let mut seen = self.server.seen.subscribe();
        loop {
            let now = seen.borrow_and_update().clone();
            let left = match &now.leader {
                _ if !now.is_known || now.moved.is_some() => PATIENCE,
                Some(leader) if leader.who.name == me.name => Duration::ZERO,
                _ => now.left(),
            };
            if left.is_zero() {
                match self.server.take(now.leader.as_ref()).await {
                    Ok(Some(term)) => return Ok(term),
                    Ok(None) => {}
                    Err(failure) => {
                        tracing::debug!("cannot lead yet: {failure}");
                        sleep(PAUSE).await;
                        continue;
                    }
                }
            }
            // Nobody leads here any more.
            if now.moved.is_some() {
                let _ = seen.changed().await;
                continue;
            }
            if now.is_known && now.admitted.get(&me.name) != Some(&me.address) {
                self.server.announce().await?;
            }
            let _ = timeout(left, seen.changed()).await;
        }
    }

    /// Who may lead.
    ///
    /// # Errors
    /// When etcd does not answer.
    pub async fn admitted(&self) -> Result<Vec<Candidate>, OpenEtcdError> {
        let seen = self.server.look().await.map_err(|failure| self.unreachable(&failure))?;
        Ok(seen.admitted.into_iter().map(|(name, address)| Candidate { name, address }).collect())
    }

    /// Lets a server lead from now on, or tells where it is now.
    ///
    /// # Errors
    /// When etcd does not answer.
    pub async fn admit(&self, server: &Candidate) -> Result<(), OpenEtcdError> {
        let put = Txn::default().put(&self.server.names.server(&server.name), server.address.as_bytes());
        self.change(put).await
    }

    /// Lets a server lead no more.
    ///
    /// # Errors
    /// When etcd does not answer.
    pub async fn dismiss(&self, name: &str) -> Result<(), OpenEtcdError> {
        let names = &self.server.names;
        self.change(Txn::default().delete(&names.server(name), "").delete(&names.wish(name), "")).await
    }

    /// Says that the state is elsewhere from now on, with a `note` for the others that tells where: nobody leads here
    /// any more. Only whoever has the `term` can do that.
    ///
    /// # Errors
    /// When etcd does not answer, or another server leads: then the state stays here.
    pub async fn leave(&self, term: &Term, note: &[u8]) -> Result<(), OpenEtcdError> {
        let names = &self.server.names;
        let txn = Txn::default().expect_value(&names.leader, term.validity().text());
        let txn = txn.put(&names.moved, note).delete(&names.server(""), &end_of(&names.server("")));
        let answer = self.server.client.ask(TXN, &txn.or_read(&names.moved).message()).await;
        let done = Done::read(answer.map_err(|failure| self.unreachable(&failure))?.message);
        let found = done.read.into_iter().flat_map(|found| found.items).next();
        // An attempt whose answer was lost has done it.
        let is_done = done.succeeded || found.is_some_and(|found| *found.value == *note);
        if is_done { Ok(()) } else { Err(OpenEtcdError::NotLeading) }
    }

    /// Waits until the state has gone elsewhere. Answers with the note of whoever has taken it there.
    pub async fn moved(&self) -> Bytes {
        let mut seen = self.server.seen.subscribe();
        let moved = seen.wait_for(|seen| seen.moved.is_some()).await.ok().and_then(|seen| seen.moved.clone());
        match moved {
            Some(note) => note,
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
    pub async fn wishes(&self) -> Result<BTreeMap<String, String>, OpenEtcdError> {
        let seen = self.server.look().await.map_err(|failure| self.unreachable(&failure))?;
        Ok(seen.membership.wishes)
    }

    /// Says that this server wants to run a member of etcd, which the others will reach there; or no more.
    ///
    /// # Errors
    /// When etcd does not answer.
    pub async fn wish(&self, peer: Option<&str>) -> Result<(), OpenEtcdError> {
        let Server { names, me, .. } = &*self.server;
        let key = names.wish(&me.name);
        self.change(match peer {
            // One that was removed has no wishes.
            Some(peer) => Txn::default().expect_any(&names.server(&me.name)).put(&key, peer.as_bytes()),
            None => Txn::default().delete(&key, ""),
        })
        .await
    }

    /// Has all servers look at the members again.
    ///
    /// # Errors
    /// When etcd does not answer.
    pub async fn tell_of_members(&self) -> Result<(), OpenEtcdError> {
        self.change(Txn::default().put(&self.server.names.wish(""), b"")).await
    }

    async fn change(&self, txn: Txn) -> Result<(), OpenEtcdError> {
        let changed = self.server.client.ask(TXN, &txn.message()).await;
        changed.map(drop).map_err(|failure| self.unreachable(&failure))
    }

    fn unreachable(&self, failure: &Failure) -> OpenEtcdError {
        unreachable(&self.server.client, failure)
    }
}

impl Drop for Election {
    fn drop(&mut self) {
        self.following.abort();
    }
}

impl Server {
    /// Asks for little that must be known soon: a member that hangs is left early.
    async fn ask(&self, method: &str, message: &Message) -> Result<Answer, Failure> {
        self.soon(self.client.ask(method, message)).await
    }

    /// The same, for a question that is under way.
    async fn soon(&self, answer: impl Future<Output = Result<Answer, Failure>>) -> Result<Answer, Failure> {
        if let Ok(answer) = timeout(ANSWERS_WITHIN, answer).await {
            return answer;
        }
        self.client.leave_current().await;
        Err(Failure::unavailable("it does not answer"))
    }

    /// Reads all about the election, and notes it.
    async fn look(&self) -> Result<Seen, Failure> {
        let range =
            Range { from: &self.names.election, end: &end_of(&self.names.election), ..Range::default() };
        let found = Found::read(self.ask(RANGE, &range.message()).await?.message);
        let heard = Instant::now();
        let mut now = Seen { is_known: true, revision: found.revision, ..Seen::default() };
        for held in found.items {
            now.note(&self.names, false, &held, heard);
        }
        self.seen.send_if_modified(|seen| seen.replace(now.clone()));
        Ok(now)
    }

    /// Follows what is written about the election, for ever.
    async fn follow(&self) {
        loop {
            if let Err(failure) = self.follow_once().await {
                tracing::debug!("cannot see who leads: {failure}");
            }
            sleep(PAUSE).await;
        }
    }

    /// Asks etcd when the leader has been silent for a while, for ever: is it the leader who is away, or etcd?
    async fn wonder(&self) {
        let (mut seen, mut asked) = (self.seen.subscribe(), 0);
        loop {
            let (left, last) = {
                let seen = seen.borrow_and_update();
                (seen.left().checked_sub(RESPITE), seen.leader.as_ref().map_or(0, |leader| leader.revision))
            };
            let changed = match left {
                // It may be asked once about each silence.
                _ if last == asked => Ok(seen.changed().await),
                Some(left) => timeout(left, seen.changed()).await,
                None => {
                    asked = last;
                    self.seen.send_modify(|seen| seen.is_etcd_silent = true);
                    while self.look().await.is_err() {
                        sleep(PAUSE).await;
                    }
                    // One that is behind the others has changed nothing, and has answered all the same.
                    self.seen.send_if_modified(|seen| std::mem::take(&mut seen.is_etcd_silent));
                    continue;
                }
            };
            if changed.is_ok_and(|changed| changed.is_err()) {
                return;
            }
        }
    }

    async fn follow_once(&self) -> Result<(), Failure> {
        let from = self.look().await?.revision + 1;
        let prefix = &self.names.election;
        let mut answers = self.client.open(WATCH, &watch_message(prefix, &end_of(prefix), from)).await?;
        loop {
            let answer = tokio::select! {
                biased;
                answer = answers.next() => answer?,
                () = self.is_behind.notified() => {
                    self.client.leave_current().await;
                    return Err(Failure::unavailable("it is behind the others"));
                }
            };
            let (told, heard) = (Told::read(answer), Instant::now());
            if let Some(why) = told.end {
                return Err(Failure::unavailable(why));
            }
            self.seen.send_if_modified(|seen| {
                let news = told.changes.into_iter().filter(|change| change.current.revision > seen.revision);
                let news: Vec<_> = news.collect();
                let is_new = !news.is_empty();
                for change in news {
                    seen.note(&self.names, change.is_deletion, &change.current, heard);
                }
                is_new
            });
        }
    }

    /// Says where this server is reached now.
    async fn announce(&self) -> Result<(), OpenEtcdError> {
        let server = self.names.server(&self.me.name);
        let txn = Txn::default().expect_any(&server).put(&server, self.me.address.as_bytes());
        match self.ask(TXN, &txn.message()).await.map(|answer| Done::read(answer.message).succeeded) {
            Ok(false) => Err(OpenEtcdError::NotAdmitted { name: self.me.name.clone() }),
            // Without an answer it is tried again with the next news.
            _ => Ok(()),
        }
    }

    /// Puts this server's name in place of what was seen. `None` when that has changed meanwhile.
    async fn take(self: &Arc<Self>, former: Option<&Leader>) -> Result<Option<Term>, Failure> {
        let Names { leader, .. } = &self.names;
        let seen = former.map_or(0, |leader| leader.revision);
        // No two terms have the same text: each follows another write.
        let text = seen::written(&self.me, seen);
        let txn = Txn::default().expect(leader, seen).expect_any(&self.names.server(&self.me.name));
        let began = Instant::now();
        let answer = self.ask(TXN, &txn.put(leader, text.as_bytes()).message()).await?;
        if Done::read(answer.message).succeeded {
            return Ok(Some(Term::begin(Arc::clone(self), text, began)));
        }
        self.is_behind.notify_one();
        self.look().await?;
        Ok(None)
    }
}
