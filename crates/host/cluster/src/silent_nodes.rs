//! Marks nodes whose host has stopped responding ([`SILENT`]), which takes their pods out of Services.
//!
//! Pods keep serving while stead is stopped or restarted, so a broken tunnel is not enough: the host's kernel must also
//! ignore connection attempts. The mark is removed when the node responds through its tunnel again.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use apiserver::ApiServer;
use futures::future::{FutureExt, join_all};
use futures::stream::{FuturesUnordered, StreamExt};
use http::Method;
use informers::{Clients, Informers, send_json};
use k8s_openapi::api::core::v1::Node;
use network::Ipv4Cidr;
use plan_core::nodes::{JOINED, OVERLAY_CONDITION, SERVER, SILENT, condition, is_ready, is_silent};
use plan_core::objects::{annotation, name};
use plan_core::overlay::addresses::{internal_ip, pod_cidr_of};
use plan_core::{Object, Planner, World};
use planner::node_lifecycle::NodeLifecycle;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of consecutive failed checks after which a node is silent.
const MAX_FAILURES: u32 = 3;
/// A check waits this long for the tunnel, and then after each of its [`PROBES`] connection attempts.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const PROBES: usize = 3;
/// The port of cluster DNS, which every node's firewall admits on the pods' gateway.
const PROBE_PORT: u16 = 53;

/// A node to check.
struct Target {
    name: String,
    is_silent: bool,
    addresses: Vec<IpAddr>,
}

/// Checks the nodes from the server `local`. It is idle without joined nodes. Never returns.
pub async fn run(api: ApiServer, informers: Arc<Informers>, clients: Clients, local: String) {
    let client = clients.for_user(NodeLifecycle.user());
    let changed = Arc::new(Notify::new());
    let notifier = Arc::clone(&changed);
    informers.on_change(move |_, change| {
        if let Some(Object::Node(_)) = &change.new {
            notifier.notify_one();
        }
    });
    let mut failures = HashMap::<String, u32>::new();
    loop {
        let targets = targets(&informers.world(), &local);
        let started = Instant::now();
        if targets.is_empty() {
            changed.notified().await;
            continue;
        }
        let responses = join_all(targets.iter().map(|target| responds(&api, target))).await;
        let previous = std::mem::take(&mut failures);
        for (Target { name, is_silent, .. }, responds) in targets.into_iter().zip(responses) {
            // The first check decides, because a failed leader's host has been silent throughout the election.
            let count = if responds {
                0
            } else {
                previous.get(&name).map_or(MAX_FAILURES, |count| MAX_FAILURES.min(count + 1))
            };
            if (is_silent && responds) || (!is_silent && count == MAX_FAILURES) {
                let patch = json!({"metadata": {"annotations": {SILENT: (!responds).then_some("true")}}});
                match send_json(&client, Method::PATCH, &format!("/api/v1/nodes/{name}"), &patch).await {
                    Ok(_) if responds => tracing::info!("node {name} responds again"),
                    Ok(_) => tracing::warn!("node {name} does not respond: Services no longer use its pods"),
                    Err(error) => tracing::debug!("cannot record whether node {name} responds: {error}"),
                }
            }
            failures.insert(name, count);
        }
        sleep_until(started + CHECK_INTERVAL).await;
    }
}

fn targets(world: &World, local: &str) -> Vec<Target> {
    let has_overlay = world.nodes.get("", local).is_some_and(|node| {
        is_ready(node) && condition(node, OVERLAY_CONDITION).is_none_or(|broken| broken.status != "True")
    });
    let target = |node: &Arc<Node>| {
        let name = name(&node.metadata).to_owned();
        let is_silent = is_silent(node);
        if is_silent {
            // After a reboot, the kernel responds although the pods are gone.
            return Some(Target { name, is_silent, addresses: Vec::new() });
        }
        let has_tunnel = [JOINED, SERVER].iter().any(|key| annotation(&node.metadata, key).is_some());
        let host = internal_ip(node).filter(|_| has_tunnel && is_ready(node) && name != local)?;
        // A firewall between the hosts may admit only the overlay.
        let pods = pod_cidr_of(node).filter(|_| has_overlay);
        let gateway = pods
            .and_then(|pods| Ipv4Cidr::new(pods.network(), pods.prefix_len()).ok())
            .map(|pods| IpAddr::V4(pods.gateway()));
        Some(Target { name, is_silent, addresses: gateway.into_iter().chain([host]).collect() })
    };
    world.nodes.iter().filter_map(target).collect()
}

/// Returns whether the node's agent or its kernel responds.
async fn responds(api: &ApiServer, target: &Target) -> bool {
    let mut probes = FuturesUnordered::from_iter([api.ping_node(&target.name).boxed()]);
    // Each wait starts after its probe, so a stall of this process is not taken for silence.
    for _ in 0..=PROBES {
        let response = async {
            if !probes.by_ref().any(std::future::ready).await {
                std::future::pending::<()>().await;
            }
        };
        if timeout(PROBE_INTERVAL, response).await.is_ok() {
            return true;
        }
        probes.extend(target.addresses.iter().map(|address| accepts_or_refuses(*address).boxed()));
    }
    false
}

async fn accepts_or_refuses(address: IpAddr) -> bool {
    TcpStream::connect((address, PROBE_PORT))
        .await
        .err()
        .is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused)
}
