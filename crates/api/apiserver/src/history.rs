//! The interface to the history: an observer of writes, and the sources of each [`HistoryResource`].
//!
//! These resources are not objects. Discovery omits them, so that clients that list every kind do not read them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use apimachinery::status::Status;
use bytes::Bytes;
use jiff::Timestamp;
use registry::Kind;
use registry::rbac::Attributes;
use tokio::sync::Semaphore;

/// The maximum number of requests that read the history at once.
const MAX_READERS: usize = 2;

/// A committed write.
pub struct ObservedWrite {
    /// The object's kind.
    pub kind: &'static Kind,
    /// The name of the authenticated user; empty for the API server's own writes.
    pub user: String,
    /// The time at which the write began.
    pub time: Timestamp,
    /// The previous object as JSON; `None` if it was created.
    pub old: Option<Bytes>,
    /// The new object as JSON; `None` if it was deleted.
    pub new: Option<Bytes>,
}

/// Receives each write before its response is sent, so it must not block.
pub type WriteObserver = Box<dyn Fn(ObservedWrite) + Send + Sync>;

/// A read-only resource of `stead.dev/v1` that a [`HistorySource`] serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryResource {
    /// `timelines`.
    Timeline,
    /// `usagehistories`.
    Usage,
    /// `volumecopies`.
    VolumeCopies,
    /// `risks`.
    Risks,
    /// `backupreports`.
    BackupReports,
}

impl HistoryResource {
    pub(crate) const ALL: [Self; 5] =
        [Self::Timeline, Self::Usage, Self::VolumeCopies, Self::Risks, Self::BackupReports];

    pub(crate) fn plural(self) -> &'static str {
        match self {
            Self::Timeline => "timelines",
            Self::Usage => "usagehistories",
            Self::VolumeCopies => "volumecopies",
            Self::Risks => "risks",
            Self::BackupReports => "backupreports",
        }
    }

    /// Returns the keys of [`HistoryQuery::options`].
    pub(crate) fn options(self) -> &'static [&'static str] {
        match self {
            Self::Risks => &["lose", "drain", "leaveVolumes", "backups"],
            Self::VolumeCopies => &["workload", "deleted"],
            Self::Timeline | Self::Usage | Self::BackupReports => &[],
        }
    }
}

/// Returns whether the requesting user has a permission.
pub type Permissions = Box<dyn Fn(&Attributes<'_>) -> bool + Send + Sync>;

/// An authorized request for history.
pub struct HistoryQuery {
    /// The namespace; empty for the whole cluster.
    pub namespace: String,
    /// If set, the user may not see records of other namespaces that had this name. `None` for cluster-wide readers.
    pub namespace_uid: Option<String>,
    /// The object's kind, such as `StatefulSet`; may be empty.
    pub kind: String,
    /// The object's name; may be empty.
    pub name: String,
    /// The start of the time range.
    pub since: Option<Timestamp>,
    /// The end of the time range.
    pub until: Option<Timestamp>,
    /// The maximum number of results.
    pub limit: Option<usize>,
    /// The query parameters that only this resource has.
    pub options: BTreeMap<&'static str, String>,
    /// The time of the request.
    pub now: Timestamp,
    /// The user's other permissions.
    pub permissions: Permissions,
}

/// Serves a [`HistoryResource`].
pub trait HistorySource: Send + Sync + 'static {
    /// Returns the response body as JSON. It may block.
    ///
    /// # Errors
    ///
    /// Fails if the query is invalid or the history cannot be read.
    fn read(&self, query: &HistoryQuery) -> Result<Vec<u8>, Status>;
}

/// The registered source of each resource.
pub(crate) struct HistorySources {
    pub(crate) sources: [OnceLock<Arc<dyn HistorySource>>; HistoryResource::ALL.len()],
    pub(crate) readers: Arc<Semaphore>,
    /// The readers of copies, which may wait for a repository and must not delay the others.
    pub(crate) copy_readers: Arc<Semaphore>,
}

impl Default for HistorySources {
    fn default() -> Self {
        let limit = || Arc::new(Semaphore::new(MAX_READERS));
        Self { sources: Default::default(), readers: limit(), copy_readers: limit() }
    }
}

impl HistorySources {
    pub(crate) fn get(&self, resource: HistoryResource) -> Option<Arc<dyn HistorySource>> {
        self.sources[resource as usize].get().cloned()
    }
}
