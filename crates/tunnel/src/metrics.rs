//! What is counted besides the API, and what nodes and pods use.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What a pod or a node uses.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    /// Processor time per second, in billionths of a processor.
    pub cpu_nanocores: u64,
    /// Bytes of memory that could not be taken back at once.
    pub memory: u64,
}

/// What a node, or the containers of a pod, used lately.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UsageSample {
    /// When the window ended.
    #[serde(rename = "at")]
    pub timestamp: Timestamp,
    /// How long the window was in which processor time was counted.
    pub window: Duration,
    /// By container; of a node there is one, without a name.
    pub usage: BTreeMap<String, Usage>,
}

/// Who counts besides the API.
pub trait MetricsSource: Send + Sync {
    /// What is counted, in OpenMetrics text without the end mark.
    fn text(&self) -> BoxFuture<'_, String>;
    /// What nodes use, by name.
    fn nodes(&self) -> BoxFuture<'_, BTreeMap<String, UsageSample>>;
    /// What pods use, by namespace and name.
    fn pods(&self) -> BoxFuture<'_, BTreeMap<(String, String), UsageSample>>;
    /// What a node and its pods use, as its kubelet says it at `/stats/summary`: with what they have on disk, when that
    /// is asked for. `None` when nobody here knows the node.
    fn summary<'a>(&'a self, node: &'a str, with_disk: bool) -> BoxFuture<'a, Option<Value>>;
}
