//! The store's writer. It runs in a dedicated thread, or in the caller for writes that need no disk access.
//!
//! The disk always holds the store at a single revision, because each commit includes all earlier deferred writes. A
//! crash can therefore lose only the newest deferred writes, never one in the middle.

use std::collections::{BTreeSet, HashMap};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::disk::Disk;
use crate::watch::WatchCache;
use crate::{Durability, Error, Event, Revision, Versioned, Write, mvcc};

/// The maximum delay before a deferred write is synced. Also the retry delay after a disk failure.
pub const DEFERRED_SYNC_DELAY: Duration = Duration::from_millis(500);

/// The maximum number of writes per commit.
const MAX_BATCH: usize = 1024;

/// The most that an existing value may grow on a full disk: enough for deletion markers and the resulting status
/// updates.
const MAX_GROWTH_WHEN_FULL: usize = 4 << 10;

/// A request to the writer thread.
pub(super) enum Request {
    Write {
        write: Write,
        done: oneshot::Sender<Result<Revision, Error>>,
        /// The write's queue slot, released when it completes.
        _permit: OwnedSemaphorePermit,
    },
    Flush(oneshot::Sender<Result<(), Error>>),
    /// Signals that a deferred write needs a later flush.
    Wake,
    Close(oneshot::Sender<Result<(), Error>>),
}

/// The writer, shared by its thread and by callers of deferred writes. `None` once the store is closed.
pub(super) struct SharedWriter(Mutex<Option<Writer>>);

impl SharedWriter {
    pub(super) fn new(writer: Writer) -> Self {
        Self(Mutex::new(Some(writer)))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Writer>> {
        self.0.lock().expect("the store's writer panicked")
    }

    /// Performs a write inline if it needs no disk access and the writer is idle, which saves a round trip to the
    /// thread. Also returns whether the thread must be woken to flush it later. Otherwise returns the write as the
    /// error.
    pub(super) fn write_deferred(&self, write: Write) -> Result<(Result<Revision, Error>, bool), Write> {
        let Ok(mut guard) = self.0.try_lock() else { return Err(write) };
        let Some(writer) = guard.as_mut().filter(|writer| !writer.needs_disk(&write)) else {
            return Err(write);
        };
        let result = writer.write_deferred(write);
        Ok((result, writer.must_be_woken()))
    }
}

pub(super) struct Writer {
    shared: Arc<WatchCache>,
    disk: Disk,
    /// The newest assigned revision, published or not. A failed write's revision is not reused, because it may have
    /// reached the disk.
    revision: Revision,
    /// The keys whose value on disk is not, or may not be, the published one.
    dirty: BTreeSet<Arc<str>>,
    flush_at: Option<Instant>,
    /// The time at which the thread wakes up on its own. `None` if it sleeps until woken.
    wake_at: Option<Instant>,
    /// Whether the last commit failed, and that has been logged.
    failing: bool,
}

/// Accepted writes that are not yet visible, and their pending replies.
#[derive(Default)]
struct Staged {
    events: Vec<Arc<Event>>,
    /// The newest staged value of each key.
    latest: HashMap<Arc<str>, Option<Versioned>>,
    replies: Vec<Reply>,
    flushes: Vec<oneshot::Sender<Result<(), Error>>>,
    /// Whether the batch must be on disk before it becomes visible.
    must_commit: bool,
}

struct Reply {
    done: oneshot::Sender<Result<Revision, Error>>,
    result: Result<Revision, Error>,
    _permit: OwnedSemaphorePermit,
}

impl Writer {
    pub(super) fn new(shared: Arc<WatchCache>, disk: Disk, revision: Revision) -> Self {
        Self { shared, disk, revision, dirty: BTreeSet::new(), flush_at: None, wake_at: None, failing: false }
    }

    /// Serves requests until a close request arrives or all senders are dropped, then closes the writer.
    pub(super) fn run(shared_writer: &SharedWriter, requests: &Receiver<Request>) {
        let (mut close_request, mut was_active) = (None, false);
        while close_request.is_none() {
            let wake_at = shared_writer.lock().as_mut().and_then(|writer| writer.schedule_wakeup(was_active));
            let first = match wake_at {
                None => requests.recv().map_err(|_| RecvTimeoutError::Disconnected),
                Some(at) => requests.recv_timeout(at.saturating_duration_since(Instant::now())),
            };
            was_active = first.is_ok();
            let mut guard = shared_writer.lock();
            let Some(writer) = guard.as_mut() else { return };
            match first {
                Ok(first) => {
                    let batch = std::iter::once(first).chain(requests.try_iter()).take(MAX_BATCH);
                    close_request = writer.process(batch);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            if writer.flush_at.is_some_and(|at| at <= Instant::now()) {
                writer.commit(Staged::default());
            }
        }
        let Some(writer) = shared_writer.lock().take() else { return };
        let shared = writer.shared.clone();
        let closed = writer.close();
        shared.close();
        if let Some(done) = close_request {
            let _ = done.send(closed);
        }
    }

    /// Sets and returns the next wake-up time. A recently active thread wakes again soon, so that subsequent deferred
    /// writes need not wake it.
    fn schedule_wakeup(&mut self, was_active: bool) -> Option<Instant> {
        self.wake_at = self.flush_at.or_else(|| was_active.then(|| Instant::now() + DEFERRED_SYNC_DELAY));
        self.wake_at
    }

    /// Returns whether the thread must be woken to schedule the flush of a deferred write.
    fn must_be_woken(&mut self) -> bool {
        let needs_wakeup = self.wake_at.is_none() && self.flush_at.is_some();
        if needs_wakeup {
            self.wake_at = self.flush_at;
        }
        needs_wakeup
    }

    /// Performs a deferred write without disk access.
    fn write_deferred(&mut self, write: Write) -> Result<Revision, Error> {
        let mut staged = Staged::default();
        let result = self.stage(&mut staged, write);
        self.publish_deferred(&mut staged);
        result
    }

    /// Processes a batch in order. A close request ends the batch, and its reply channel is returned.
    fn process(
        &mut self,
        batch: impl Iterator<Item = Request>,
    ) -> Option<oneshot::Sender<Result<(), Error>>> {
        let mut staged = Staged::default();
        let mut close = None;
        for request in batch {
            match request {
                Request::Write { write, done, _permit } => {
                    if self.needs_disk(&write) {
                        self.must_commit(&mut staged);
                    }
                    let result = self.stage(&mut staged, write);
                    staged.replies.push(Reply { done, result, _permit });
                }
                Request::Flush(done) => {
                    self.must_commit(&mut staged);
                    staged.flushes.push(done);
                }
                Request::Wake => {}
                Request::Close(done) => {
                    close = Some(done);
                    break;
                }
            }
        }
        if staged.must_commit {
            self.commit(staged);
        } else {
            self.publish_deferred(&mut staged);
        }
        close
    }

    /// Returns whether the write must be on disk before it is visible. That includes writes that need a new revision
    /// reservation.
    fn needs_disk(&self, write: &Write) -> bool {
        write.durability == Durability::Sync || self.revision >= self.disk.reserved()
    }

    /// Marks the rest of the batch as needing a commit, after publishing the deferred writes before it.
    fn must_commit(&mut self, staged: &mut Staged) {
        if !staged.must_commit {
            self.publish_deferred(staged);
            staged.must_commit = true;
        }
    }

    fn stage(&mut self, staged: &mut Staged, write: Write) -> Result<Revision, Error> {
        let current = match staged.latest.get(&write.key) {
            Some(current) => current.clone(),
            None => self.shared.get(&write.key).0,
        };
        mvcc::check(current.as_ref(), &write)?;
        if needs_space(current.as_ref(), &write) {
            self.disk.check_space().map_err(Error::Backend)?;
        }
        self.revision += 1;
        let key = write.key.clone();
        let event = mvcc::change(current, write, self.revision);
        staged.latest.insert(key, event.current.clone());
        staged.events.push(event);
        Ok(self.revision)
    }

    /// Publishes deferred writes immediately. The next commit persists them.
    fn publish_deferred(&mut self, staged: &mut Staged) {
        let staged = std::mem::take(staged);
        if !staged.events.is_empty() {
            self.dirty.extend(staged.latest.into_keys());
            self.flush_at.get_or_insert_with(|| Instant::now() + DEFERRED_SYNC_DELAY);
        }
        let watchers = self.shared.publish(&staged.events);
        send_replies(staged.replies);
        watchers.wake();
    }

    /// Commits staged and dirty keys atomically, then publishes and acknowledges the writes.
    fn commit(&mut self, staged: Staged) {
        let Err(reason) = self.write_to_disk(&staged.latest) else {
            let watchers = self.shared.publish(&staged.events);
            send_replies(staged.replies);
            for done in staged.flushes {
                let _ = done.send(Ok(()));
            }
            watchers.wake();
            return;
        };
        // The commit may have been applied despite the error. The next one restores the published values.
        self.dirty.extend(staged.latest.into_keys());
        for Reply { done, .. } in staged.replies {
            let _ = done.send(Err(Error::Backend(reason.clone())));
        }
        for done in staged.flushes {
            let _ = done.send(Err(Error::Backend(reason.clone())));
        }
    }

    fn write_to_disk(&mut self, latest: &HashMap<Arc<str>, Option<Versioned>>) -> Result<(), String> {
        if latest.is_empty() && self.dirty.is_empty() {
            return Ok(());
        }
        let published = self
            .dirty
            .iter()
            .filter(|key| !latest.contains_key(*key))
            .map(|key| (key.clone(), self.shared.get(key).0));
        let staged = latest.iter().map(|(key, value)| (key.clone(), value.clone()));
        match self.disk.commit(published.chain(staged), self.revision) {
            Ok(()) => {
                self.dirty.clear();
                self.flush_at = None;
                if std::mem::take(&mut self.failing) {
                    tracing::info!("the disk accepts writes again");
                }
                Ok(())
            }
            Err(reason) => {
                self.flush_at = Some(Instant::now() + DEFERRED_SYNC_DELAY);
                if !std::mem::replace(&mut self.failing, true) {
                    tracing::error!(%reason, "cannot commit to disk; retrying");
                }
                Err(reason)
            }
        }
    }

    fn close(mut self) -> Result<(), Error> {
        let flushed = self.write_to_disk(&HashMap::new());
        flushed.and_then(|()| self.disk.close(self.revision)).map_err(|reason| {
            tracing::error!(%reason, "the store could not be closed cleanly");
            Error::Backend(reason)
        })
    }
}

/// Returns whether the write needs free space: it creates a key or grows a value substantially.
fn needs_space(current: Option<&Versioned>, write: &Write) -> bool {
    let Some(value) = &write.value else { return false };
    current.is_none_or(|existing| value.len() > existing.value.len() + MAX_GROWTH_WHEN_FULL)
}

fn send_replies(replies: Vec<Reply>) {
    for Reply { done, result, .. } in replies {
        let _ = done.send(result);
    }
}
