//! The first step of a pod: what its containers find around them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use planner::pod_actions::{PodAction, PodPlan, Record};

use super::{Handle, StepError, Worker};
use crate::host::Host;

/// How long making a pod's surroundings may take before the API hears of the pod.
const UNTOLD: Duration = Duration::from_secs(1);

/// Whether a plan only makes the surroundings of a pod of which nothing has run yet. Before its containers begin,
/// others learn its address: they may let it in by that, or it may look for itself by name.
pub(super) fn begins(pod: &Pod, records: &[Record], plan: &PodPlan) -> bool {
    let is_pending = |status: &PodStatus| matches!(status.phase.as_deref(), None | Some("Pending"));
    let surrounds = |action: &PodAction| matches!(action, PodAction::PrepareVolumes | PodAction::RunSandbox);
    records.is_empty()
        && pod.status.as_ref().is_none_or(is_pending)
        && is_pending(&plan.status)
        && !plan.actions.is_empty()
        && plan.actions.iter().all(surrounds)
}

impl Worker {
    /// Replaces [`super::run`] during a shutdown: reads the pod's containers, for logs and exec, and starts nothing.
    pub(crate) async fn observe(host: Arc<Host>, handle: Arc<Handle>, found: Option<Option<u32>>) {
        let worker = Self { host, handle, state: Mutex::default() };
        if let Some(pid) = found {
            worker.recover(pid).await;
        }
        if let Err(error) = worker.refresh_records().await {
            tracing::warn!(pod = %worker.handle.key.name, "{error}");
        }
        worker.handle.set_looked();
    }

    /// Makes a pod's surroundings. What the API would be told of it is old a moment later, so it is told only when that
    /// moment takes long, or the step fails.
    pub(super) async fn begin(self: &Arc<Self>, pod: &Pod, plan: &mut PodPlan) -> Result<(), StepError> {
        self.keep_start(&mut plan.status);
        let (done, told) =
            told_if_late(self.act(&plan.actions), || self.write_status(pod, &plan.status)).await;
        told.unwrap_or(Ok(()))?;
        Ok(done.map(drop)?)
    }
}

/// Does `work` to its end, and `tell`s of it when it takes long or fails.
///
/// The work goes on while that is told: it may hold what the API needs to listen.
async fn told_if_late<T, E, W, F: Future<Output = W>>(
    work: impl Future<Output = Result<T, E>>,
    tell: impl FnOnce() -> F,
) -> (Result<T, E>, Option<W>) {
    tokio::pin!(work);
    match tokio::time::timeout(UNTOLD, &mut work).await {
        Ok(Ok(done)) => (Ok(done), None),
        Ok(failed) => (failed, Some(tell().await)),
        Err(_) => {
            let (done, told) = tokio::join!(work, tell());
            (done, Some(told))
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Mutex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_is_told_of_slow_work_may_have_to_wait_for_that() {
        let api = Mutex::new(());
        let work = async {
            let _asked = api.lock().await;
            tokio::time::sleep(UNTOLD * 2).await;
            Ok::<_, ()>("done")
        };
        let tell = || async { drop(api.lock().await) };
        let both = tokio::time::timeout(UNTOLD * 10, told_if_late(work, tell)).await;
        assert_eq!(both.expect("neither waits for ever"), (Ok("done"), Some(())));
    }
}
