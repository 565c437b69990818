//! The node's side of an orderly shutdown.

use std::sync::atomic::Ordering;

use anyhow::Result;
use http::Method;
use informers::send_json;
use serde_json::{Value, json};
use storage_plan::standby::shutdown::{CONDITION, PODS_STOPPED};

use super::Agent;
use crate::clock;
use crate::script::Set;

/// The number of ticks for which the node waits for the final sync.
const SYNC_TICKS: usize = 30;

impl Agent {
    /// Stops the pods, and waits for the final sync of their standby copies. Fails if the server is not told.
    pub(crate) async fn shut_down(&self) -> Result<()> {
        let stopped = self.link.process.run_until_cancelled(self.stop_and_sync()).await;
        stopped.unwrap_or_else(|| Err(anyhow::anyhow!("the machine has lost power")))
    }

    async fn stop_and_sync(&self) -> Result<()> {
        self.is_shutting_down.store(true, Ordering::Relaxed);
        let has_standby = Set::ALL.into_iter().any(|set| set.has_standby() && self.mount(set).is_ok());
        self.link.site.machine(self.name).pods.clear();
        let id = format!("the pods stopped at {}", jiff::Timestamp::now());
        let stopped = json!({"type": CONDITION, "status": "True", "reason": PODS_STOPPED, "message": id});
        let conditions = [json!({"type": "Ready", "status": "True"}), stopped];
        self.patch_node("/status", json!({"status": {"conditions": conditions}})).await?;
        for _ in 0..if has_standby { SYNC_TICKS } else { 0 } {
            tokio::time::sleep(clock::TICK).await;
            let path = "/apis/stead.dev/v1/standbycopies";
            let Ok(list) = send_json(&self.client, Method::GET, path, &Value::Null).await else { break };
            if list["items"].as_array().into_iter().flatten().all(|copy| copy["status"]["finalSync"] == id) {
                break;
            }
        }
        Ok(())
    }
}
