//! A store in etcd (3.4 and newer), in one that somebody runs already or in one of our own.
//!
//! Revisions are etcd's, or count on from where the state came from. Every value is in memory, too: reads, pages and
//! watches are served from there, and what is written shows there before it is acknowledged. A write is one conditional
//! transaction. One process at a time uses a state ([`ownership`]); what a former one sends late is refused. Several
//! servers agree on which ([`election`]).
//!
//! etcd has a write on the disks of most members before it answers, so that [`Durability::Deferred`](crate::Durability)
//! is no quicker than the other one.
//!
//! While no member answers, reads go on, and a write waits for some seconds before it fails.

mod client;
mod compaction;
mod election;
mod endpoint;
mod feed;
mod grpc;
mod members;
mod messages;
mod ownership;
mod wire;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::{BoxFuture, FutureExt};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use self::client::{Client, Response};
use self::compaction::Compactor;
use self::election::LeaderLease;
pub use self::election::{Candidate, Election, Membership, Term};
pub use self::endpoint::{Endpoint, Endpoints, TlsFiles};
use self::feed::{EtcdMapping, Reflector};
use self::grpc::{Code, RpcError};
pub use self::members::{Member, Members, MembersError};
use self::messages::{TXN, Txn, TxnResponse};
use self::ownership::{KeyLayout, Ownership};
use crate::cached::CachedBackend;
use crate::mvcc::{self, Core};
use crate::watch::WatchCache;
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
    pub location: String,
}

/// Why a state in etcd was not opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenEtcdError {
    /// A file for TLS.
    #[error("cannot speak TLS with etcd: {0}")]
    Tls(String),
    /// Nobody answers.
    #[error("etcd at {endpoints} does not answer: {reason}")]
    Unreachable {
        /// The members.
        endpoints: String,
        /// What the last one said.
        reason: String,
    },
    /// It is another stead's.
    #[error("what is below {prefix} in etcd is the state of the stead in {location}: choose another prefix")]
    InUse {
        /// Where that one runs.
        location: String,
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
    shared: Arc<WatchCache>,
    client: Arc<Client>,
    feed: Arc<Reflector>,
    compactor: Arc<Compactor>,
    mapping: EtcdMapping,
    ownership: Ownership,
    /// The write of the claim that ours ask for.
    fence: i64,
    /// Where several servers share the state.
    term: Option<LeaderLease>,
    ownership_lost: Arc<OwnershipLost>,
    tasks: Vec<JoinHandle<()>>,
}

/// Whether somebody else uses the state now.
#[derive(Default)]
struct OwnershipLost {
    is_set: AtomicBool,
    notify: Notify,
}

impl OwnershipLost {
    fn set(&self) {
        if !self.is_set.swap(true, Ordering::AcqRel) {
            self.notify.notify_waiters();
        }
    }
}

impl Etcd {
    /// Opens the state, and begins one where there is none.
    ///
    /// # Errors
    /// When nobody answers, or what is there is not this holder's, not whole, or of a newer format.
    pub async fn open(options: &EtcdOptions) -> Result<Self, OpenEtcdError> {
        Self::open_inner(options, None).await
    }

    /// Opens a state that several servers share, for the one that leads. It reads and writes until the term is over.
    ///
    /// # Errors
    /// As [`Self::open`], and when the term is over.
    pub async fn open_for(options: &EtcdOptions, term: &Term) -> Result<Self, OpenEtcdError> {
        let store = Self::open_inner(options, Some(term)).await?;
        let (term_ended, lost, shared) = (term.ended(), store.ownership_lost.clone(), store.shared.clone());
        tokio::spawn(async move {
            term_ended.await;
            lost.set();
            shared.close();
        });
        Ok(store)
    }

    async fn open_inner(options: &EtcdOptions, term: Option<&Term>) -> Result<Self, OpenEtcdError> {
        let (client, keys) = prepare(options)?;
        if let Some(term) = term {
            client.prefer_member_of(term.client()).await;
        }
        let (existing, mod_revision, _) = ownership::fetch(&client, &keys).await?;
        let owner = match existing {
            Some(existing) => {
                ownership::check_holder(&existing, options)?;
                // Who leads there knows that the state has arrived.
                if existing.is_filling && term.is_none() {
                    return Err(OpenEtcdError::Unfinished);
                }
                Ownership { location: options.location.clone(), is_filling: false, ..existing }
            }
            None => new_ownership(options, 0, false),
        };
        Self::start(client, keys, owner, (mod_revision, term.map(Term::lease))).await
    }

    /// Begins a state that comes from elsewhere, where the newest revision was `newest`: what goes on where another one
    /// has ended must not tell its readers a number twice. What an earlier attempt left is removed. The state can be
    /// opened when it is [complete](Self::complete).
    ///
    /// # Errors
    /// As [`Self::open`], and when there is a state already.
    pub async fn create_after(options: &EtcdOptions, newest: Revision) -> Result<Self, OpenEtcdError> {
        let (client, keys) = prepare(options)?;
        let (existing, mod_revision, etcd_revision) = ownership::fetch(&client, &keys).await?;
        if let Some(existing) = &existing {
            ownership::check_holder(existing, options)?;
            if !existing.is_filling {
                return Err(OpenEtcdError::InUse { location: existing.location.clone(), prefix: keys.root });
            }
        }
        let offset = newest.saturating_sub(etcd_revision.cast_unsigned());
        let owner = new_ownership(options, offset, true);
        let fence = ownership::acquire(&client, &keys, &owner, (mod_revision, None)).await?;
        let end = ownership::prefix_end(&keys.objects);
        let leftovers = Txn::default().expect(&keys.owner_key, fence).delete(&keys.objects, &end);
        let removed = client.call(TXN, &leftovers.message()).await;
        removed.map_err(|failure| ownership::unreachable(&client, &failure))?;
        Self::start(client, keys, owner, (fence, None)).await
    }

    /// Whether a whole state of this holder is there.
    ///
    /// # Errors
    /// When nobody answers, or what is there is somebody else's.
    pub async fn exists(options: &EtcdOptions) -> Result<bool, OpenEtcdError> {
        let (client, keys) = prepare(options)?;
        let (existing, _, _) = ownership::fetch(&client, &keys).await?;
        let Some(existing) = existing else { return Ok(false) };
        ownership::check_holder(&existing, options)?;
        Ok(!existing.is_filling)
    }

    /// Removes a state from etcd, with all that is in it. Where there is none, nothing happens.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub async fn remove(options: &EtcdOptions) -> Result<(), OpenEtcdError> {
        let (client, keys) = prepare(options)?;
        let (existing, mod_revision, _) = ownership::fetch(&client, &keys).await?;
        let Some(existing) = existing else { return Ok(()) };
        ownership::check_holder(&existing, options)?;
        let delete_all = Txn::default()
            .expect(&keys.owner_key, mod_revision)
            .delete(&keys.root, &ownership::prefix_end(&keys.root));
        let removed = client.call(TXN, &delete_all.message()).await;
        removed.map(drop).map_err(|failure| ownership::unreachable(&client, &failure))
    }

    async fn start(
        client: Arc<Client>,
        keys: KeyLayout,
        owner: Ownership,
        (mod_revision, term): (i64, Option<LeaderLease>),
    ) -> Result<Self, OpenEtcdError> {
        let fence = ownership::acquire(&client, &keys, &owner, (mod_revision, term.as_ref())).await?;
        let mapping = EtcdMapping { keys, offset: owner.offset };
        let read = feed::read_all(&client, &mapping).await;
        let (values, newest) = read.map_err(|failure| ownership::unreachable(&client, &failure))?;
        let shared = WatchCache::new(Core::new(values, mapping.to_store_revision(newest)));
        let feed = Arc::new(Reflector::new(shared.clone(), mapping.clone()));
        let (compactor, lost) =
            (Arc::new(Compactor::new(client.clone())), Arc::new(OwnershipLost::default()));
        let watch_task = {
            let (feed, client, lost, shared) = (feed.clone(), client.clone(), lost.clone(), shared.clone());
            async move {
                feed.run(&client, fence).await;
                lost.set();
                shared.close();
            }
        };
        let compaction_task = {
            let (compactor, shared, mapping) = (compactor.clone(), shared.clone(), mapping.clone());
            async move { compactor.run(|| mapping.to_etcd_revision(shared.revision())).await }
        };
        let tasks = vec![tokio::spawn(watch_task), tokio::spawn(compaction_task)];
        Ok(Self {
            shared,
            client,
            feed,
            compactor,
            mapping,
            ownership: owner,
            fence,
            term,
            ownership_lost: lost,
            tasks,
        })
    }

    /// Says that all is there, and closes the state: from now on it can be [opened](Self::open).
    ///
    /// # Errors
    /// When etcd does not answer, or somebody else has taken the state.
    pub async fn complete(self) -> Result<(), OpenEtcdError> {
        self.tasks.iter().for_each(JoinHandle::abort);
        let owner = Ownership { is_filling: false, ..self.ownership.clone() };
        ownership::acquire(&self.client, &self.mapping.keys, &owner, (self.fence, None)).await.map(drop)
    }

    /// Ends watches and all that goes on by itself. Reads still work.
    pub fn close(&self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        self.shared.close();
    }

    /// Waits until another process uses the state: this one can write nothing any more, and should end.
    pub fn ownership_lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let lost = Arc::clone(&self.ownership_lost);
        async move {
            let notified = lost.notify.notified();
            if !lost.is_set.load(Ordering::Acquire) {
                notified.await;
            }
        }
    }

    async fn write_inner(&self, write: Write) -> Result<Revision, Error> {
        let (existing, start_revision) = self.shared.get(&write.key);
        let expected = match write.expect {
            // Nothing can be deleted there: it says what is in the way.
            Expect::Absent if write.value.is_none() => {
                return mvcc::check(existing.as_ref(), &write).map(|()| start_revision);
            }
            Expect::Absent => 0,
            Expect::Revision(revision) => self.mapping.to_etcd_revision(revision),
        };
        let keys = &self.mapping.keys;
        let key = format!("{}{}", keys.objects, write.key);
        let txn = Txn::default().expect(&keys.owner_key, self.fence).expect(&key, expected);
        let txn = match &write.value {
            Some(value) => txn.put(&key, value),
            None => txn.delete(&key, ""),
        };
        let txn = txn.or_read(&key).or_read(&keys.owner_key).message();
        let mut response = self.client.call(TXN, &txn).await;
        if response.as_ref().is_err_and(is_full)
            && self.compactor.reclaim_space(self.mapping.to_etcd_revision(start_revision)).await
        {
            response = self.client.call(TXN, &txn).await;
            // The write that fills it is refused, and made all the same (`quotaApplierV3` in etcd).
            response = response.map(|response| Response { was_retried: true, ..response });
            if response.as_ref().is_err_and(is_full) {
                self.compactor.record_failure().await;
            }
        }
        let response = response.map_err(|failure| self.write_error(&write, &failure))?;
        let result = TxnResponse::read(response.message);
        if result.succeeded {
            let revision = self.mapping.to_store_revision(result.revision);
            self.feed.wait_until_visible(revision, write.key, write.value).await?;
            return Ok(revision);
        }
        let mut read = result.read.into_iter().map(|range| range.items.into_iter().next());
        let (current, owner) = (read.next().flatten(), read.next().flatten());
        if owner.is_none_or(|owner| owner.revision != self.fence) {
            self.ownership_lost.set();
            // An earlier attempt may have come through, if its answer was lost.
            return Err(match self.term {
                Some(_) if !response.was_retried => Error::NotLeading,
                _ => Error::Backend("another stead uses the state in etcd now".to_owned()),
            });
        }
        let current = current.and_then(|existing| self.mapping.to_versioned(existing));
        self.feed.wait_for_key(&write.key, current.as_ref()).await;
        if response.was_retried
            && let Some(revision) = self.find_earlier_attempt(&write, start_revision)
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
    fn find_earlier_attempt(&self, write: &Write, start_revision: Revision) -> Option<Revision> {
        let (expected, since) = match write.expect {
            Expect::Absent => (0, start_revision),
            Expect::Revision(revision) => (revision, revision),
        };
        let successor = self.feed.successor(&write.key, expected, since)?;
        let is_ours = successor.current.as_ref().map(|value| &value.value) == write.value.as_ref();
        is_ours.then_some(successor.revision)
    }

    /// What etcd has against a write, in words that say what can be done.
    fn write_error(&self, write: &Write, failure: &RpcError) -> Error {
        let endpoints = self.client.describe_endpoints();
        if is_full(failure) {
            return Error::Backend(format!(
                "etcd at {endpoints} is full, also without its history: delete what is not needed, or start it with a \
                 larger --quota-backend-bytes"
            ));
        }
        let is_too_large =
            failure.message.contains("too large") || failure.message.contains("larger than max");
        match &write.value {
            Some(value) if is_too_large => Error::TooLarge { key: write.key.clone(), bytes: value.len() },
            _ => Error::Backend(format!("etcd at {endpoints} did not take it: {failure}")),
        }
    }
}

fn prepare(options: &EtcdOptions) -> Result<(Arc<Client>, KeyLayout), OpenEtcdError> {
    let needs_tls = |endpoint: &Endpoint| match endpoint {
        Endpoint::Tcp { is_secure, .. } => *is_secure,
        // Members on other machines may join that one.
        Endpoint::Unix(_) => options.tls.ca.is_some(),
    };
    let tls = options.endpoints.current().iter().any(needs_tls).then(|| endpoint::Tls::load(&options.tls));
    let tls = tls.transpose().map_err(OpenEtcdError::Tls)?;
    Ok((Arc::new(Client::new(options.endpoints.clone(), tls)), KeyLayout::with_prefix(&options.prefix)))
}

fn new_ownership(options: &EtcdOptions, offset: Revision, is_filling: bool) -> Ownership {
    let (holder, location) = (options.holder.clone(), options.location.clone());
    Ownership { holder, location, offset, is_filling, unknown_lines: String::new() }
}

fn is_full(failure: &RpcError) -> bool {
    failure.code == Code::ResourceExhausted && failure.message.contains("space exceeded")
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.close();
    }
}

impl CachedBackend for Etcd {
    fn shared(&self) -> &Arc<WatchCache> {
        &self.shared
    }

    fn is_fresh(&self) -> bool {
        self.term.as_ref().is_none_or(LeaderLease::is_valid)
    }

    fn wait_until_fresh(&self) -> BoxFuture<'_, Result<(), Error>> {
        async { if let Some(term) = &self.term { term.wait_until_valid().await } else { Ok(()) } }.boxed()
    }

    fn submit(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>> {
        self.write_inner(write).boxed()
    }
}
