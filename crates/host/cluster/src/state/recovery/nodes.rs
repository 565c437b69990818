//! Involves the other nodes in a reset. They may have pods and volumes of which the remaining server knows nothing.
//!
//! The reset marks each node on which stead runs, as a restore marks all ([`plan_core::state_restore`]). A marked node
//! that does not connect loses its mark, because an unreachable node must not block a takeover.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use datadir::Instance;
use futures::future::join_all;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams, Patch, PatchParams};
use plan_core::fencing::{LEASE_NAMESPACE, has_later_contact};
use plan_core::nodes::{is_out_of_service, kubelet_addresses};
use plan_core::objects::{annotation, name};
use plan_core::state_restore::UNCONFIRMED;
use plan_core::takeover::Presence;
use serde_json::json;
use stead_console::outln;
use tokio::time::{Instant, sleep, timeout};

use crate::presence::{self, Target};

/// The timeout for the API, which may have no quorum.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for a running node to connect and renew its lease.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(25);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the Nodes, or `None` if the API is unavailable.
pub(super) async fn list(instance: &Instance) -> Option<Vec<Node>> {
    let api = Api::<Node>::all(cli::client(&instance.kubeconfig()).await.ok()?);
    Some(timeout(LIST_TIMEOUT, api.list(&ListParams::default())).await.ok()?.ok()?.items)
}

/// Returns the addresses of the nodes' kubelet APIs: from the API, or else as this server last saw them.
pub(super) async fn addresses(instance: &Instance) -> Result<BTreeMap<String, SocketAddr>> {
    match list(instance).await {
        Some(nodes) => Ok(kubelet_addresses(&nodes)),
        None => instance.node_addresses(),
    }
}

/// Returns the names of the nodes on which stead runs.
pub(super) async fn find_running(nodes: &[Node]) -> BTreeSet<String> {
    let probes = kubelet_addresses(nodes).into_iter().map(async |(name, kubelet)| {
        let presence = presence::probe(Target { kubelet, is_member: false }).await;
        (presence == Presence::Running).then_some(name)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// Waits until the nodes that a reset has marked have connected, and removes the marks of those that do not.
///
/// # Errors
///
/// Fails if the API stays unavailable.
pub async fn skip_unconnected(client: kube::Client) -> Result<()> {
    let nodes = Api::<Node>::all(client.clone());
    let leases = Api::<Lease>::namespaced(client, LEASE_NAMESPACE);
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    let mut has_reported = false;
    loop {
        let unconnected = find_unconnected(&nodes, &leases).await;
        let is_late = Instant::now() > deadline;
        match unconnected {
            Ok(names) if names.is_empty() => return Ok(()),
            Ok(names) if is_late => return unmark(&nodes, &names).await,
            Ok(names) if !std::mem::replace(&mut has_reported, true) => {
                outln!("waiting for these nodes to report their pods and volumes: {}", names.join(", "));
            }
            // The server restarts when a former one rejoins.
            Err(error) if is_late => return Err(error).context("cannot list the nodes"),
            _ => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn find_unconnected(nodes: &Api<Node>, leases: &Api<Lease>) -> kube::Result<Vec<String>> {
    let leases = leases.list(&ListParams::default()).await?.items;
    // A restore deletes the leases, so its marks stay.
    let is_unconnected = |node: &&Node| {
        annotation(&node.metadata, UNCONFIRMED).is_some()
            && !is_out_of_service(node)
            && leases
                .iter()
                .any(|lease| lease.metadata.name == node.metadata.name && has_later_contact(lease))
    };
    let nodes = nodes.list(&ListParams::default()).await?.items;
    Ok(nodes.iter().filter(is_unconnected).map(|node| name(&node.metadata).to_owned()).collect())
}

async fn unmark(nodes: &Api<Node>, names: &[String]) -> Result<()> {
    for name in names {
        let patch = Patch::Merge(json!({"metadata": {"annotations": {UNCONFIRMED: null}}}));
        nodes.patch(name, &PatchParams::default(), &patch).await?;
        outln!(
            "warning: stead runs on node {name}, but has not connected to this server: it may have newer volumes, and \
             pods that then run twice"
        );
    }
    Ok(())
}
