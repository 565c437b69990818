//! Tracks the node's concurrent pod tasks and shuts them down gracefully.

use std::future::Future;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The time that running steps get to finish at shutdown. They are also crash-safe.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The tasks of all pods.
#[derive(Default)]
pub(crate) struct PodTasks {
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl PodTasks {
    /// Runs a task that ends soon once [`PodTasks::stopped`] resolves.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task);
    }

    /// Runs a task that is dropped at any await point when the node shuts down.
    pub(crate) fn spawn_until_stop(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            stop.run_until_cancelled(task).await;
        });
    }

    /// Resolves when the node shuts down.
    pub(crate) async fn stopped(&self) {
        self.stop.cancelled().await;
    }

    /// Returns whether [`PodTasks::shut_down`] has been called.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Cancels all tasks and waits for them to finish.
    pub(crate) async fn shut_down(&self) {
        self.stop.cancel();
        self.tasks.close();
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, self.tasks.wait()).await.is_err() {
            tracing::warn!("{} pod tasks did not finish before the shutdown timeout", self.tasks.len());
        }
    }
}

/// Runs blocking work on the thread pool, and propagates its panic.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let result = tokio::task::spawn_blocking(work).await;
    result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
