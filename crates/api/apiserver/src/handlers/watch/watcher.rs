//! A running watch. It keeps a cursor into the store's history instead of a queue, and ends if the history is compacted
//! past the cursor. A slow client therefore never blocks writers or other watchers.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use store::{Event, Revision, Watch};
use tokio::time::{Instant, Sleep};

use super::encoder::EventEncoder;
use crate::api::ApiServer;
use crate::endpoints::origin::WatchPermit;
use crate::objects::codec::Stored;
use crate::objects::storage;

/// The interval between bookmarks, for clients that allow them.
const BOOKMARK_PERIOD: Duration = Duration::from_secs(60);
/// The final bookmark is sent this long before the watch times out (upstream: `nextBookmarkTime`).
const FINAL_BOOKMARK_MARGIN: Duration = Duration::from_secs(2);
/// Pending events are batched into chunks of about this many bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// The state of a running watch.
pub(super) struct Watcher {
    pub(super) encoder: EventEncoder,
    /// The initial objects that have not been sent yet.
    pub(super) initial: VecDeque<Stored>,
    pub(super) end_of_initial: bool,
    /// `None` once the watch has ended.
    pub(super) changes: Option<Watch>,
    /// All events up to this revision have been sent.
    pub(super) revision: Revision,
    pub(super) bookmarks: Bookmarks,
    pub(super) deadline: Pin<Box<Sleep>>,
    pub(super) api: ApiServer,
    pub(super) permit: WatchPermit,
}

/// The timer for bookmark events.
pub(super) struct Bookmarks {
    due: Option<Pin<Box<Sleep>>>,
    end: Instant,
}

impl Bookmarks {
    pub(super) fn new(enabled: bool, end: Instant) -> Self {
        let mut bookmarks = Self { due: None, end };
        if enabled {
            bookmarks.schedule();
        }
        bookmarks
    }

    /// Schedules the next bookmark: every minute, and once shortly before the deadline.
    fn schedule(&mut self) {
        let now = Instant::now();
        let last = self.end.checked_sub(FINAL_BOOKMARK_MARGIN).filter(|last| *last > now);
        self.due = last.map(|last| Box::pin(tokio::time::sleep_until(last.min(now + BOOKMARK_PERIOD))));
    }

    async fn next(&mut self) {
        match &mut self.due {
            Some(due) => due.await,
            None => std::future::pending().await,
        }
        self.schedule();
    }
}

impl Watcher {
    pub(super) fn into_stream(self) -> stream::BoxStream<'static, io::Result<Bytes>> {
        stream::unfold(self, |mut watcher| async move {
            watcher.permit.chunk_requested();
            let chunk = watcher.next().await?;
            watcher.permit.chunk_sent();
            Some((Ok(chunk), watcher))
        })
        .boxed()
    }

    /// Returns the next chunk, or `None` when the watch ends.
    async fn next(&mut self) -> Option<Bytes> {
        if !self.initial.is_empty() || self.end_of_initial {
            return Some(self.next_initial());
        }
        loop {
            let changes = self.changes.as_mut()?;
            let (mut out, mut is_due) = (Vec::new(), false);
            tokio::select! {
                biased;
                () = self.api.shutdown_token().cancelled() => return None,
                () = &mut self.deadline => return None,
                () = self.bookmarks.next() => is_due = true,
                item = changes.next() => self.append_event(&mut out, item).await,
            }
            self.drain_ready_events(&mut out).await;
            if is_due && self.changes.is_some() {
                self.encoder.bookmark(&mut out, self.revision, false);
            }
            if !out.is_empty() {
                return Some(Bytes::from(out));
            }
        }
    }

    fn next_initial(&mut self) -> Bytes {
        let mut out = Vec::new();
        while out.len() < CHUNK_BYTES {
            let Some(stored) = self.initial.pop_front() else { break };
            if let Err(status) = self.encoder.object(&mut out, "ADDED", &stored) {
                self.initial.clear();
                self.end_of_initial = false;
                self.changes = None;
                return self.encoder.error(&status);
            }
        }
        if self.initial.is_empty() && std::mem::take(&mut self.end_of_initial) {
            self.encoder.bookmark(&mut out, self.revision, true);
        }
        Bytes::from(out)
    }

    /// Appends pending events until the chunk is full. If none remain, advances to the store revision read beforehand.
    async fn drain_ready_events(&mut self, out: &mut Vec<u8>) {
        let store_revision = self.api.store().revision();
        while out.len() < CHUNK_BYTES {
            let Some(changes) = self.changes.as_mut() else { return };
            let Some(item) = changes.next().now_or_never() else {
                self.revision = self.revision.max(store_revision);
                return;
            };
            self.append_event(out, item).await;
        }
    }

    async fn append_event(&mut self, out: &mut Vec<u8>, item: Option<Result<Arc<Event>, store::Error>>) {
        let result = match item {
            None => {
                self.changes = None;
                return;
            }
            Some(Ok(event)) => {
                self.revision = event.revision;
                let previous_len = out.len();
                let result = self.encoder.event(&self.api, out, &event).await;
                result.inspect_err(|_| out.truncate(previous_len))
            }
            Some(Err(error)) => Err(storage::error_status(&self.encoder.target, error)),
        };
        if let Err(status) = result {
            out.extend_from_slice(&self.encoder.error(&status));
            self.changes = None;
        }
    }
}
