//! Runs the real monitor of a disk that has failed.

use std::sync::Arc;

use jiff::Timestamp;
use node_storage::disk_health::DiskMonitor;
use plan_core::storage::capacity::{STORAGE, StorageReport};
use serde_json::json;
use tokio::time::sleep;

use super::{Agent, RETRY_INTERVAL};

impl Agent {
    /// Publishes a report while there is a failure or a confirmation.
    pub(super) async fn monitor_disk(self: Arc<Self>) {
        let mut monitor = DiskMonitor::default();
        self.informers.synced().await;
        loop {
            if self.link.site.machine(self.name).has_suspect_disk {
                let mut report = StorageReport::default();
                monitor.check(&*self, Timestamp::now).await.add_to(&mut report);
                let published =
                    self.informers.world().nodes.get("", self.name).and_then(|node| StorageReport::of(node));
                if published.unwrap_or_default() != report {
                    let annotations = json!({STORAGE: json!(report).to_string()});
                    self.patch_node("", json!({"metadata": {"annotations": annotations}})).await.ok();
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}
