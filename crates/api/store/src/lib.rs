//! Revisions, watch and compaction: a sorted map of keys to bytes in which every write has a revision.
//!
//! The store is independent of Kubernetes: keys are paths, values are bytes, and a value's `resourceVersion` is the
//! revision stored with it. **Invariant: an acknowledged write is never lost, and a revision is never reused.** Every
//! backend passes the same contract tests.
//!
//! The etcd client is hand-written because it needs only a few gRPC calls, and `etcd-client` would add tonic, prost and
//! their code generators.
//!
//! ```
//! use store::{Durability, Expect, Memory, Store, Write};
//! use futures::StreamExt;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), store::Error> {
//! let store = Memory::new();
//! let mut watch = store.watch("/core/pods/", store.revision())?;
//! let revision = store
//!     .write(Write {
//!         key: "/core/pods/default/db-0".into(),
//!         value: Some("{}".into()),
//!         expect: Expect::Absent,
//!         durability: Durability::Sync,
//!     })
//!     .await?;
//! let Some(Ok(event)) = watch.next().await else { panic!("a change was made") };
//! assert_eq!(event.revision, revision);
//! assert_eq!(store.list("/core/pods/", None, 0, None).await?.items.len(), 1);
//! # Ok(())
//! # }
//! ```

mod cached;
mod embedded;
mod encrypted;
mod etcd;
mod memory;
mod movable;
mod mvcc;
mod watch;

use std::sync::Arc;

use apimachinery::size::format_bytes;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;

pub use embedded::{DEFERRED_SYNC_DELAY, Embedded, OpenError, release_reserve};
pub use encrypted::{Encrypted, KeyError, Keys, OpenEncryptedError, Rotation};
pub use etcd::{
    Candidate, ELECTION_TIMEOUT, Election, Endpoint, Endpoints, Etcd, EtcdOptions, OpenEtcdError, Term,
    TlsFiles,
};
pub use etcd::{Member, Members, MembersError, Membership};
pub use memory::Memory;
pub use movable::{Movable, copy};
pub use mvcc::{HISTORY_BYTES, HISTORY_EVENTS};

/// The sequence number of a write. Revisions only increase, even across restarts and crashes.
pub type Revision = u64;

/// A value as of one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned {
    /// The key, for instance `/apps/statefulsets/default/db`.
    pub key: Arc<str>,
    /// The bytes that were written.
    pub value: Bytes,
    /// The revision at which this value was written.
    pub revision: Revision,
}

/// The precondition of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// The key does not exist.
    Absent,
    /// The key exists and was last written at this revision.
    Revision(Revision),
}

/// Controls when a write is synced to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Synced before it is acknowledged.
    Sync,
    /// Synced shortly afterwards. For data that can be regenerated (pod status, leases, events).
    Deferred,
}

/// One write.
#[derive(Clone, Debug)]
pub struct Write {
    /// The key to write.
    pub key: Arc<str>,
    /// The new value; `None` deletes the key.
    pub value: Option<Bytes>,
    /// The precondition.
    pub expect: Expect,
    /// The required durability.
    pub durability: Durability,
}

/// A page of a listing, all as of one revision.
#[derive(Clone, Debug)]
pub struct Page {
    /// The values, by key.
    pub items: Vec<Versioned>,
    /// The revision that the page shows.
    pub revision: Revision,
    /// The number of remaining keys; 0 on the last page.
    pub remaining: u64,
}

/// A change of one key.
#[derive(Clone, Debug)]
pub struct Event {
    /// The previous value; `None` if the write created the key.
    pub previous: Option<Versioned>,
    /// The key's value after; `None` when the write deleted the key.
    pub current: Option<Versioned>,
    /// The revision of the write.
    pub revision: Revision,
}

impl Event {
    /// The key that was written.
    pub fn key(&self) -> &str {
        match (&self.current, &self.previous) {
            (Some(value), _) | (None, Some(value)) => &value.key,
            (None, None) => unreachable!("a change has a value before or after it"),
        }
    }
}

/// The error of a store operation.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// The precondition was [`Expect::Absent`], but the key exists.
    #[error("key {key} exists at revision {}", current.revision)]
    Exists {
        /// The key.
        key: Arc<str>,
        /// The current value.
        current: Versioned,
    },
    /// The precondition was [`Expect::Revision`], but the key has since been modified or deleted.
    #[error("key {key} is not at the revision expected")]
    Conflict {
        /// The key.
        key: Arc<str>,
        /// The current value; `None` if the key does not exist.
        current: Option<Versioned>,
    },
    /// The requested revision is older than the retained history.
    #[error("revision {requested} is compacted; the oldest kept is {oldest}")]
    Compacted {
        /// The requested revision.
        requested: Revision,
        /// The oldest available revision.
        oldest: Revision,
    },
    /// The requested revision does not exist yet.
    #[error("revision {requested} is in the future; the newest is {newest}")]
    Future {
        /// The requested revision.
        requested: Revision,
        /// The newest revision.
        newest: Revision,
    },
    /// The value exceeds the store's size limit.
    #[error("{key} has a size of {}, which exceeds the store's limit", format_bytes(*bytes as u64))]
    TooLarge {
        /// The key.
        key: Arc<str>,
        /// The length of its value.
        bytes: usize,
    },
    /// Another server has become the leader. Nothing was written.
    #[error("another server is now the leader")]
    NotLeading,
    /// The disk or the connection failed; nothing was acknowledged.
    #[error("storage failed: {0}")]
    Backend(String),
}

/// A gapless stream of changes in revision order. Acknowledged writes are ready immediately, so a pending stream has
/// yielded every change under its prefix up to the store's revision before the poll. Ends with [`Error::Compacted`] if
/// the reader falls behind the retained history.
pub type Watch = BoxStream<'static, Result<Arc<Event>, Error>>;

/// A store. Cheap to share behind an `Arc`.
pub trait Store: Send + Sync + 'static {
    /// The newest value of `key`, and the store's revision at that moment.
    fn get(&self, key: &str) -> BoxFuture<'_, Result<(Option<Versioned>, Revision), Error>>;

    /// The values under `prefix` after the key `after` (from the start when `None`), at most `limit` (all
    /// when 0), as of `revision` (now when `None`).
    fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        revision: Option<Revision>,
    ) -> BoxFuture<'_, Result<Page, Error>>;

    /// Performs a write and returns its revision once it has the requested durability. Nothing is written before the
    /// future is polled. If it is dropped after that, the write may or may not happen.
    fn write(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>>;

    /// Watches all changes under `prefix` after the revision `after`. The stream ends when the store is closed.
    fn watch(&self, prefix: &str, after: Revision) -> Result<Watch, Error>;

    /// The newest revision.
    fn revision(&self) -> Revision;

    /// Flushes deferred writes and waits until they are on disk.
    fn flush(&self) -> BoxFuture<'_, Result<(), Error>>;
}
