//! A worker node of a remote server: `stead up` without the API server, controllers and store.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use apiserver::pki::Pki;
use cli::console::warn_user;
use client::{Clients, Informers};
use cluster::advertise;
use cluster::join::{self, JoinConfig, Membership, Servers};
use cluster::kubelet::Issuer;
use cluster::settings::EffectiveSettings;
use datadir::Instance;
use network::Ipv4Cidr;
use planner::Object;
use tokio::sync::{Notify, watch};

use super::components::NodeIdentity;
use super::{Components, ExitAction, announce_ready, components};
use crate::node_link;

/// Joins the cluster if necessary, and runs pods until the node is removed.
pub(super) async fn run(
    effective: &EffectiveSettings,
    instance: &Instance,
    components: &Components,
    (join_config, in_background): (Option<&JoinConfig>, bool),
) -> Result<ExitAction> {
    let settings = &effective.settings;
    let name = datadir::node_name(settings.node_name.as_deref(), instance)?;
    let existing = if instance.has_joined() { Some(Membership::open(instance).await?) } else { None };
    let checked = match &existing {
        Some(membership) => membership.check().await.map(|()| true),
        None => Ok(false),
    };
    let (membership, is_new) = match (existing, checked, join_config) {
        (Some(membership), Ok(_), _) => (membership, false),
        (_, _, Some(join_config)) => (join::bootstrap_node(join_config, &name, instance).await?, true),
        (_, Err(error), None) => return Err(error),
        (None, Ok(_), None) => bail!("this machine has not joined"),
    };
    let started = match join_config.filter(|join_config| join_config.as_server) {
        Some(join_config) => match advertise::advertise_address(settings.listen) {
            Ok(address) => join::become_server(join_config, &membership, instance, address).await,
            Err(error) => Err(error),
        },
        None => start(effective, instance, components, &membership, None).await.map(|()| None),
    };
    match started {
        Ok(Some(advice)) => warn_user(in_background, advice),
        Ok(None) => {}
        Err(error) => {
            if is_new {
                membership.leave().await.unwrap_or_else(|leave_error| tracing::warn!("{leave_error:#}"));
                instance.remove_membership()?;
            }
            return Err(error);
        }
    }
    effective.save(instance)?;
    if instance.is_ha_server() {
        return Ok(ExitAction::Restart);
    }
    let (node, server) = (&membership.node, &membership.server);
    announce_ready(in_background, components, &server.to_string(), &format!("{node}, a node of {server}"));
    tokio::select! {
        () = membership.renew() => {}
        () = membership.removed.cancelled() => tracing::warn!(
            "node {node} was removed from {server}: join again with a new token, or {}",
            instance.purge_advice()
        ),
    }
    Ok(ExitAction::Exit)
}

/// The local API server of a node that is also one of several servers.
pub(super) struct LocalApi {
    /// The API server's address.
    pub(super) address: SocketAddr,
    /// Clients with the component identities that a standalone server uses.
    pub(super) clients: Clients,
    /// Whether this server is the serving leader.
    pub(super) serving: watch::Receiver<bool>,
    /// The server's certificates.
    pub(super) pki: Arc<Pki>,
}

/// Starts the node with DNS.
pub(super) async fn start(
    effective: &EffectiveSettings,
    instance: &Instance,
    components: &Components,
    membership: &Membership,
    local_api: Option<LocalApi>,
) -> Result<()> {
    let settings = &effective.settings;
    let services = match (membership.service_cidr().await, instance.service_cidr()?) {
        (Ok(range), _) | (Err(_), Some(range)) => range,
        (Err(error), None) => return Err(error),
    };
    // If the server is unreachable, rely on the check from an earlier start.
    let others = membership.other_pod_cidrs().await.unwrap_or_default();
    let client = membership.client.clone();
    // The server allocates a free CIDR unless one is configured.
    let is_known = effective.is_pod_cidr_known();
    let pods =
        if is_known { settings.pod_cidr } else { node::wait_for_pod_cidr(&client, &membership.node).await? };
    check_pod_cidr(pods, services, &others)?;
    instance.save_service_cidr(services)?;
    let detect_ip = || match &local_api {
        Some(local_api) => advertise::advertise_ip(local_api.address),
        None => network::address_towards(membership.server.host()),
    };
    let host_ip = settings.node_ip.or_else(detect_ip);
    let host_ip = host_ip.context("cannot detect this node's address: specify it with --node-ip")?;
    let api_port = local_api.as_ref().map(|local_api| local_api.address.port());
    // A server always connects to its own API, so its client needs no updates.
    let servers = local_api.is_none().then(|| membership.servers.clone());
    let issuer = match &local_api {
        Some(local_api) => Issuer::Local(Arc::clone(&local_api.pki)),
        None => Issuer::Api { kubeconfig: instance.kubeconfig() },
    };
    let (clients, publishes_service_status) = match local_api {
        Some(local_api) => (local_api.clients, local_api.serving),
        None => (Clients::shared(client.clone()), watch::Sender::new(false).subscribe()),
    };
    let kubeconfig = if instance.is_ha_server() { instance.node_kubeconfig() } else { instance.kubeconfig() };
    let clients = clients.with_witnesses(join::witnesses(kubeconfig));
    let identity = NodeIdentity { name: &membership.node, host_ip, publishes_service_status };
    let (node, informers) = components::start_member(
        (effective, pods),
        instance,
        components,
        (client.clone(), clients, api_port),
        identity,
    )
    .await?;
    components::start_kubelet_port(node.clone(), issuer, components);
    let history = instance.is_ha_server().then(|| history::History::new(instance.history()));
    components.clients.spawn_until_stop(node_link::serve_tunnel(client, node, history));
    membership.set_informers(&informers);
    components.clients.spawn_until_stop(track_servers(informers, instance.clone(), servers));
    Ok(())
}

/// Watches Nodes and saves the servers' addresses. Never returns.
async fn track_servers(informers: Arc<Informers>, instance: Instance, servers: Option<Servers>) {
    let changed = Arc::new(Notify::new());
    let notifier = Arc::clone(&changed);
    informers.on_change(move |_, change| {
        if let (Some(Object::Node(_)), _) | (_, Some(Object::Node(_))) = (&change.old, &change.new) {
            notifier.notify_one();
        }
    });
    let mut known = Vec::new();
    loop {
        let current = planner::nodes::server_addresses(&informers.world());
        // A standalone server publishes no addresses.
        if !current.is_empty() && current != known {
            if let Some(servers) = &servers {
                servers.update(&current);
            }
            if let Err(error) = instance.save_servers(&current) {
                tracing::warn!("cannot save the server addresses: {error:#}");
            }
            known = current;
        }
        changed.notified().await;
    }
}

/// Checks that the pod CIDR overlaps neither the service CIDR nor another node's.
fn check_pod_cidr(pods: Ipv4Cidr, services: Ipv4Cidr, others: &[(String, Ipv4Cidr)]) -> Result<()> {
    let hint = "choose another one with --pod-cidr";
    if pods.overlaps(services.network(), services.prefix_len()) {
        bail!("this node's pod CIDR {pods} overlaps the service CIDR {services}: {hint}");
    }
    let other = others.iter().find(|(_, range)| pods.overlaps(range.network(), range.prefix_len()));
    if let Some((name, range)) = other {
        bail!("this node's pod CIDR {pods} overlaps {range}, which node {name} has: {hint}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_pod_cidr_is_rejected_with_its_owner() {
        let range = |text: &str| text.parse::<Ipv4Cidr>().unwrap();
        let others = [("a".to_owned(), range("10.42.0.0/24"))];
        let check =
            |pods| check_pod_cidr(range(pods), range("10.43.0.0/16"), &others).map_err(|e| e.to_string());
        assert_eq!(check("10.42.1.0/24"), Ok(()));
        assert!(check("10.42.0.0/16").unwrap_err().contains("overlaps 10.42.0.0/24, which node a has"));
        assert!(check("10.43.1.0/24").unwrap_err().contains("the service CIDR 10.43.0.0/16"));
    }
}
