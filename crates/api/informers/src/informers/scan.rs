//! Runs long computations on the world without delaying other tasks.
//!
//! A reader that holds the world's lock blocks the next watch event, and that event blocks every later reader. Each
//! of them occupies one of the runtime's few threads, so soon none is left for the API, DNS or the node's lease.

use plan_core::World;
use tokio::task::{JoinError, spawn_blocking};

use super::Informers;

impl Informers {
    /// Returns a copy of the world that later changes do not affect. Its cost does not depend on the number of objects.
    pub fn snapshot(&self) -> World {
        self.world().clone()
    }

    /// Runs `work` on a [snapshot](Self::snapshot), on a thread of its own. A panic of `work` is propagated.
    pub async fn scan<T: Send + 'static>(&self, work: impl FnOnce(&World) -> T + Send + 'static) -> T {
        let world = self.snapshot();
        match spawn_blocking(move || work(&world)).await.map_err(JoinError::try_into_panic) {
            Ok(value) => value,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and drops this task.
            Err(Err(_)) => std::future::pending().await,
        }
    }
}
