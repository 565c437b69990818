//! A store in etcd (3.4 and newer), in one that somebody runs already or in one of our own.
//!
//! Revisions are etcd's, or count on from where the state came from. Every value is in memory, too: reads, pages and
//! watches are served from there, and what is written shows there before it is acknowledged. A write is one conditional
//! transaction. One process at a time uses a state ([`claim`]); what a former one sends late is refused. Several
//! servers agree on which ([`election`]).
//!
//! etcd has a write on the disks of most members before it answers, so that [`Durability::Late`](crate::Durability) is
//! no quicker than the other one.
//!
//! While no member answers, reads go on, and a write waits for some seconds before it fails.

mod claim;
mod client;
mod election;
mod endpoint;
mod feed;
mod grpc;
mod members;
mod messages;
mod room;
mod wire;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::{BoxFuture, FutureExt};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use self::claim::{Claim, Names};
use self::client::{Answer, Client};
use self::election::Validity;
pub use self::election::{Candidate, Election, Membership, Term};
pub use self::endpoint::{Endpoint, Endpoints, TlsFiles};
use self::feed::{Feed, Numbers};
use self::grpc::{Code, Failure};
pub use self::members::{Member, Members, MembersError};
use self::messages::{Done, TXN, Txn};
use self::room::Room;
use crate::kept::Kept;
use crate::mvcc::{self, Core};
use crate::watch::Shared;
use crate::{Error, Expect, Revision, Write};

/// Which etcd, and whose state in it.
#[derive(Clone, Debug)]
pub struct EtcdOptions {
    /// The members; whichever answers is asked.
    pub endpoints: Endpoints,
    /// For those that speak TLS.
    pub tls: TlsFiles,
    /// What the keys in etcd begin with, for instance `/stead`.
    pub prefix: String,
    /// The name of the state: whoever knows it may use it, one at a time.
    pub holder: String,
    /// Where that one runs, for people who look for it.
    pub place: String,
}

/// Why a state in etcd was not opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenEtcdError {
    /// A file for TLS.
    #[error("cannot speak TLS with etcd: {0}")]
    Tls(String),
    /// Nobody answers.
    #[error("etcd at {places} does not answer: {why}")]
    Unreachable {
        /// The members.
        places: String,
        /// What the last one said.
        why: String,
    },
    /// It is another stead's.
    #[error("what is below {prefix} in etcd is the state of the stead in {place}: choose another prefix")]
    InUse {
        /// Where that one runs.
        place: String,
        /// What its keys begin with.
        prefix: String,
    },
    /// It was being filled when that was cut short.
    #[error("the state in etcd is not whole: moving it there was cut short, and has to be done again")]
    Unfinished,
    /// It was written by a newer version.
    #[error(
        "the state in etcd has format {found} and this stead knows formats up to {known}: use a newer stead"
    )]
    Newer {
        /// Its format.
        found: u64,
        /// The newest format known here.
        known: u64,
    },
    /// Several servers share it, and another one leads.
    #[error("several servers share the state in etcd, and this one does not lead now")]
    NotLeading,
    /// Several servers share it, and this one is none of them, or no more.
    #[error("{name} is not, or not any more, one of the servers that share the state in etcd")]
    NotAdmitted {
        /// Its node's name.
        name: String,
    },
    /// The key that says whose it is does not say that.
    #[error(
        "what lies in etcd is no state of stead, or is damaged: choose another prefix, or restore a snapshot"
    )]
    Damaged,
}

/// See the module.
pub struct Etcd {
    shared: Arc<Shared>,
    client: Arc<Client>,
    feed: Arc<Feed>,
    room: Arc<Room>,
    numbers: Numbers,
    claim: Claim,
    /// The write of the claim that ours ask for.
    fence: i64,
    /// Where several servers share the state.
    term: Option<Validity>,
    taken: Arc<Taken>,
    tasks: Vec<JoinHandle<()>>,
}

/// Whether somebody else uses the state now.
#[derive(Default)]
struct Taken {
    is_so: AtomicBool,
    told: Notify,
}

impl Taken {
    fn set(&self) {
        if !self.is_so.swap(true, Ordering::AcqRel) {
            self.told.notify_waiters();
        }
    }
}

impl Etcd {
    /// Opens the state, and begins one where there is none.
    ///
    /// # Errors
    /// When nobody answers, or what is there is not this holder's, not whole, or of a newer format.
    pub async fn open(options: &EtcdOptions) -> Result<Self, OpenEtcdError> {
        Self::open_now(options, None).await
    }

    /// Opens a state that several servers share, for the one that leads. It reads and writes until the term is over.
    ///
    /// # Errors
    /// As [`Self::open`], and when the term is over.
    pub async fn open_for(options: &EtcdOptions, term: &Term) -> Result<Self, OpenEtcdError> {
        let store = Self::open_now(options, Some(term)).await?;
        let (over, taken, shared) = (term.over(), store.taken.clone(), store.shared.clone());
        tokio::spawn(async move {
            over.await;
            taken.set();
            shared.close();
        });
        Ok(store)
    }

    async fn open_now(options: &EtcdOptions, term: Option<&Term>) -> Result<Self, OpenEtcdError> {
        let (client, names) = prepare(options)?;
        if let Some(term) = term {
            client.begin_like(term.client()).await;
        }
        let (held, seen, _) = claim::look(&client, &names).await?;
        let claim = match held {
            Some(held) => {
                claim::check_holder(&held, options)?;
                // Who leads there knows that the state has arrived.
                if held.is_filling && term.is_none() {
                    return Err(OpenEtcdError::Unfinished);
                }
                Claim { place: options.place.clone(), is_filling: false, ..held }
            }
            None => new_claim(options, 0, false),
        };
        Self::start(client, names, claim, (seen, term.map(Term::validity))).await
    }

    /// Begins a state that comes from elsewhere, where the newest revision was `newest`: what goes on where another one
    /// has ended must not tell its readers a number twice. What an earlier attempt left is removed. The state can be
    /// opened when it is [complete](Self::complete).
    ///
    /// # Errors
    /// As [`Self::open`], and when there is a state already.
    pub async fn begin_after(options: &EtcdOptions, newest: Revision) -> Result<Self, OpenEtcdError> {
        let (client, names) = prepare(options)?;
        let (held, seen, theirs) = claim::look(&client, &names).await?;
        if let Some(held) = &held {
            claim::check_holder(held, options)?;
            if !held.is_filling {
                return Err(OpenEtcdError::InUse { place: held.place.clone(), prefix: names.all });
            }
        }
        let offset = newest.saturating_sub(theirs.cast_unsigned());
        let claim = new_claim(options, offset, true);
        let fence = claim::take(&client, &names, &claim, (seen, None)).await?;
        let end = claim::end_of(&names.objects);
        let leftovers = Txn::default().expect(&names.claim, fence).delete(&names.objects, &end);
        let removed = client.ask(TXN, &leftovers.message()).await;
        removed.map_err(|failure| claim::unreachable(&client, &failure))?;
        Self::start(client, names, claim, (fence, None)).await
    }

    /// Whether a whole state of this holder is there.
    ///
    /// # Errors
    /// When nobody answers, or what is there is somebody else's.
    pub async fn is_held(options: &EtcdOptions) -> Result<bool, OpenEtcdError> {
        let (client, names) = prepare(options)?;
        let (held, _, _) = claim::look(&client, &names).await?;
        let Some(held) = held else { return Ok(false) };
        claim::check_holder(&held, options)?;
        Ok(!held.is_filling)
    }

    /// Removes a state from etcd, with all that is in it. Where there is none, nothing happens.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub async fn remove(options: &EtcdOptions) -> Result<(), OpenEtcdError> {
        let (client, names) = prepare(options)?;
        let (held, seen, _) = claim::look(&client, &names).await?;
        let Some(held) = held else { return Ok(()) };
        claim::check_holder(&held, options)?;
        let all = Txn::default().expect(&names.claim, seen).delete(&names.all, &claim::end_of(&names.all));
        let removed = client.ask(TXN, &all.message()).await;
        removed.map(drop).map_err(|failure| claim::unreachable(&client, &failure))
    }

    async fn start(
        client: Arc<Client>,
        names: Names,
        claim: Claim,
        (seen, term): (i64, Option<Validity>),
    ) -> Result<Self, OpenEtcdError> {
        let fence = claim::take(&client, &names, &claim, (seen, term.as_ref())).await?;
        let numbers = Numbers { names, offset: claim.offset };
        let read = feed::read_all(&client, &numbers).await;
        let (values, newest) = read.map_err(|failure| claim::unreachable(&client, &failure))?;
        let shared = Shared::new(Core::new(values, numbers.ours(newest)));
        let feed = Arc::new(Feed::new(shared.clone(), numbers.clone()));
        let (room, taken) = (Arc::new(Room::new(client.clone())), Arc::new(Taken::default()));
        let following = {
            let (feed, client, taken, shared) = (feed.clone(), client.clone(), taken.clone(), shared.clone());
            async move {
                feed.follow(&client, fence).await;
                taken.set();
                shared.close();
            }
        };
        let keeping = {
            let (room, shared, numbers) = (room.clone(), shared.clone(), numbers.clone());
            async move { room.keep(|| numbers.theirs(shared.revision())).await }
        };
        let tasks = vec![tokio::spawn(following), tokio::spawn(keeping)];
        Ok(Self { shared, client, feed, room, numbers, claim, fence, term, taken, tasks })
    }

    /// Says that all is there, and closes the state: from now on it can be [opened](Self::open).
    ///
    /// # Errors
    /// When etcd does not answer, or somebody else has taken the state.
    pub async fn complete(self) -> Result<(), OpenEtcdError> {
        self.tasks.iter().for_each(JoinHandle::abort);
        let claim = Claim { is_filling: false, ..self.claim.clone() };
        claim::take(&self.client, &self.numbers.names, &claim, (self.fence, None)).await.map(drop)
    }

    /// Ends watches and all that goes on by itself. Reads still work.
    pub fn close(&self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        self.shared.close();
    }

    /// Waits until another process uses the state: this one can write nothing any more, and should end.
    pub fn taken(&self) -> impl Future<Output = ()> + Send + use<> {
        let taken = Arc::clone(&self.taken);
        async move {
            let told = taken.told.notified();
            if !taken.is_so.load(Ordering::Acquire) {
                told.await;
            }
        }
    }

    async fn write_now(&self, write: Write) -> Result<Revision, Error> {
        let (held, began) = self.shared.get(&write.key);
        let expected = match write.expect {
            // Nothing can be deleted there: it says what is in the way.
            Expect::Absent if write.value.is_none() => {
                return mvcc::check(held.as_ref(), &write).map(|()| began);
            }
            Expect::Absent => 0,
            Expect::Revision(revision) => self.numbers.theirs(revision),
        };
        let names = &self.numbers.names;
        let key = format!("{}{}", names.objects, write.key);
        let txn = Txn::default().expect(&names.claim, self.fence).expect(&key, expected);
        let txn = match &write.value {
            Some(value) => txn.put(&key, value),
            None => txn.delete(&key, ""),
        };
        let txn = txn.or_read(&key).or_read(&names.claim).message();
        let mut answer = self.client.ask(TXN, &txn).await;
        if answer.as_ref().is_err_and(is_full) && self.room.make(self.numbers.theirs(began)).await {
            answer = self.client.ask(TXN, &txn).await;
            // The write that fills it is refused, and made all the same (`quotaApplierV3` in etcd).
            answer = answer.map(|answer| Answer { is_repeated: true, ..answer });
            if answer.as_ref().is_err_and(is_full) {
                self.room.give_up().await;
            }
        }
        let answer = answer.map_err(|failure| self.refusal(&write, &failure))?;
        let done = Done::read(answer.message);
        if done.succeeded {
            let revision = self.numbers.ours(done.revision);
            self.feed.acknowledged(revision, write.key, write.value).await?;
            return Ok(revision);
        }
        let mut read = done.read.into_iter().map(|found| found.items.into_iter().next());
        let (current, claim) = (read.next().flatten(), read.next().flatten());
        if claim.is_none_or(|claim| claim.revision != self.fence) {
            self.taken.set();
            // An earlier attempt may have come through, if its answer was lost.
            return Err(match self.term {
                Some(_) if !answer.is_repeated => Error::NotLeading,
                _ => Error::Backend("another stead uses the state in etcd now".to_owned()),
            });
        }
        let current = current.and_then(|held| self.numbers.value(held));
        self.feed.caught_up(&write.key, current.as_ref()).await;
        if answer.is_repeated
            && let Some(revision) = self.done_before(&write, began)
        {
            return Ok(revision);
        }
        Err(match (write.expect, current) {
            (Expect::Absent, Some(current)) => Error::Exists { key: write.key, current },
            (_, current) => Error::Conflict { key: write.key, current },
        })
    }

    /// The revision of a write whose answer was lost, if an earlier attempt made it: nobody else writes, so that what
    /// follows the version that it expected, and is what it was to write, is its own.
    fn done_before(&self, write: &Write, began: Revision) -> Option<Revision> {
        let (expected, since) = match write.expect {
            Expect::Absent => (0, began),
            Expect::Revision(revision) => (revision, revision),
        };
        let successor = self.feed.successor(&write.key, expected, since)?;
        let is_ours = successor.current.as_ref().map(|value| &value.value) == write.value.as_ref();
        is_ours.then_some(successor.revision)
    }

    /// What etcd has against a write, in words that say what can be done.
    fn refusal(&self, write: &Write, failure: &Failure) -> Error {
        let places = self.client.places();
        if is_full(failure) {
            return Error::Backend(format!(
                "etcd at {places} is full, also without its history: delete what is not needed, or start it with a \
                 larger --quota-backend-bytes"
            ));
        }
        let is_too_large = failure.why.contains("too large") || failure.why.contains("larger than max");
        match &write.value {
            Some(value) if is_too_large => Error::TooLarge { key: write.key.clone(), bytes: value.len() },
            _ => Error::Backend(format!("etcd at {places} did not take it: {failure}")),
        }
    }
}

fn prepare(options: &EtcdOptions) -> Result<(Arc<Client>, Names), OpenEtcdError> {
    let needs_tls = |endpoint: &Endpoint| match endpoint {
        Endpoint::Tcp { is_secure, .. } => *is_secure,
        // Members on other machines may join that one.
        Endpoint::Unix(_) => options.tls.authority.is_some(),
    };
    let tls = options.endpoints.now().iter().any(needs_tls).then(|| endpoint::Tls::load(&options.tls));
    let tls = tls.transpose().map_err(OpenEtcdError::Tls)?;
    Ok((Arc::new(Client::new(options.endpoints.clone(), tls)), Names::below(&options.prefix)))
}

fn new_claim(options: &EtcdOptions, offset: Revision, is_filling: bool) -> Claim {
    let (holder, place) = (options.holder.clone(), options.place.clone());
    Claim { holder, place, offset, is_filling, more: String::new() }
}

fn is_full(failure: &Failure) -> bool {
    failure.code == Code::ResourceExhausted && failure.why.contains("space exceeded")
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.close();
    }
}

impl Kept for Etcd {
    fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    fn is_sure(&self) -> bool {
        self.term.as_ref().is_none_or(Validity::is_sure)
    }

    fn sure(&self) -> BoxFuture<'_, Result<(), Error>> {
        async { if let Some(term) = &self.term { term.sure().await } else { Ok(()) } }.boxed()
    }

    fn take(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>> {
        self.write_now(write).boxed()
    }
}
