//! Involves the other nodes in a reset. They may have pods and volumes of which the remaining server knows nothing.
//!
//! The reset marks each node on which stead runs, as a restore marks all ([`plan_core::state_restore`]). If a marked
//! node does not connect, no pod starts until the user continues without it.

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
use plan_core::nodes::{is_out_of_service, is_witness, kubelet_addresses};
use plan_core::objects::{annotation, name};
use plan_core::state_restore::UNCONFIRMED;
use plan_core::takeover::Presence;
use serde_json::json;
use stead_console::outln;
use tokio::time::{Instant, sleep, timeout};

use crate::presence::{self, Target};

/// The timeout for the API, which may have no quorum.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// A probe takes 3 s, so one that starts then ends just after [`LIST_TIMEOUT`], and need not be repeated.
const PROBE_DELAY: Duration = Duration::from_millis(2100);
/// The time for a running node to connect and renew its lease.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(25);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The address of each node's kubelet API.
pub(super) type Addresses = BTreeMap<String, SocketAddr>;

/// Returns the Nodes, or `None` if the API is unavailable.
pub(super) async fn list(instance: &Instance) -> Option<Vec<Node>> {
    let api = Api::<Node>::all(cli::client(&instance.kubeconfig()).await.ok()?);
    Some(timeout(LIST_TIMEOUT, api.list(&ListParams::default())).await.ok()?.ok()?.items)
}

/// Returns the addresses of the nodes' kubelet APIs, and the results of `probe` for them. They are from the API, or
/// else as this server last saw them. In that case the probe overlaps with the wait for the API.
pub(super) async fn probe_addresses<P: Future>(
    instance: &Instance,
    probe: impl Fn(Addresses) -> P,
) -> Result<(Addresses, Vec<P::Output>)> {
    let wait = async {
        let addresses = match list(instance).await {
            Some(nodes) => kubelet_addresses(&nodes),
            None => instance.node_addresses()?,
        };
        Ok((addresses.clone(), addresses))
    };
    let expected = || async {
        sleep(PROBE_DELAY).await;
        instance.node_addresses().ok()
    };
    cli::probe_during(wait, expected, probe).await
}

/// Returns the addresses as this server last saw them, after the pause that separates two probes.
pub(super) async fn saved_addresses(instance: &Instance) -> Option<Addresses> {
    sleep(POLL_INTERVAL).await;
    instance.node_addresses().ok()
}

/// Returns the names of the nodes on which stead runs.
pub(super) async fn find_running(nodes: Addresses) -> BTreeSet<String> {
    let probes = nodes.into_iter().map(async |(name, kubelet)| {
        let presence = presence::probe(Target { kubelet, is_member: false }).await;
        (presence == Presence::Running).then_some(name)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// Waits for the nodes that a reset has marked, and returns those that do not connect. Those that are `given_up`, and a
/// witness, which has neither pods nor volumes, lose their marks instead.
///
/// # Errors
///
/// Fails if the API stays unavailable.
pub async fn await_unconnected(client: kube::Client, given_up: &BTreeSet<String>) -> Result<Vec<String>> {
    let nodes = Api::<Node>::all(client.clone());
    let leases = Api::<Lease>::namespaced(client, LEASE_NAMESPACE);
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    let mut has_reported = false;
    loop {
        let unconnected = find_unconnected(&nodes, &leases).await;
        let is_late = Instant::now() > deadline;
        match unconnected {
            Ok(unconnected) if unconnected.is_empty() => return Ok(Vec::new()),
            Ok(unconnected) if is_late => return unmark(&nodes, &unconnected, given_up).await,
            Ok(unconnected) if !std::mem::replace(&mut has_reported, true) => {
                let names = Vec::from_iter(unconnected.iter().map(|node| name(&node.metadata)));
                outln!("waiting for these nodes to report their pods and volumes: {}", names.join(", "));
            }
            // The server restarts when a former one rejoins.
            Err(error) if is_late => return Err(error).context("cannot list the nodes"),
            _ => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn find_unconnected(nodes: &Api<Node>, leases: &Api<Lease>) -> kube::Result<Vec<Node>> {
    let leases = leases.list(&ListParams::default()).await?.items;
    // A restore deletes the leases, so its marks stay.
    let is_unconnected = |node: &Node| {
        annotation(&node.metadata, UNCONFIRMED).is_some()
            && !is_out_of_service(node)
            && leases
                .iter()
                .any(|lease| lease.metadata.name == node.metadata.name && has_later_contact(lease))
    };
    let nodes = nodes.list(&ListParams::default()).await?.items;
    Ok(nodes.into_iter().filter(is_unconnected).collect())
}

/// Returns the names of the nodes that keep their marks.
async fn unmark(nodes: &Api<Node>, unconnected: &[Node], given_up: &BTreeSet<String>) -> Result<Vec<String>> {
    let patch = Patch::Merge(json!({"metadata": {"annotations": {UNCONFIRMED: null}}}));
    let mut marked = Vec::new();
    for node in unconnected {
        let name = name(&node.metadata);
        if is_witness(node) || given_up.contains(name) {
            nodes.patch(name, &PatchParams::default(), &patch).await?;
        } else {
            marked.push(name.to_owned());
        }
    }
    Ok(marked)
}

/// Explains why no pod starts while a node keeps its mark.
pub fn describe_unconnected(node: &str) -> String {
    format!(
        "stead ran on node {node} during the reset, but has not connected to this server, so it may have newer \
         volumes and running pods: no pod starts until it connects"
    )
}
