//! The pod fields that the benchmarks need. Parsing whole pods would cost more than the measured work.

use anyhow::Result;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use kube::Client;
use kube::core::WatchEvent;
use serde::Deserialize;

/// A partially deserialized pod.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct PartialPod {
    pub(crate) metadata: Meta,
    #[serde(default)]
    pub(crate) spec: Spec,
    #[serde(default)]
    pub(crate) status: Status,
}

/// `metadata`.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Meta {
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) uid: String,
    pub(crate) deletion_timestamp: Option<String>,
}

/// `spec`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    pub(crate) node_name: Option<String>,
    #[serde(default)]
    pub(crate) containers: Vec<Container>,
}

/// One of `spec.containers`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Container {
    pub(crate) name: String,
    pub(crate) image: String,
}

/// `status`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Status {
    pub(crate) phase: Option<String>,
    #[serde(default)]
    conditions: Vec<Condition>,
    #[serde(default)]
    container_statuses: Vec<ContainerStatus>,
}

#[derive(Clone, Debug, Deserialize)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerStatus {
    restart_count: u32,
}

impl Status {
    /// Whether the pod is Ready.
    pub(crate) fn is_ready(&self) -> bool {
        self.conditions.iter().any(|condition| condition.kind == "Ready" && condition.status == "True")
    }

    /// Returns whether any container has restarted.
    pub(crate) fn has_restarted(&self) -> bool {
        self.container_statuses.iter().any(|container| container.restart_count > 0)
    }
}

impl PartialPod {
    /// Returns whether the pod is running. On a fake node, this implies Ready.
    pub(crate) fn is_running(&self) -> bool {
        self.status.phase.as_deref() == Some("Running")
    }
}

/// Watches the pods selected by `query`, starting with `ADDED` events for existing ones.
pub(crate) async fn watch_pods(
    client: &Client,
    query: &str,
) -> Result<BoxStream<'static, Result<WatchEvent<PartialPod>>>> {
    let request = http::Request::get(format!("/api/v1/pods?watch=true&{query}")).body(Vec::new())?;
    let events = client.request_events::<PartialPod>(request).await?;
    Ok(events.boxed().err_into().boxed())
}
