//! A worker node of a remote server: `stead up` without the API server, controllers and store.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use apiserver::pki::Pki;
use cluster::join::{self, JoinConfig, Membership, Servers};
use cluster::kubelet::Issuer;
use cluster::settings::{EffectiveSettings, Ranges};
use cluster::{advertise, dual_stack, node_network};
use datadir::{Instance, Role};
use informers::{Clients, Informers};
use network::Ipv4Cidr;
use plan_core::Object;
use stead_console::warn_user;
use tokio::sync::{Notify, watch};

use super::components::{self, NodeIdentity};
use super::{Components, ExitAction, announce_ready};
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
    let is_obsolete = match join_config {
        Some(join_config) => join::needs_new_credentials(instance, join_config).await?,
        None => false,
    };
    let existing = if instance.role().is_agent() && !is_obsolete {
        Some(Membership::open(instance).await?)
    } else {
        None
    };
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
    if instance.role() == Role::Server {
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
    /// The API server's advertised address.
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
    let client = membership.client.clone();
    cluster::upgrade::check_cluster(instance, &client).await?;
    let pods = resolve_pod_cidr(effective, instance, membership).await?;
    let detect_ip = || match &local_api {
        Some(local_api) => Some(local_api.address.ip()),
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
    let kubeconfig =
        if instance.role() == Role::Server { instance.node_kubeconfig() } else { instance.kubeconfig() };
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
    let control_plane =
        plan_core::servers::Servers::from_nodes(informers.world().nodes.iter().map(|node| &**node));
    if let Some(warning) = cluster::fencing::warning(control_plane, settings, instance).await {
        let _ = components.fencing_warning.set(warning);
    }
    let history = (instance.role() == Role::Server).then(|| history::History::new(instance.history()));
    components.clients.spawn_until_stop(node_link::serve_tunnel(client, node, history));
    membership.set_informers(&informers);
    components.clients.spawn_until_stop(track_servers(informers, instance.clone(), servers));
    Ok(())
}

/// Checks this node's ranges against the cluster's, saves them, and returns the IPv4 pod CIDR.
async fn resolve_pod_cidr(
    effective: &EffectiveSettings,
    instance: &Instance,
    membership: &Membership,
) -> Result<Ipv4Cidr> {
    let services = match (membership.service_cidr().await, instance.service_cidr()?) {
        (Ok(ranges), _) => ranges,
        (Err(_), Some(v4)) => Ranges { v4, v6: None },
        (Err(error), None) => return Err(error),
    };
    // If the server is unreachable, rely on the check from an earlier start.
    let mut others = node_network::list(&membership.client).await.unwrap_or_default();
    others.retain(|node| node.name != membership.node);
    let mut pods = effective.settings.pod_cidr;
    // The server allocates a free CIDR unless one is configured.
    if !effective.is_pod_cidr_known() {
        pods.v4 = node::wait_for_pod_cidr(&membership.client, &membership.node).await?;
    }
    node_network::check_pod_cidr(pods, services, &others)?;
    dual_stack::check_families(instance, &effective.settings, services)?;
    instance.save_service_cidr(services.v4)?;
    instance.save_pod_cidr_v6(pods.v6.or(instance.pod_cidr_v6()?))?;
    Ok(pods.v4)
}

/// Watches Nodes and saves their addresses. Never returns.
async fn track_servers(informers: Arc<Informers>, instance: Instance, servers: Option<Servers>) {
    let changed = Arc::new(Notify::new());
    let notifier = Arc::clone(&changed);
    informers.on_change(move |_, change| {
        if let (Some(Object::Node(_)), _) | (_, Some(Object::Node(_))) = (&change.old, &change.new) {
            notifier.notify_one();
        }
    });
    let mut known = Vec::new();
    let mut known_nodes = BTreeMap::new();
    loop {
        let current = plan_core::nodes::server_addresses(&informers.world());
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
        // Only a server can take over.
        if servers.is_none() {
            let nodes =
                plan_core::nodes::kubelet_addresses(informers.world().nodes.iter().map(|node| &**node));
            if !nodes.is_empty() && nodes != known_nodes {
                if let Err(error) = instance.save_node_addresses(&nodes) {
                    tracing::warn!("cannot save the node addresses: {error:#}");
                }
                known_nodes = nodes;
            }
        }
        changed.notified().await;
    }
}
