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
use crate::exchange::deletion_wait::Got;

/// How long a client that watches may take nothing of what it is sent, before it is cut off.
pub(crate) const WRITE_PATIENCE: Duration = Duration::from_secs(30);
/// The same for a long answer: a person may be reading it (upstream ends such requests after a minute, too).
const READING_PATIENCE: Duration = Duration::from_secs(60);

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
    pub(crate) fn note_work(&self) -> Duration {
        let Self::Connection(connection) = self else { return Duration::MAX };
        let now = Instant::now();
        let before = connection.served.lock().unwrap_or_else(PoisonError::into_inner).replace(now);
        before.map_or(Duration::MAX, |before| now.duration_since(before))
    }
}

/// What is known of a connection.
pub(crate) struct Connection {
    /// Its number; no two have the same.
    pub(crate) number: u64,
    /// How many watches it carries.
    watches: AtomicUsize,
    /// Those that have given a piece and have not been asked for the next, and until when they wait. As many as there
    /// are watches and long answers, at the most.
    waiting: Mutex<BTreeMap<u64, Instant>>,
    gave: Notify,
    /// The number of the next one.
    next: AtomicU64,
    /// When something was begun or done last for its client.
    served: Mutex<Option<Instant>>,
    got: Mutex<Option<Got>>,
}

impl Connection {
    pub(crate) fn new(number: u64) -> Self {
        Self {
            number,
            watches: AtomicUsize::new(0),
            waiting: Mutex::default(),
            gave: Notify::new(),
            next: AtomicU64::new(0),
            served: Mutex::default(),
            got: Mutex::default(),
        }
    }

    /// What `kubectl delete` has got over it last.
    pub(crate) fn got(&self) -> MutexGuard<'_, Option<Got>> {
        self.got.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether it carries a watch: then its client must take what it is sent.
    pub(crate) fn has_watches(&self) -> bool {
        self.watches.load(Ordering::Relaxed) > 0
    }

    /// Resolves when somebody has given a piece and the client has made no room for the next for too long. HTTP/2 goes
    /// on with other streams meanwhile, so that this is not to be seen from the connection itself.
    pub(crate) async fn stuck(&self) {
        loop {
            let first = self.waiting().values().min().copied();
            match first {
                None => self.gave.notified().await,
                Some(end) if Instant::now() >= end => return,
                Some(end) => tokio::time::sleep_until(end).await,
            }
        }
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What is given to a client piece by piece, as it makes room. Whoever makes none for long is cut off.
pub(crate) struct Pieces {
    connection: Arc<Connection>,
    number: u64,
    patience: Duration,
}

impl Pieces {
    fn new(connection: &Arc<Connection>, patience: Duration) -> Self {
        let number = connection.next.fetch_add(1, Ordering::Relaxed);
        Self { connection: Arc::clone(connection), number, patience }
    }

    /// Those of a long answer, the first of which is at hand.
    pub(crate) fn of_answer(connection: &Arc<Connection>) -> Self {
        let pieces = Self::new(connection, READING_PATIENCE);
        pieces.gave();
        pieces
    }

    /// One was given: there is a next one.
    pub(crate) fn gave(&self) {
        self.connection.waiting().insert(self.number, Instant::now() + self.patience);
        self.connection.gave.notify_one();
    }

    /// There is room for the next.
    pub(crate) fn asked(&self) {
        self.connection.waiting().remove(&self.number);
    }
}

impl Drop for Pieces {
    fn drop(&mut self) {
        self.asked();
    }
}

/// The right to watch, for as long as it lives. What runs in this process may watch as much as it likes.
pub(crate) struct WatchPermit(Option<(Pieces, Permit)>);

impl WatchPermit {
    /// 429 for a user who watches as much as one may, or when there is no room for another watch.
    pub(crate) fn take(limit: &ClientLimit, origin: &Origin, user: &str) -> Result<Self, Status> {
        let Origin::Connection(connection) = origin else { return Ok(Self(None)) };
        let permit = limit.take(user).ok_or_else(|| fairness::too_many(user, "watches"))?;
        connection.watches.fetch_add(1, Ordering::Relaxed);
        Ok(Self(Some((Pieces::new(connection, WRITE_PATIENCE), permit))))
    }

    /// The watch has given a piece.
    pub(crate) fn gave(&self) {
        self.0.iter().for_each(|(pieces, _)| pieces.gave());
    }

    /// There is room for the next.
    pub(crate) fn asked(&self) {
        self.0.iter().for_each(|(pieces, _)| pieces.asked());
    }
}

impl Drop for WatchPermit {
    fn drop(&mut self) {
        if let Some((pieces, _)) = &self.0 {
            pieces.connection.watches.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
