//! Copies of volumes that are under way: snapshots, and volumes that are filled from something. They take as long as
//! the disk does, and nobody else waits for them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use planner::ObjectRef;
use planner::volume_binder::provisioner::VolumeAction;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Failure, involved_object};
use crate::host::Host;

/// So many at a time: they share one disk.
const MAX_CONCURRENT_COPIES: usize = 2;
/// The pause after a failure; it doubles up to [`MAX_BACKOFF`]: a copy that fails may have taken long.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// What became of a copy.
pub(super) type CopyResult = (ObjectRef, Result<(), Failure>);

/// The copies that are under way, by what they are for.
pub(super) struct Copies {
    running: HashMap<ObjectRef, CancellationToken>,
    /// Those that failed: when they are tried again, and after which pause.
    failed: HashMap<ObjectRef, (Instant, Duration)>,
    result_sender: mpsc::Sender<CopyResult>,
    results: mpsc::Receiver<CopyResult>,
}

impl Copies {
    pub(super) fn new() -> Self {
        let (result_sender, results) = mpsc::channel(MAX_CONCURRENT_COPIES);
        Self { running: HashMap::new(), failed: HashMap::new(), result_sender, results }
    }

    /// Gives up those that nobody wants any more.
    pub(super) fn cancel_unplanned(&mut self, actions: &[VolumeAction]) {
        let is_planned = |object: &ObjectRef| {
            actions.iter().any(|a| super::copies_data(a) && involved_object(a) == *object)
        };
        for (_, cancellation) in self.running.iter().filter(|(object, _)| !is_planned(object)) {
            cancellation.cancel();
        }
        self.failed.retain(|object, _| is_planned(object));
    }

    /// Whether something is under way for this object: then nothing else is done about it.
    pub(super) fn is_running(&self, object: &ObjectRef) -> bool {
        self.running.contains_key(object)
    }

    /// Begins a copy, unless there are enough of them or, as of `now`, it has failed a moment ago.
    pub(super) fn start(&mut self, host: &Arc<Host>, action: VolumeAction, now: Instant) {
        let object = involved_object(&action);
        let is_in_backoff = self.failed.get(&object).is_some_and(|(retry_at, _)| *retry_at > now);
        if is_in_backoff || self.running.len() >= MAX_CONCURRENT_COPIES {
            return;
        }
        let cancellation = CancellationToken::new();
        self.running.insert(object.clone(), cancellation.clone());
        let (host, result_sender) = (Arc::clone(host), self.result_sender.clone());
        let task = {
            let host = Arc::clone(&host);
            async move {
                let copying = super::execute(&host, action, cancellation.clone());
                tokio::pin!(copying);
                let result = tokio::select! {
                    result = &mut copying => result,
                    () = host.work.stopped() => {
                        // It ends in good order, with the pods going on.
                        cancellation.cancel();
                        copying.await
                    }
                };
                let _ = result_sender.send((object, result)).await;
            }
        };
        host.work.spawn(task);
    }

    /// The next that ends.
    pub(super) async fn next(&mut self) -> CopyResult {
        let Some((object, result)) = self.results.recv().await else { return std::future::pending().await };
        self.running.remove(&object);
        if result.is_ok() {
            self.failed.remove(&object);
        } else {
            let previous = self.failed.get(&object).map(|(_, backoff)| *backoff);
            let backoff = previous.map_or(INITIAL_BACKOFF, |backoff| (backoff * 2).min(MAX_BACKOFF));
            self.failed.insert(object.clone(), (Instant::now() + backoff, backoff));
        }
        (object, result)
    }

    /// When a copy is tried again that had failed a moment ago, as of `now`.
    pub(super) fn next_retry(&self, now: Instant) -> Option<Instant> {
        self.failed.values().map(|(retry_at, _)| *retry_at).filter(|retry_at| *retry_at > now).min()
    }
}

/// Resolves at this moment; never, when there is none.
pub(super) async fn sleep_until_opt(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
