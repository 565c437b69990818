//! Applies the overlay that `plan_core::overlay` computes from the Nodes to the pod network.
//!
//! One loop wakes when a Node changes, and does nothing more on a single-node cluster. It also publishes this node's
//! WireGuard key and endpoint as Node annotations.

pub(crate) mod state;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::time::format_seconds;
use backoff::Backoff;
use http::Method;
use informers::send_json;
use jiff::Timestamp;
use network::{Ipv4Cidr, NetworkError, OverlayStatus, RemoteNode};
use plan_core::Object;
use plan_core::objects::annotation;
use plan_core::overlay::{self, ENDPOINT, LINK_LOCAL, OverlayConfig, PUBLIC_KEY};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::clock::now;
use crate::host::Host;

/// The backoff after a kernel or API error.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

/// The interval for polling WireGuard's handshake times, for which there are no notifications.
const HANDSHAKE_POLL_INTERVAL: Duration = Duration::from_mins(1);
/// The number of seconds without a handshake after which a node is unreachable. Peers rekey every two minutes.
const HANDSHAKE_TIMEOUT: u64 = 240;
/// The largest IPv6 pod CIDR that is routed. A node must not attract the traffic for large parts of the internet.
const MIN_IPV6_PREFIX_LEN: u8 = 48;

/// Keeps the overlay up to date. Never returns.
pub(crate) async fn run(host: Arc<Host>) {
    let waker = Arc::clone(&host.overlay.wake);
    host.informers.on_change(move |_, change| {
        if matches!(change.new.as_ref().or(change.old.as_ref()), Some(Object::Node(_))) {
            waker.notify_one();
        }
    });
    let mut reconciler =
        Reconciler { host, applied: None, status: OverlayStatus::default(), configured_at: None };
    let mut backoff = BACKOFF;
    loop {
        match reconciler.reconcile().await {
            Ok(()) => {
                backoff.reset();
                reconciler.wait_for_change().await;
            }
            Err(error) => {
                tracing::warn!("cannot configure the overlay to other nodes: {error}");
                reconciler.report_problems(vec![error]);
                tokio::select! {
                    () = reconciler.wait_for_change() => {}
                    () = sleep(backoff.next_delay()) => {}
                }
            }
        }
    }
}

struct Reconciler {
    host: Arc<Host>,
    /// The configuration last applied to the network.
    applied: Option<OverlayConfig>,
    /// The result of applying that configuration.
    status: OverlayStatus,
    /// The time at which the overlay was first configured, in Unix seconds.
    configured_at: Option<u64>,
}

impl Reconciler {
    /// Waits until a reconcile may be needed.
    async fn wait_for_change(&mut self) {
        let handle = &self.host.overlay;
        let has_peers = self.applied.as_ref().is_some_and(|desired| !desired.peers.is_empty());
        tokio::select! {
            () = handle.wake.notified() => {}
            () = sleep(HANDSHAKE_POLL_INTERVAL), if self.status.wireguard.is_some() => {}
            () = handle.routes_changed.notified(), if has_peers => self.applied = None,
        }
    }

    /// Syncs the overlay with the current Nodes, and publishes this node's problems and endpoint.
    async fn reconcile(&mut self) -> Result<(), String> {
        if let Some(node) = self.host.informers.world().nodes.get("", &self.host.config.name) {
            *self.host.overlay.published_transport.lock() =
                annotation(&node.metadata, overlay::TRANSPORT).map(str::to_owned);
        }
        let desired = overlay::overlay_config(&self.host.informers.world(), &self.host.config.name);
        if self.applied.as_ref() != Some(&desired) {
            self.applied = None;
            let result = self.apply(&desired).await.map_err(|error| error.to_string());
            // This fails after the first attempt.
            let _ = self.host.overlay.first_error.set(result.as_ref().err().cloned());
            self.status = result?;
            self.configured_at = Some(self.configured_at.unwrap_or_else(|| now().as_second().unsigned_abs()));
            self.applied = Some(desired);
        }
        self.report_problems(self.problems().await);
        self.publish_endpoint().await.map_err(|error| error.to_string())
    }

    /// Returns the problems with individual nodes.
    async fn problems(&self) -> Vec<String> {
        let Some(desired) = &self.applied else { return Vec::new() };
        let unreachable = self.status.problems.iter().map(|problems| format!("node {problems}"));
        let mut problems: Vec<String> = desired.problems.iter().cloned().chain(unreachable).collect();
        if let (Some((_, port)), Some(since)) = (self.status.wireguard, self.configured_at) {
            let handshakes = self.host.network.last_handshakes().await.unwrap_or_default();
            let now = now().as_second().unsigned_abs();
            for node in desired.peers.iter().filter_map(to_remote_node) {
                let last = node.key.and_then(|key| handshakes.get(&key)).copied().unwrap_or_default();
                let since = last.max(since);
                if now.saturating_sub(since) > HANDSHAKE_TIMEOUT {
                    let since = Timestamp::from_second(since.cast_signed()).unwrap_or_default();
                    problems.push(format!(
                        "node {} has not completed a WireGuard handshake since {}: check that it is \
                         running, and allow UDP port {port} on at least one of the two nodes",
                        node.name,
                        format_seconds(since)
                    ));
                }
            }
        }
        problems
    }

    async fn apply(&self, desired: &OverlayConfig) -> Result<OverlayStatus, NetworkError> {
        let cluster_transport = desired.transport.as_deref().and_then(|transport| transport.parse().ok());
        let transport = cluster_transport.or(self.host.config.overlay_transport).unwrap_or_default();
        let nodes = desired.peers.iter().filter_map(to_remote_node).collect();
        let status = self.host.network.sync_overlay(transport, nodes).await?;
        if status.mtu_changed {
            let sandboxes = self.host.runtime.list_pod_sandboxes().await.unwrap_or_default();
            let pids = sandboxes.iter().filter_map(|sandbox| sandbox.pid).collect();
            self.host.network.update_pod_mtus(pids).await;
        }
        Ok(status)
    }

    /// Reports the problems in the node's status.
    fn report_problems(&self, problems: Vec<String>) {
        let mut reported = self.host.overlay.problems.lock();
        if *reported != problems {
            *reported = problems;
            self.host.status_changed.notify_one();
        }
    }

    /// Publishes this node's WireGuard key and endpoint, or its link-local address, if they have changed.
    async fn publish_endpoint(&self) -> Result<(), kube::Error> {
        let mut annotations = json!({LINK_LOCAL: self.status.link_local});
        if let Some((key, port)) = self.status.wireguard {
            annotations[PUBLIC_KEY] = json!(key.to_string());
            annotations[ENDPOINT] = json!(SocketAddr::new(self.host.host_network.node_address(), port));
        }
        let name = &self.host.config.name;
        let node = self.host.informers.world().nodes.get("", name).cloned();
        let Some(node) = node else { return Ok(()) };
        let current = node.metadata.annotations.as_ref();
        let has = |(key, value): (&String, &Value)| {
            current.and_then(|current| current.get(key)).map(String::as_str) == value.as_str()
        };
        if annotations.as_object().is_some_and(|annotations| annotations.iter().all(has)) {
            return Ok(());
        }
        let patch = json!({"metadata": {"annotations": annotations}});
        send_json(&self.host.client, Method::PATCH, &format!("/api/v1/nodes/{name}"), &patch)
            .await
            .map(|_| ())
    }
}

/// Converts the planner's description of a node to the network's.
fn to_remote_node(node: &overlay::PeerNode) -> Option<RemoteNode> {
    Some(RemoteNode {
        name: node.name.clone(),
        pod_cidr: Ipv4Cidr::new(node.pod_cidr.network(), node.pod_cidr.prefix_len()).ok()?,
        pod_cidr_v6: node
            .pod_cidr_v6
            .filter(|range| (MIN_IPV6_PREFIX_LEN..127).contains(&range.prefix_len())),
        address: node.address,
        link_local: node.link_local,
        key: node.public_key.as_ref().and_then(|key| key.parse().ok()),
        endpoint: node.endpoint,
    })
}
