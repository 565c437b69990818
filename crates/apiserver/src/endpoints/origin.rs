//! Where a request comes from.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use apimachinery::status::Status;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::connections::client_limit::{ClientLimit, Permit};
use crate::connections::fairness;
use crate::endpoints::deletion_wait::LastGet;

/// How long a client that watches may take nothing of what it is sent, before it is cut off.
pub(crate) const WATCH_WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a long answer: a person may be reading it (upstream ends such requests after a minute, too).
const RESPONSE_WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Where a request comes from.
#[derive(Clone)]
pub(crate) enum Origin {
    /// This process: controllers, the node, the server itself.
    Process,
    /// A client's connection.
    Connection(Arc<Connection>),
}

impl Origin {
    /// Notes that something is begun or done for a client. How long nothing was before.
    pub(crate) fn record_activity(&self) -> Duration {
        let Self::Connection(connection) = self else { return Duration::MAX };
        let now = Instant::now();
        let previous = connection.last_active.lock().unwrap_or_else(PoisonError::into_inner).replace(now);
        previous.map_or(Duration::MAX, |previous| now.duration_since(previous))
    }
}

/// What is known of a connection.
pub(crate) struct Connection {
    /// Its number; no two have the same.
    pub(crate) id: u64,
    /// How many watches it carries.
    watches: AtomicUsize,
    /// Those that have given a piece and have not been asked for the next, and until when they wait. As many as there
    /// are watches and long answers, at the most.
    write_deadlines: Mutex<BTreeMap<u64, Instant>>,
    chunk_sent: Notify,
    /// The number of the next one.
    next_stream_id: AtomicU64,
    /// When something was begun or done last for its client.
    last_active: Mutex<Option<Instant>>,
    last_get: Mutex<Option<LastGet>>,
}

impl Connection {
    pub(crate) fn new(id: u64) -> Self {
        Self {
            id,
            watches: AtomicUsize::new(0),
            write_deadlines: Mutex::default(),
            chunk_sent: Notify::new(),
            next_stream_id: AtomicU64::new(0),
            last_active: Mutex::default(),
            last_get: Mutex::default(),
        }
    }

    /// What `kubectl delete` has got over it last.
    pub(crate) fn last_get(&self) -> MutexGuard<'_, Option<LastGet>> {
        self.last_get.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether it carries a watch: then its client must take what it is sent.
    pub(crate) fn has_watches(&self) -> bool {
        self.watches.load(Ordering::Relaxed) > 0
    }

    /// Resolves when somebody has given a piece and the client has made no room for the next for too long. HTTP/2 goes
    /// on with other streams meanwhile, so that this is not to be seen from the connection itself.
    pub(crate) async fn stalled(&self) {
        loop {
            let earliest = self.write_deadlines().values().min().copied();
            match earliest {
                None => self.chunk_sent.notified().await,
                Some(deadline) if Instant::now() >= deadline => return,
                Some(deadline) => tokio::time::sleep_until(deadline).await,
            }
        }
    }

    fn write_deadlines(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        self.write_deadlines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What is given to a client piece by piece, as it makes room. Whoever makes none for long is cut off.
pub(crate) struct WriteProgress {
    connection: Arc<Connection>,
    id: u64,
    timeout: Duration,
}

impl WriteProgress {
    fn new(connection: &Arc<Connection>, timeout: Duration) -> Self {
        let id = connection.next_stream_id.fetch_add(1, Ordering::Relaxed);
        Self { connection: Arc::clone(connection), id, timeout }
    }

    /// Those of a long answer, the first of which is at hand.
    pub(crate) fn for_response(connection: &Arc<Connection>) -> Self {
        let progress = Self::new(connection, RESPONSE_WRITE_TIMEOUT);
        progress.chunk_sent();
        progress
    }

    /// One was given: there is a next one.
    pub(crate) fn chunk_sent(&self) {
        self.connection.write_deadlines().insert(self.id, Instant::now() + self.timeout);
        self.connection.chunk_sent.notify_one();
    }

    /// There is room for the next.
    pub(crate) fn chunk_requested(&self) {
        self.connection.write_deadlines().remove(&self.id);
    }
}

impl Drop for WriteProgress {
    fn drop(&mut self) {
        self.chunk_requested();
    }
}

/// The right to watch, for as long as it lives. What runs in this process may watch as much as it likes.
pub(crate) struct WatchPermit(Option<(WriteProgress, Permit)>);

impl WatchPermit {
    /// 429 for a user who watches as much as one may, or when there is no room for another watch.
    pub(crate) fn acquire(limit: &ClientLimit, origin: &Origin, user: &str) -> Result<Self, Status> {
        let Origin::Connection(connection) = origin else { return Ok(Self(None)) };
        let permit = limit.try_acquire(user).ok_or_else(|| fairness::too_many_requests(user, "watches"))?;
        connection.watches.fetch_add(1, Ordering::Relaxed);
        Ok(Self(Some((WriteProgress::new(connection, WATCH_WRITE_TIMEOUT), permit))))
    }

    /// The watch has given a piece.
    pub(crate) fn chunk_sent(&self) {
        self.0.iter().for_each(|(progress, _)| progress.chunk_sent());
    }

    /// There is room for the next.
    pub(crate) fn chunk_requested(&self) {
        self.0.iter().for_each(|(progress, _)| progress.chunk_requested());
    }
}

impl Drop for WatchPermit {
    fn drop(&mut self) {
        if let Some((progress, _)) = &self.0 {
            progress.connection.watches.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
