//! The state as one of several servers has it, by the rules that `store::Election` keeps: from the moment that another
//! server leads, what this one writes is refused, what it reads waits, and its watches are silent. It finds out later,
//! and believes until then that it leads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt, ready};
use store::{Error, Event, Memory, Page, Revision, Store, Versioned, Watch, Write};
use tokio::sync::Notify;

/// No other server has led yet.
const STILL_LEADER: u64 = u64::MAX;

/// See the module.
pub(crate) struct Server {
    state: Arc<Memory>,
    /// The last revision before another one led.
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

    /// Another one leads from now on.
    pub(crate) fn depose(&self) {
        self.last_revision.store(self.state.revision(), Ordering::Relaxed);
    }

    /// It hears of that.
    pub(crate) fn step_down(&self) {
        self.has_stepped_down.store(true, Ordering::Relaxed);
        self.stepped_down.notify_waiters();
    }

    /// Resolves when it has heard of it.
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
