//! The notices about self-fencing that a starting node prints.

use anyhow::Result;
use datadir::{Instance, Role};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams};
use plan_core::fencing::{
    AUTO_FAILOVER, AUTO_FAILOVER_DEPLOYMENTS, AUTO_FENCE_TIMEOUT, LEASE_NAMESPACE, fence_timeout,
};
use plan_core::nodes::SERVER;
use plan_core::objects::{annotation, name};
use plan_core::servers::{FENCING_IN_PAIR, Servers};

use crate::join::Membership;
use crate::settings::Settings;

/// Returns a warning if the cluster has two `servers` without a witness, and a node that fences itself.
pub async fn warning(
    servers: Option<Servers>,
    settings: &Settings,
    instance: &Instance,
) -> Option<&'static str> {
    servers.filter(Servers::is_pair)?;
    if settings.fence_after.is_some() {
        return Some(FENCING_IN_PAIR);
    }
    // A worker cannot list the leases of others.
    if instance.role() != Role::Server {
        return None;
    }
    let leases = Api::<Lease>::namespaced(cli::client(&instance.kubeconfig()).await.ok()?, LEASE_NAMESPACE);
    let leases = leases.list(&ListParams::default()).await.ok()?.items;
    let own = instance.node_name().ok()?;
    let is_fencing = |lease: &Lease| lease.metadata.name != own && fence_timeout(lease).is_some();
    leases.iter().any(is_fencing).then_some(FENCING_IN_PAIR)
}

/// Returns what `--auto-failover` has changed. On a witness that had joined before it changes nothing, because a
/// service manager may repeat the command line at every boot.
///
/// # Errors
///
/// Fails if the Nodes cannot be listed.
pub async fn describe_auto_failover(membership: &Membership) -> Result<String> {
    let witness = &membership.node;
    let nodes = Api::<Node>::all(membership.client.clone()).list(&ListParams::default()).await?.items;
    let has = |node: &Node, key| annotation(&node.metadata, key).is_some();
    if !nodes.iter().any(|node| name(&node.metadata) == witness && has(node, AUTO_FAILOVER)) {
        return Ok(format!(
            "this witness has joined already, and automatic failover is off: run `stead annotate node {witness} \
             {AUTO_FAILOVER}=true {AUTO_FAILOVER_DEPLOYMENTS}=true` on a server"
        ));
    }
    let has_two_servers = nodes.iter().filter(|node| has(node, SERVER)).count() > 1;
    let workloads = match nodes.iter().any(|node| has(node, AUTO_FAILOVER_DEPLOYMENTS)) {
        true => "Deployments and StatefulSets with one replica",
        false => "StatefulSets with one replica",
    };
    Ok(format!(
        "automatic failover {}: a node kills its pods after {} s without contact, also while its stead is stopped, and \
         {workloads} then continue on their standby copies, without the last writes; `stead annotate \
         node {witness} {AUTO_FAILOVER}-` turns it off",
        if has_two_servers { "is on" } else { "begins when a second server has joined" },
        AUTO_FENCE_TIMEOUT.as_secs()
    ))
}
