//! Runs CPU-intensive work without blocking the async runtime's workers.

use std::future::Future;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// The maximum number of concurrent jobs, kept low to leave CPU for other work.
const MAX_CONCURRENCY: usize = 2;

/// Runs CPU-intensive futures so that the API, DNS and the node stay responsive.
pub(crate) struct BlockingExecutor {
    permits: Semaphore,
}

impl BlockingExecutor {
    pub(crate) fn new() -> Self {
        Self { permits: Semaphore::new(MAX_CONCURRENCY) }
    }

    /// Waits for a permit and runs `work` to completion, even if the caller is cancelled meanwhile.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let _permit = self.permits.acquire().await;
        let runtime = Handle::current();
        match runtime.runtime_flavor() {
            RuntimeFlavor::MultiThread => tokio::task::block_in_place(|| runtime.block_on(work)),
            // Tests and the simulator use a single-threaded runtime.
            _ => work.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn blocking_work_does_not_starve_other_tasks() {
        let flag = Arc::new(AtomicBool::new(false));
        let task_flag = Arc::clone(&flag);
        let work = async move {
            let other = tokio::spawn(async move { task_flag.store(true, Ordering::Release) });
            // This loop never yields, so it would spin forever if the other task could not run.
            while !flag.load(Ordering::Acquire) {
                std::hint::spin_loop();
            }
            other.await.expect("it has ended");
        };
        tokio::spawn(async move { BlockingExecutor::new().run(work).await }).await.expect("it has ended");
    }
}
