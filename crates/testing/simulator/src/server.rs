//! One server's view of the store, following the rules of `store::Election`. Once another server is leader, this one's
//! writes are rejected, its reads block and its watches deliver nothing. It acts as leader until it detects the change.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt, ready};
use store::{Error, Event, Memory, Page, Revision, Store, Versioned, Watch, Write};
use tokio::sync::Notify;

/// The sentinel revision for a server that has not been deposed.
const STILL_LEADER: u64 = u64::MAX;

/// A store wrapper that simulates losing leadership.
pub(crate) struct Server {
    state: Arc<Memory>,
    /// The last revision before another server became leader.
    last_revision: Arc<AtomicU64>,
    has_stepped_down: AtomicBool,
    stepped_down: Notify,
}

impl Server {
    pub(crate) fn new(state: &Arc<Memory>) -> Arc<Self> {
        let (state, last_revision) = (Arc::clone(state), Arc::new(AtomicU64::new(STILL_LEADER)));
        Arc::new(Self {
            state,
            last_revision,
            has_stepped_down: AtomicBool::new(false),
            stepped_down: Notify::new(),
        })
    }

    /// Revokes this server's leadership without notifying it.
    pub(crate) fn depose(&self) {
        self.last_revision.store(self.state.revision(), Ordering::Relaxed);
    }

    /// Notifies the server that it has lost leadership.
    pub(crate) fn step_down(&self) {
        self.has_stepped_down.store(true, Ordering::Relaxed);
        self.stepped_down.notify_waiters();
    }

    /// Resolves when the server has stepped down.
    pub(crate) async fn wait_step_down(&self) {
        let notified = self.stepped_down.notified();
        if !self.has_stepped_down.load(Ordering::Relaxed) {
            notified.await;
        }
    }

    fn is_leader(&self) -> bool {
        self.last_revision.load(Ordering::Relaxed) == STILL_LEADER
    }

    async fn fail_after_step_down<T>(&self) -> Result<T, Error> {
        self.wait_step_down().await;
        Err(not_leader_error())
    }
}

fn not_leader_error() -> Error {
    Error::NotLeading
}

impl Store for Server {
    fn get(&self, key: &str) -> BoxFuture<'_, Result<(Option<Versioned>, Revision), Error>> {
        if self.is_leader() { self.state.get(key) } else { self.fail_after_step_down().boxed() }
    }

    fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        revision: Option<Revision>,
    ) -> BoxFuture<'_, Result<Page, Error>> {
        if self.is_leader() {
            self.state.list(prefix, after, limit, revision)
        } else {
            self.fail_after_step_down().boxed()
        }
    }

    fn write(&self, write: Write) -> BoxFuture<'_, Result<Revision, Error>> {
        async { if self.is_leader() { self.state.write(write).await } else { Err(not_leader_error()) } }
            .boxed()
    }

    fn watch(&self, prefix: &str, after: Revision) -> Result<Watch, Error> {
        let (events, last_revision) = (self.state.watch(prefix, after)?, Arc::clone(&self.last_revision));
        let is_visible = move |event: &Result<Arc<Event>, Error>| {
            let last_revision = last_revision.load(Ordering::Relaxed);
            ready(!event.as_ref().is_ok_and(|event| event.revision > last_revision))
        };
        Ok(events.filter(is_visible).boxed())
    }

    fn revision(&self) -> Revision {
        self.state.revision().min(self.last_revision.load(Ordering::Relaxed))
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.state.flush()
    }
}
