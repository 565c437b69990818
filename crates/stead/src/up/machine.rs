//! A machine that runs pods for a stead elsewhere: the parts of `stead up` without API, controllers and store.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use client::{Clients, Informers};
use network::Ipv4Cidr;
use planner::Object;
use tokio::sync::{Notify, watch};

use super::parts::Place;
use super::{Next, Running, advise, parts, reach, say_ready};
use crate::instance::Instance;
use crate::join::{self, Invitation, Membership, Servers};
use crate::node_link;
use crate::settings::InForce;

/// Joins, if this machine has not yet, and runs pods until the server does not know it any more.
pub(super) async fn run(
    asked: &InForce,
    instance: &Instance,
    running: &Running,
    (invitation, in_background): (Option<&Invitation>, bool),
) -> Result<Next> {
    let settings = &asked.settings;
    let name = parts::node_name(settings.node_name.as_deref(), instance)?;
    let held = if instance.has_joined() { Some(Membership::open(instance).await?) } else { None };
    let known = match &held {
        Some(membership) => membership.check().await.map(|()| true),
        None => Ok(false),
    };
    let (membership, is_new) = match (held, known, invitation) {
        (Some(membership), Ok(_), _) => (membership, false),
        (_, _, Some(invitation)) => (join::enter(invitation, &name, instance).await?, true),
        (_, Err(error), None) => return Err(error),
        (None, Ok(_), None) => bail!("this machine has not joined"),
    };
    let started = match invitation.filter(|invitation| invitation.as_server) {
        Some(invitation) => match reach::outward(settings.listen) {
            Ok(address) => join::become_server(invitation, &membership, instance, address).await,
            Err(error) => Err(error),
        },
        None => start(asked, instance, running, &membership, None).await.map(|()| None),
    };
    match started {
        Ok(Some(advice)) => advise(in_background, advice),
        Ok(None) => {}
        Err(error) => {
            if is_new {
                membership.leave().await.unwrap_or_else(|left| tracing::warn!("{left:#}"));
                instance.forget_membership()?;
            }
            return Err(error);
        }
    }
    asked.remember(instance)?;
    if instance.is_one_of_servers() {
        return Ok(Next::Again);
    }
    let (node, server) = (&membership.node, &membership.server);
    say_ready(in_background, running, &server.to_string(), &format!("{node}, a node of {server}"));
    tokio::select! {
        () = membership.renew() => {}
        () = membership.removed.cancelled() => tracing::warn!(
            "node {node} was removed from {server}: join again with a new token, or {}",
            instance.purge_advice()
        ),
    }
    Ok(Next::End)
}

/// What a machine has besides that is one of several servers.
pub(super) struct OwnApi {
    /// Where others reach it.
    pub(super) address: SocketAddr,
    /// Asks as the parts that a single server has.
    pub(super) clients: Clients,
    /// Whether it is the one that answers.
    pub(super) answers: watch::Receiver<bool>,
}

/// Starts the node with DNS.
pub(super) async fn start(
    asked: &InForce,
    instance: &Instance,
    running: &Running,
    membership: &Membership,
    own: Option<OwnApi>,
) -> Result<()> {
    let settings = &asked.settings;
    let services = match (membership.service_cidr().await, instance.service_cidr()?) {
        (Ok(range), _) | (Err(_), Some(range)) => range,
        (Err(error), None) => return Err(error),
    };
    // A server that is away has been asked before.
    let others = membership.others().await.unwrap_or_default();
    let client = membership.client.clone();
    // The server knows which ranges are free.
    let is_known = asked.is_pod_cidr_known();
    let pods =
        if is_known { settings.pod_cidr } else { node::wait_for_pod_cidr(&client, &membership.node).await? };
    check_range(pods, services, &others)?;
    instance.remember_service_cidr(services)?;
    let towards_others = || match &own {
        Some(own) => reach::listening(own.address),
        None => network::address_towards(membership.server.host()),
    };
    let host_ip = settings.node_ip.or_else(towards_others);
    let host_ip = host_ip.context("this machine has no address of its own: name it with --node-ip")?;
    let api_port = own.as_ref().map(|own| own.address.port());
    // Its own API is asked itself, wherever the others are.
    let servers = own.is_none().then(|| membership.servers.clone());
    let (clients, tells_of_services) = match own {
        Some(own) => (own.clients, own.answers),
        None => (Clients::shared(client.clone()), watch::Sender::new(false).subscribe()),
    };
    let place = Place { name: &membership.node, host_ip, tells_of_services };
    let (node, informers) =
        parts::start_member((asked, pods), instance, running, (client.clone(), clients, api_port), place)
            .await?;
    running.clients.spawn_until_stop(node_link::answer(client, node));
    running.clients.spawn_until_stop(follow_servers(informers, instance.clone(), servers));
    Ok(())
}

/// Keeps where the servers are, for ever.
async fn follow_servers(informers: Arc<Informers>, instance: Instance, servers: Option<Servers>) {
    let news = Arc::new(Notify::new());
    let tell = Arc::clone(&news);
    informers.on_change(move |_, change| {
        if let (Some(Object::Node(_)), _) | (_, Some(Object::Node(_))) = (&change.old, &change.new) {
            tell.notify_one();
        }
    });
    let mut known = Vec::new();
    loop {
        let now = planner::nodes::server_addresses(&informers.world());
        // A server that is alone says nothing.
        if !now.is_empty() && now != known {
            if let Some(servers) = &servers {
                servers.learn(&now);
            }
            if let Err(error) = instance.remember_servers(&now) {
                tracing::warn!("cannot keep where the servers are: {error:#}");
            }
            known = now;
        }
        news.notified().await;
    }
}

/// Every machine has a range of its own.
fn check_range(pods: Ipv4Cidr, services: Ipv4Cidr, others: &[(String, Ipv4Cidr)]) -> Result<()> {
    let choose = "choose another one with --pod-cidr";
    if pods.overlaps(services.network(), services.prefix_len()) {
        bail!("this machine's range of pods {pods} overlaps the range of services {services}: {choose}");
    }
    let other = others.iter().find(|(_, range)| pods.overlaps(range.network(), range.prefix_len()));
    if let Some((name, range)) = other {
        bail!("this machine's range of pods {pods} overlaps {range}, which node {name} has: {choose}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_that_somebody_has_is_refused_with_whose_it_is() {
        let range = |text: &str| text.parse::<Ipv4Cidr>().unwrap();
        let others = [("a".to_owned(), range("10.42.0.0/24"))];
        let check =
            |pods| check_range(range(pods), range("10.43.0.0/16"), &others).map_err(|e| e.to_string());
        assert_eq!(check("10.42.1.0/24"), Ok(()));
        assert!(check("10.42.0.0/16").unwrap_err().contains("overlaps 10.42.0.0/24, which node a has"));
        assert!(check("10.43.1.0/24").unwrap_err().contains("the range of services 10.43.0.0/16"));
    }
}
