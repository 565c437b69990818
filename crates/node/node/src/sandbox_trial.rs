//! Tries a sandbox at the start, and again for as long as that fails. The result changes only a Node condition.

use std::sync::Arc;
use std::time::Duration;

use node_plan::sandbox_trial::message;

use crate::host::Host;

/// The time for which the start of the node waits for the result.
pub(crate) const START_WAIT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

/// Runs one trial, unless the node takes no pods.
pub(crate) async fn attempt(host: Arc<Host>) {
    if host.config.max_pods == 0 {
        return;
    }
    let failure = host.runtime.try_sandbox().await.map(|failure| message(&failure.error, failure.fix()));
    let mut reported = host.sandbox_failure.lock();
    if *reported != failure {
        if let Some(failure) = &failure {
            tracing::warn!("no pod can start on this node: {failure}");
        }
        *reported = failure;
        host.status_changed.notify_one();
    }
}

/// Repeats a failed trial, whose cause may have been temporary. Never returns.
pub(crate) async fn retry(host: Arc<Host>) {
    loop {
        tokio::time::sleep(RETRY_INTERVAL).await;
        if host.sandbox_failure.lock().is_some() {
            attempt(Arc::clone(&host)).await;
        }
    }
}
