//! Routes pod streams and metrics requests to the in-process node or to a connected one.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use futures::future::{BoxFuture, join_all};
use serde_json::Value;
use tunnel::Tunnels;
use tunnel::node_streams::NodeStreams;
use tunnel::service::{NodeServices, ServiceStream};

use crate::metrics::{Metrics, MetricsSource, UsageSample};

/// Pod resource usage, by namespace and name.
type UsageByPod = BTreeMap<(String, String), UsageSample>;

/// Pod resource usage as reported by the nodes. A remote node's data is used only for its own pods.
#[derive(Default)]
pub(crate) struct PodsUsage {
    local: UsageByPod,
    connected: BTreeMap<String, UsageByPod>,
}

impl PodsUsage {
    /// Returns the pod's resource usage.
    pub(crate) fn get(&self, pod: &Value) -> Option<&UsageSample> {
        let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
        self.connected
            .get(node)
            .unwrap_or(&self.local)
            .get(&(pod.namespace().to_owned(), pod.name().to_owned()))
    }
}

/// The node in this process and the nodes that are connected through tunnels.
pub(crate) struct Nodes {
    local: Arc<dyn NodeStreams>,
    metrics: Arc<Metrics>,
    tunnels: Arc<Tunnels>,
}

impl Nodes {
    pub(crate) fn new(local: Arc<dyn NodeStreams>, metrics: Arc<Metrics>) -> Self {
        Self { local, metrics, tunnels: Arc::default() }
    }

    /// Returns the tunnels of connected nodes.
    pub(crate) fn tunnels(&self) -> &Arc<Tunnels> {
        &self.tunnels
    }

    /// Returns the stream provider for a node's pods.
    ///
    /// # Errors
    ///
    /// 503 if the node is remote and not connected.
    pub(crate) fn node(&self, name: &str) -> Result<Arc<dyn NodeStreams>, Status> {
        if let Some(tunnel) = self.tunnels().find(name) {
            return Ok(tunnel);
        }
        let local = &self.local;
        if local.serves_node(name) {
            return Ok(Arc::clone(local));
        }
        let message = format!(
            "node {name} is not connected to this server: check that its host is up and running stead \
             (`stead why node/{name}`)"
        );
        Err(Status::new(503, "ServiceUnavailable", message))
    }

    /// Returns the node's stream provider if it is connected, otherwise the local one.
    pub(crate) fn node_or_local(&self, node: &str) -> Arc<dyn NodeStreams> {
        self.node(node).unwrap_or_else(|_| Arc::clone(&self.local))
    }

    /// Returns whether a local or remote metrics source exists.
    pub(crate) fn has_metrics_source(&self) -> bool {
        self.metrics.source().is_some() || !self.tunnels().all().is_empty()
    }

    /// Collects the resource usage of all nodes, by name.
    pub(crate) async fn nodes_usage(&self) -> BTreeMap<String, UsageSample> {
        let tunnels = self.tunnels().all();
        let local_request = self.metrics.source().map(|local| local.nodes()).into_iter();
        join_all(local_request.chain(tunnels.iter().map(|tunnel| tunnel.nodes())))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Collects the resource usage of all pods.
    pub(crate) async fn pods_usage(&self) -> PodsUsage {
        let tunnels = self.tunnels().all();
        let local = async {
            match self.metrics.source() {
                Some(local) => local.pods().await,
                None => BTreeMap::new(),
            }
        };
        let connected = tunnels.iter().map(async |tunnel| (tunnel.node().to_owned(), tunnel.pods().await));
        let (local, connected) = tokio::join!(local, join_all(connected));
        PodsUsage { local, connected: connected.into_iter().collect() }
    }

    /// Returns the metrics source of a node.
    pub(crate) fn node_metrics_source(&self, node: &str) -> Option<Arc<dyn MetricsSource>> {
        match self.tunnels().find(node) {
            Some(tunnel) => Some(tunnel),
            None => self.metrics.source().filter(|_| self.local.serves_node(node)).cloned(),
        }
    }
}

impl NodeServices for Nodes {
    fn open<'a>(&'a self, node: &'a str, service: &'a str) -> BoxFuture<'a, io::Result<ServiceStream>> {
        Box::pin(async move {
            let streams = NodeServices::streams(self, node)?;
            streams.open_service(service).await.map_err(|error| match error.kind() {
                kind @ io::ErrorKind::Unsupported => io::Error::new(
                    kind,
                    format!("node {node} runs an older release of stead that lacks this feature: upgrade it"),
                ),
                _ => error,
            })
        })
    }

    fn streams(&self, node: &str) -> io::Result<Arc<dyn NodeStreams>> {
        self.node(node).map_err(|status| io::Error::new(io::ErrorKind::NotConnected, status.message))
    }

    fn is_local(&self, node: &str) -> bool {
        self.tunnels.find(node).is_none() && self.local.serves_node(node)
    }
}
