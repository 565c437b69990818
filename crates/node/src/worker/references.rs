//! Asks the API for what a pod refers to, before anybody is told that it is missing. Watches of several kinds are not
//! in step: the node may hear of a pod before it hears of a claim that was made long before it.

use futures::future::join_all;
use planner::ObjectRef;

use super::{Worker, lock};
use crate::references;

impl Worker {
    /// Lets the node know what the pod refers to as the API has it: at first all of it, since containers keep the
    /// values that they begin with, and until they run what the node does not know.
    pub(super) async fn fetch_references(&self) {
        let pod = self.handle.pod();
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending");
        if phase != "Pending" || self.is_terminating(&pod) {
            return;
        }
        let has_fetched = std::mem::replace(&mut lock(&self.state).has_fetched_references, true);
        let include_cached = !has_fetched && !self.handle.has_run();
        let stale = references::objects_to_refetch(&self.host.informers.world(), &pod, include_cached);
        self.refetch(&stale).await;
        // Only the claims say which these are.
        let stale = references::volumes_to_refetch(&self.host.informers.world(), &pod);
        self.refetch(&stale).await;
    }

    /// What the API does not tell is as the node has heard.
    async fn refetch(&self, objects: &[ObjectRef]) {
        for result in join_all(objects.iter().map(|object| self.host.executor.refresh(object))).await {
            if let Err(error) = result {
                tracing::debug!(pod = %self.handle.key.name, "{error}");
            }
        }
    }
}
