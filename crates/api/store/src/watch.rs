//! The state that readers and watches share: the core behind a lock, and an index of watches to wake.
//!
//! A watch has no queue, only a position in the core's history. A change wakes only the watches whose prefix matches. A
//! pending watch has yielded all changes so far.

mod slots;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::task::{Context, Poll};

use futures::{Stream, StreamExt};
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

use self::slots::{Slot, Slots};
use crate::mvcc::Core;
use crate::{Error, Event, Page, Revision, Versioned, Watch};

/// The number of changes that a watch reads from the history at once.
const READ_AHEAD: usize = 64;

/// The readable side of a store.
pub(crate) struct WatchCache {
    state: RwLock<State>,
    closed: AtomicBool,
    /// Notified on close. Wakes waiters in FIFO order, whereas a tokio channel would use a random order.
    on_close: Arc<Notify>,
}

struct State {
    core: Core,
    slots: Slots,
}

impl WatchCache {
    pub(crate) fn new(core: Core) -> Arc<Self> {
        Arc::new(Self {
            state: RwLock::new(State { core, slots: Slots::default() }),
            closed: AtomicBool::new(false),
            on_close: Arc::default(),
        })
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().expect("nothing panics under this lock")
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().expect("nothing panics under this lock")
    }

    pub(crate) fn revision(&self) -> Revision {
        self.read().core.revision()
    }

    pub(crate) fn get(&self, key: &str) -> (Option<Versioned>, Revision) {
        let state = self.read();
        (state.core.get(key).cloned(), state.core.revision())
    }

    pub(crate) fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        revision: Option<Revision>,
    ) -> Result<Page, Error> {
        self.read().core.list(prefix, after, limit, revision)
    }

    /// Makes changes visible atomically and in order. The caller replies to the writers first, then wakes the returned
    /// watches.
    pub(crate) fn publish(&self, events: &[Arc<Event>]) -> AffectedWatchers {
        let mut affected = AffectedWatchers(Vec::new());
        let Some(first) = events.first() else { return affected };
        let mut state = self.write();
        let State { core, slots } = &mut *state;
        for event in events {
            for slot in slots.matching(event.key()) {
                if slot.newest.swap(event.revision, Ordering::Relaxed) < first.revision {
                    affected.0.push(slot.clone());
                }
            }
            core.apply(event.clone(), |old| {
                for slot in slots.matching(old.key()) {
                    slot.compacted.store(old.revision, Ordering::Relaxed);
                }
            });
        }
        affected
    }

    /// The changes since `after` of the keys that begin with `prefix`, as far as history reaches back.
    pub(crate) fn changes(&self, prefix: &str, after: Revision) -> VecDeque<Arc<Event>> {
        self.read().core.changes(prefix, after, usize::MAX).0
    }

    /// Replaces all values when the intermediate history is unknown. Watches end, and their readers relist.
    pub(crate) fn replace(&self, core: Core) {
        let mut state = self.write();
        let State { core: current, slots } = &mut *state;
        *current = core;
        let affected = AffectedWatchers(slots.all().cloned().collect());
        for slot in &affected.0 {
            slot.newest.store(current.revision(), Ordering::Relaxed);
            slot.compacted.store(current.revision(), Ordering::Relaxed);
        }
        drop(state);
        affected.wake();
    }

    /// Ends all watches after they have yielded their pending events.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.on_close.notify_waiters();
    }

    /// See [`crate::Store::watch`].
    pub(crate) fn watch(self: &Arc<Self>, prefix: &str, after: Revision) -> Result<Watch, Error> {
        let mut state = self.write();
        state.core.check_revision(after)?;
        let State { core, slots } = &mut *state;
        let slot = slots.register(prefix, core);
        drop(state);
        let (wake, on_close) = (slot.wake.clone(), self.on_close.clone());
        let watcher = Watcher {
            shared: self.clone(),
            slot,
            position: after,
            pending: VecDeque::new(),
            wake: Box::pin(wake.notified_owned()),
            on_close: Box::pin(on_close.notified_owned()),
            is_finished: false,
        };
        Ok(watcher.boxed())
    }
}

/// The watches that have something new to read.
#[must_use = "the watches must be woken"]
pub(crate) struct AffectedWatchers(Vec<Arc<Slot>>);

impl AffectedWatchers {
    pub(crate) fn wake(self) {
        for slot in self.0 {
            slot.wake.notify_waiters();
        }
    }
}

/// One watch and its position in the history.
struct Watcher {
    shared: Arc<WatchCache>,
    slot: Arc<Slot>,
    /// All changes up to here are yielded or pending.
    position: Revision,
    /// Taken out of history and not yielded yet: at most [`READ_AHEAD`].
    pending: VecDeque<Arc<Event>>,
    /// Notified by the next change under the prefix.
    wake: Pin<Box<OwnedNotified>>,
    /// Notified when the store closes.
    on_close: Pin<Box<OwnedNotified>>,
    is_finished: bool,
}

impl Stream for Watcher {
    type Item = Result<Arc<Event>, Error>;

    /// Checks the history on every poll, so acknowledged writes are ready even before the watch is woken.
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let watcher = self.get_mut();
        if watcher.is_finished {
            return Poll::Ready(None);
        }
        if watcher.pending.is_empty() {
            // Register before checking, so that no wake-up is lost.
            watcher.register_waker(context);
            // Read the flag first, so that changes from before the close are still delivered.
            let is_closed = watcher.shared.closed.load(Ordering::Acquire);
            if let Err(compacted) = watcher.advance() {
                watcher.is_finished = true;
                return Poll::Ready(Some(Err(compacted)));
            }
            watcher.is_finished = is_closed && watcher.pending.is_empty();
        }
        match watcher.pending.pop_front() {
            Some(event) => Poll::Ready(Some(Ok(event))),
            None if watcher.is_finished => Poll::Ready(None),
            None => Poll::Pending,
        }
    }
}

impl Watcher {
    /// Registers the task to be woken by the next change or by the close.
    fn register_waker(&mut self, context: &mut Context<'_>) {
        while self.wake.as_mut().poll(context).is_ready() {
            self.wake.set(self.slot.wake.clone().notified_owned());
        }
        let _ = self.on_close.as_mut().poll(context);
    }

    /// Reads the next batch of changes from the history.
    fn advance(&mut self) -> Result<(), Error> {
        let core = &self.shared.read().core;
        if self.position < self.slot.compacted.load(Ordering::Relaxed) {
            return Err(Error::Compacted { requested: self.position, oldest: core.compacted() });
        }
        if self.slot.newest.load(Ordering::Relaxed) <= self.position {
            self.position = core.revision();
        } else {
            (self.pending, self.position) = core.changes(&self.slot.prefix, self.position, READ_AHEAD);
        }
        Ok(())
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.shared.write().slots.unregister(&self.slot.prefix);
    }
}
