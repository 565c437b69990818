//! The way to pods of other machines: what `planner::overlay` says of the nodes, as links of the pods' network.
//!
//! One loop wakes when a Node changes. While there is no other machine, that is all. It also tells the others what they
//! need to know of this one, as annotations of its own Node.

use std::net::SocketAddrV4;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apimachinery::time::format_seconds;
use client::send_json;
use http::Method;
use jiff::Timestamp;
use network::{Ipv4Cidr, NetworkError, OverlayStatus, RemoteNode};
use planner::Object;
use planner::overlay::{self, ENDPOINT, OverlayConfig, PUBLIC_KEY};
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::host::{Host, lock, now};

/// The pause after the kernel or the API refused; it doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// How often WireGuard is asked whom it has heard of, which it tells nobody by itself.
const HANDSHAKE_POLL_INTERVAL: Duration = Duration::from_mins(1);
/// After how many seconds without a new key two machines do not reach each other: they agree on one every two minutes.
const HANDSHAKE_TIMEOUT: u64 = 240;

/// What the rest of the node may know of the others.
#[derive(Default)]
pub(crate) struct OverlayHandle {
    wake: Arc<Notify>,
    /// Why pods of some machines cannot be reached.
    problems: Mutex<Vec<String>>,
    routes_changed: Notify,
}

impl OverlayHandle {
    /// The same, as [`planner::nodes::OVERLAY_CONDITION`] says it.
    pub(crate) fn problems(&self) -> Option<String> {
        let problems = lock(&self.problems).join("\n");
        Some(problems).filter(|problems| !problems.is_empty())
    }

    /// Makes the loop check its routes, which the kernel deletes together with an address.
    pub(crate) fn routes_changed(&self) {
        self.routes_changed.notify_one();
    }
}

/// Keeps the links current, for ever.
pub(crate) async fn run(host: Arc<Host>) {
    let waker = Arc::clone(&host.overlay.wake);
    host.informers.on_change(move |_, change| {
        if matches!(change.new.as_ref().or(change.old.as_ref()), Some(Object::Node(_))) {
            waker.notify_one();
        }
    });
    let mut reconciler =
        Reconciler { host, applied: None, status: OverlayStatus::default(), configured_at: None };
    let mut backoff = INITIAL_BACKOFF;
    loop {
        match reconciler.reconcile().await {
            Ok(()) => {
                backoff = INITIAL_BACKOFF;
                reconciler.wait_for_change().await;
            }
            Err(error) => {
                tracing::warn!("pods of other machines: {error}");
                reconciler.report_problems(vec![error]);
                tokio::select! {
                    () = reconciler.wait_for_change() => {}
                    () = sleep(backoff) => {}
                }
                backoff = (backoff * 2).min(MAX_BACKOFF);
            }
        }
    }
}

struct Reconciler {
    host: Arc<Host>,
    /// What the network has been told.
    applied: Option<OverlayConfig>,
    /// And what came of it.
    status: OverlayStatus,
    /// When there were links for the first time, in seconds since 1970.
    configured_at: Option<u64>,
}

impl Reconciler {
    /// Waits until something may be different.
    async fn wait_for_change(&mut self) {
        let handle = &self.host.overlay;
        let has_peers = self.applied.as_ref().is_some_and(|desired| !desired.peers.is_empty());
        tokio::select! {
            () = handle.wake.notified() => {}
            () = sleep(HANDSHAKE_POLL_INTERVAL), if self.status.wireguard.is_some() => {}
            () = handle.routes_changed.notified(), if has_peers => self.applied = None,
        }
    }

    /// Makes the links what the nodes say now, and says what this one has to say.
    async fn reconcile(&mut self) -> Result<(), String> {
        let desired = overlay::overlay_config(&self.host.informers.world(), &self.host.config.name);
        if self.applied.as_ref() != Some(&desired) {
            self.applied = None;
            self.status = self.apply(&desired).await.map_err(|error| error.to_string())?;
            self.configured_at = Some(self.configured_at.unwrap_or_else(|| now().as_second().unsigned_abs()));
            self.applied = Some(desired);
        }
        self.report_problems(self.problems().await);
        self.publish_endpoint().await.map_err(|error| error.to_string())
    }

    /// What is wrong with single machines.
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
                        "node {} has not answered by WireGuard since {}: see whether it runs, and let UDP port {port} \
                         through to one of the two machines",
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

    /// The node's status says what is wrong.
    fn report_problems(&self, problems: Vec<String>) {
        let mut reported = lock(&self.host.overlay.problems);
        if *reported != problems {
            *reported = problems;
            self.host.status_changed.notify_one();
        }
    }

    /// Writes down where this machine's WireGuard is, where that is news.
    async fn publish_endpoint(&self) -> Result<(), kube::Error> {
        let Some((key, port)) = self.status.wireguard else { return Ok(()) };
        let endpoint = SocketAddrV4::new(self.host.host_network.node_address(), port);
        let annotations = json!({PUBLIC_KEY: key.to_string(), ENDPOINT: endpoint.to_string()});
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

/// What the network is to know of another machine.
fn to_remote_node(node: &overlay::PeerNode) -> Option<RemoteNode> {
    Some(RemoteNode {
        name: node.name.clone(),
        pod_cidr: Ipv4Cidr::new(node.pod_cidr.network, node.pod_cidr.prefix_len).ok()?,
        address: node.address,
        key: node.public_key.as_ref().and_then(|key| key.parse().ok()),
        endpoint: node.endpoint,
    })
}
