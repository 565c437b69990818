//! Releases the name of a deleted pod whose files cannot be removed, because the data directory's disk has failed.

use node_plan::pod_actions::Record;
use plan_core::storage::disk_failure;

use super::Worker;
use super::actions::ignore_missing;
use crate::clock::now;

impl Worker {
    /// Finishes the pod without its cleanup, if that cannot succeed. The next start of stead removes the files.
    /// Returns whether the pod is finished.
    pub(super) async fn abandon(&self) -> Result<bool, String> {
        let pod = self.handle.pod();
        let node = self.host.informers.world().nodes.get("", &self.host.config.name).cloned();
        if !self.is_terminating(&pod) || node.is_none_or(|node| disk_failure::of_disk(&node, None).is_none())
        {
            return Ok(false);
        }
        let has_grace = pod.metadata.deletion_timestamp.as_ref().is_some_and(|deadline| now() < deadline.0);
        let has_containers = self.handle.records.borrow().iter().any(Record::is_alive);
        if has_grace && has_containers && self.is_sandbox_alive().await? {
            return Ok(false);
        }
        ignore_missing(self.host.runtime.stop_pod_sandbox(&self.handle.uid).await)?;
        self.host.network.detach(&self.handle.uid).await;
        self.release_name().await
    }
}
