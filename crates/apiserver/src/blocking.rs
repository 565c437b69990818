//! Work that keeps a thread busy for long, beside the runtime's own threads.

use std::future::Future;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// How much of it is done at once: the processors are also for everybody else.
const MAX_CONCURRENCY: usize = 2;

/// Does such work, so that others are served meanwhile: the API, DNS, the node.
pub(crate) struct BlockingExecutor {
    permits: Semaphore,
}

impl BlockingExecutor {
    pub(crate) fn new() -> Self {
        Self { permits: Semaphore::new(MAX_CONCURRENCY) }
    }

    /// Waits for its turn and does it. It goes on to its end, also when nobody waits for that any more.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let _permit = self.permits.acquire().await;
        let runtime = Handle::current();
        match runtime.runtime_flavor() {
            RuntimeFlavor::MultiThread => tokio::task::block_in_place(|| runtime.block_on(work)),
            // There is one thread for everything: tests, and the simulator.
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
            // It lets nobody go first, and would wait for ever if nobody else could run.
            while !flag.load(Ordering::Acquire) {
                std::hint::spin_loop();
            }
            other.await.expect("it has ended");
        };
        tokio::spawn(async move { BlockingExecutor::new().run(work).await }).await.expect("it has ended");
    }
}
