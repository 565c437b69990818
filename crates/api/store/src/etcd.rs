//! A store in etcd (3.4 and newer), either external or managed by stead.
//!
//! Revisions are etcd's, plus an offset if the state was migrated. All values are also cached in memory, which serves
//! reads, pages and watches, and a write is visible there before it is acknowledged. Each write is one conditional
//! transaction. One process at a time owns a state ([`ownership`]), and delayed writes from a previous owner are
//! rejected. Several servers elect the owner ([`election`]).
//!
//! etcd persists a write on a quorum before it responds, so [`Durability::Deferred`](crate::Durability) is no faster
//! than a synchronous write.
//!
//! While no member responds, reads continue, and writes fail after several seconds.

mod client;
mod compaction;
mod election;
mod endpoint;
mod feed;
mod grpc;
mod members;
mod messages;
mod ownership;
mod proto;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::{BoxFuture, FutureExt};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use self::client::{Client, Response};
use self::compaction::Compactor;
use self::election::LeaderLease;
pub use self::election::{Candidate, ELECTION_TIMEOUT, Election, Membership, Term};
pub use self::endpoint::{Endpoint, Endpoints, TlsFiles};
use self::feed::{EtcdMapping, Reflector};
use self::grpc::{Code, RpcError};
pub use self::members::{Member, Members, MembersError};
use self::messages::{Txn, TxnResponse};
use self::ownership::{KeyLayout, Ownership};
use crate::cached::CachedBackend;
use crate::mvcc::{self, Core};
use crate::watch::WatchCache;
use crate::{Error, Expect, Page, Revision, Write};

/// The number of times that a pending write is sent again because heartbeats have failed over.
const MAX_RESENDS: usize = 2;

/// The options for connecting to etcd and identifying a state in it.
#[derive(Clone, Debug)]
pub struct EtcdOptions {
    /// The members' endpoints. Any reachable one is used.
    pub endpoints: Endpoints,
    /// The TLS files for secure endpoints.
    pub tls: TlsFiles,
    /// The key prefix in etcd, for instance `/stead`.
    pub prefix: String,
    /// The name of the state. Any process with this name may use it, one at a time.
    pub holder: String,
    /// A human-readable description of where this process runs.
    pub location: String,
}

/// The error from opening a state in etcd.
#[derive(Debug, thiserror::Error)]
pub enum OpenEtcdError {
    /// A TLS file is unusable.
    #[error("cannot set up TLS for etcd: {0}")]
    Tls(String),
    /// No member responds.
    #[error("etcd at {endpoints} does not respond: {reason}")]
    Unreachable {
        /// The members' endpoints.
        endpoints: String,
        /// The error from the last attempt.
        reason: String,
    },
    /// The state belongs to another instance.
    #[error("prefix {prefix} in etcd holds the state of the stead in {location}: choose another prefix")]
    InUse {
        /// The location of that instance.
        location: String,
        /// The state's key prefix.
        prefix: String,
    },
    /// A migration to this etcd was interrupted.
    #[error("the state in etcd is incomplete: its migration was interrupted and must be repeated")]
    Unfinished,
    /// The state was written by a newer version.
    #[error(
        "the state in etcd has format {found} and this stead knows formats up to {known}: use a newer stead"
    )]
    Newer {
        /// Its format.
        found: u64,
        /// The newest supported format.
        known: u64,
    },
    /// Several servers share the state, and another one is the leader.
    #[error("several servers share the state in etcd, and this one is not the leader")]
    NotLeading,
    /// This server is not, or no longer, one of those that share the state.
    #[error("{name} is not, or not any more, one of the servers that share the state in etcd")]
    NotAdmitted {
        /// The server's node name.
        name: String,
    },
    /// The ownership key is invalid.
    #[error(
        "the data in etcd is damaged or is not stead's state: choose another prefix, or restore a snapshot"
    )]
    Damaged,
}

/// A store backed by etcd, with all values cached in memory.
pub struct Etcd {
    shared: Arc<WatchCache>,
    client: Arc<Client>,
    feed: Arc<Reflector>,
    compactor: Arc<Compactor>,
    mapping: EtcdMapping,
    ownership: Ownership,
    /// The fencing token: the revision of the ownership key, which every write checks.
    fence: i64,
    /// The leadership term, if several servers share the state.
    term: Option<LeaderLease>,
    ownership_lost: Arc<OwnershipLost>,
    /// Notified when heartbeats have failed over, so pending requests may never complete.
    rerouted: Arc<Notify>,
    tasks: Vec<JoinHandle<()>>,
}

/// Signals that another process has taken over the state.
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
    /// Opens the state, creating it if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if etcd is unreachable, or the state has another holder, is incomplete or has a newer format.
    pub async fn open(options: &EtcdOptions) -> Result<Self, OpenEtcdError> {
        Self::open_inner(options, None).await
    }

    /// Opens a shared state for the leader. Reads and writes work until the term ends.
    ///
    /// # Errors
    ///
    /// See [`Self::open`]. Also fails if the term has ended.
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
            client.select_member(&term.member()).await;
        }
        let (existing, mod_revision, _) = ownership::fetch(&client, &keys).await?;
        let owner = match existing {
            Some(existing) => {
                ownership::check_holder(&existing, options)?;
                // A leader is elected here only after the migration has copied everything.
                if existing.is_filling && term.is_none() {
                    return Err(OpenEtcdError::Unfinished);
                }
                Ownership { location: options.location.clone(), is_filling: false, ..existing }
            }
            None => new_ownership(options, 0, false),
        };
        Self::start(client, keys, owner, (mod_revision, term.map(Term::lease))).await
    }

    /// Creates the target of a migration. Its revisions start after `newest`, so that none is reused. Leftovers of an
    /// earlier attempt are removed. The state can be opened once it is [complete](Self::complete).
    ///
    /// # Errors
    ///
    /// See [`Self::open`]. Also fails if a state already exists.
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
        let removed = client.call(&leftovers.message()).await;
        removed.map_err(|failure| ownership::unreachable(&client, &failure))?;
        Self::start(client, keys, owner, (fence, None)).await
    }

    /// Returns whether etcd has a complete state of this holder.
    ///
    /// # Errors
    ///
    /// Fails if etcd is unreachable or the state has another holder.
    pub async fn exists(options: &EtcdOptions) -> Result<bool, OpenEtcdError> {
        let (client, keys) = prepare(options)?;
        let (existing, _, _) = ownership::fetch(&client, &keys).await?;
        let Some(existing) = existing else { return Ok(false) };
        ownership::check_holder(&existing, options)?;
        Ok(!existing.is_filling)
    }

    /// Reads all values at one revision without taking ownership, so another process may be using the state.
    ///
    /// # Errors
    ///
    /// See [`Self::open`]. Also fails if there is no state.
    pub async fn read(options: &EtcdOptions) -> Result<Page, OpenEtcdError> {
        let (client, keys) = prepare(options)?;
        let owner = ownership::fetch(&client, &keys).await?.0.ok_or(OpenEtcdError::Damaged)?;
        ownership::check_holder(&owner, options)?;
        if owner.is_filling {
            return Err(OpenEtcdError::Unfinished);
        }
        let mapping = EtcdMapping { keys, offset: owner.offset };
        let read = feed::read_all(&client, &mapping).await;
        let (items, newest) = read.map_err(|failure| ownership::unreachable(&client, &failure))?;
        Ok(Page { items, revision: mapping.to_store_revision(newest), remaining: 0 })
    }

    /// Deletes a state and all its keys from etcd, if it exists.
    ///
    /// # Errors
    ///
    /// See [`Self::open`].
    pub async fn remove(options: &EtcdOptions) -> Result<(), OpenEtcdError> {
        let (client, keys) = prepare(options)?;
        let (existing, mod_revision, _) = ownership::fetch(&client, &keys).await?;
        let Some(existing) = existing else { return Ok(()) };
        ownership::check_holder(&existing, options)?;
        let delete_all = Txn::default()
            .expect(&keys.owner_key, mod_revision)
            .delete(&keys.root, &ownership::prefix_end(&keys.root));
        let removed = client.call(&delete_all.message()).await;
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
        let rerouted = Arc::new(Notify::new());
        let watch_task = {
            let rerouted = rerouted.clone();
            let (feed, client, lost, shared) = (feed.clone(), client.clone(), lost.clone(), shared.clone());
            async move {
                loop {
                    tokio::select! {
                        biased;
                        () = feed.run(&client, fence) => break,
                        () = rerouted.notified() => {}
                    }
                }
                lost.set();
                shared.close();
            }
        };
        let compaction_task = {
            let (compactor, shared, mapping) = (compactor.clone(), shared.clone(), mapping.clone());
            async move { compactor.run(|| mapping.to_etcd_revision(shared.revision())).await }
        };
        let mut tasks = vec![tokio::spawn(watch_task), tokio::spawn(compaction_task)];
        tasks.extend(term.clone().map(|term| tokio::spawn(term.steer(client.clone(), rerouted.clone()))));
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
            rerouted,
            tasks,
        })
    }

    /// Marks the migration as complete and closes the state, so that it can be [opened](Self::open).
    ///
    /// # Errors
    ///
    /// Fails if etcd is unreachable or another process has taken over the state.
    pub async fn complete(self) -> Result<(), OpenEtcdError> {
        self.tasks.iter().for_each(JoinHandle::abort);
        let owner = Ownership { is_filling: false, ..self.ownership.clone() };
        ownership::acquire(&self.client, &self.mapping.keys, &owner, (self.fence, None)).await.map(drop)
    }

    /// Stops watches and background tasks. Reads still work.
    pub fn close(&self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        self.shared.close();
    }

    /// Completes when another process takes over the state. This one can then no longer write, and should exit.
    pub fn ownership_lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let lost = Arc::clone(&self.ownership_lost);
        async move {
            let notified = lost.notify.notified();
            if !lost.is_set.load(Ordering::Acquire) {
                notified.await;
            }
        }
    }

    /// Sends a transaction, and repeats it without waiting for its timeout if heartbeats fail over.
    async fn commit(&self, txn: &proto::TxnRequest) -> Result<Response<proto::TxnResponse>, RpcError> {
        let mut resends = 0;
        let response = loop {
            tokio::select! {
                biased;
                response = self.client.call(txn) => break response?,
                () = self.rerouted.notified(), if resends < MAX_RESENDS => resends += 1,
            }
        };
        Ok(Response { was_retried: response.was_retried || resends > 0, ..response })
    }

    async fn write_inner(&self, write: Write) -> Result<Revision, Error> {
        let (existing, start_revision) = self.shared.get(&write.key);
        let expected = match write.expect {
            // Deleting an absent key is impossible. The check returns the appropriate error.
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
        let mut response = self.commit(&txn).await;
        if response.as_ref().is_err_and(is_full) && self.compactor.reclaim_space().await {
            response = self.client.call(&txn).await;
            // The write that exceeds the quota is rejected but still applied (`quotaApplierV3` in etcd).
            response = response.map(|response| Response { was_retried: true, ..response });
            if response.as_ref().is_err_and(is_full) {
                self.compactor.record_failure().await;
            }
        }
        let response = response.map_err(|failure| self.write_error(&write, &failure))?;
        let result = TxnResponse::from(response.message);
        if result.succeeded {
            let revision = self.mapping.to_store_revision(result.revision);
            self.feed.wait_until_visible(revision, write.key, write.value).await?;
            return Ok(revision);
        }
        let mut read = result.read.into_iter().map(|range| range.items.into_iter().next());
        let (current, owner) = (read.next().flatten(), read.next().flatten());
        if owner.is_none_or(|owner| owner.revision != self.fence) {
            self.ownership_lost.set();
            // An earlier attempt may have succeeded if its response was lost.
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

    /// Returns the revision of an earlier attempt of this write whose response was lost. There is no other writer, so
    /// if the successor of the expected version has this value, it is that attempt.
    fn find_earlier_attempt(&self, write: &Write, start_revision: Revision) -> Option<Revision> {
        let (expected, since) = match write.expect {
            Expect::Absent => (0, start_revision),
            Expect::Revision(revision) => (revision, revision),
        };
        let successor = self.feed.successor(&write.key, expected, since)?;
        let is_ours = successor.current.as_ref().map(|value| &value.value) == write.value.as_ref();
        is_ours.then_some(successor.revision)
    }

    /// Converts etcd's rejection of a write to an actionable error.
    fn write_error(&self, write: &Write, failure: &RpcError) -> Error {
        let endpoints = self.client.describe_endpoints();
        if is_full(failure) {
            return Error::Backend(format!(
                "etcd at {endpoints} is full, even after compaction: delete unneeded objects, or start it \
                 with a larger --quota-backend-bytes"
            ));
        }
        let is_too_large =
            failure.message.contains("too large") || failure.message.contains("larger than max");
        match &write.value {
            Some(value) if is_too_large => Error::TooLarge { key: write.key.clone(), bytes: value.len() },
            _ => Error::Backend(format!("cannot write to etcd at {endpoints}: {failure}")),
        }
    }
}

fn prepare(options: &EtcdOptions) -> Result<(Arc<Client>, KeyLayout), OpenEtcdError> {
    let needs_tls = |endpoint: &Endpoint| match endpoint {
        Endpoint::Tcp { is_secure, .. } => *is_secure,
        // Remote members may later join a local etcd.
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
        async { if let Some(term) = &self.term { term.confirm().await } else { Ok(()) } }.boxed()
    }

    fn submit(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>> {
        self.write_inner(write).boxed()
    }
}
