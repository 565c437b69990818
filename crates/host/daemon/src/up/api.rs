//! Creates the API server on an open store, and publishes its endpoints.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use apimachinery::inject::{Clock, Random};
use apimachinery::status::Status;
use apiserver::ApiServer;
use apiserver::audit::AuditLog;
use apiserver::pki::Pki;
use cluster::settings::Ranges;
use cluster::state::State;
use datadir::Instance;
use jiff::Timestamp;
use network::{AddressWatch, Ipv4Cidr};
use store::Encrypted;
use tokio::net::TcpListener;

use super::{Components, memory};
use crate::node_link::NodeLink;

const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Creates and bootstraps the API server, and starts its background tasks. Log and exec requests for the local node go
/// through `link`. Also returns the store layer that encrypts Secrets.
pub(super) async fn open(
    instance: &Instance,
    services: Ranges,
    (state, pki): (&Arc<State>, &Pki),
    components: &Components,
    link: &NodeLink,
    audit_log: Option<AuditLog>,
) -> Result<(ApiServer, Arc<Encrypted>)> {
    cluster::upgrade::check_state(instance, &*state.store()).await?;
    let encrypted =
        Encrypted::open(state.store(), registry::encrypted_prefixes(), &instance.encryption_keys()).await?;
    let encrypted = Arc::new(encrypted);
    let api = ApiServer::new(apiserver::Config {
        store: Arc::clone(&encrypted) as _,
        service_cidr: services.to_string(),
        streams: Arc::new(link.clone()),
        tokens: pki.tokens(),
        clock: Clock::new(Timestamp::now),
        random: Random::new(rand::random),
    });
    if let Some(log) = audit_log {
        api.set_audit_log(log);
    }
    let _ = components.api.set((api.clone(), Arc::clone(state)));
    components.server.spawn_until_stop(state.maintain(instance.clone()));
    api.bootstrap().await.map_err(|status| anyhow!("cannot create the bootstrap objects: {status}"))?;
    instance.save_service_cidr(services.v4)?;
    let expirer = api.clone();
    components.server.spawn_until_stop(async move { expirer.expire().await });
    components.server.spawn_until_stop(memory::release_periodically());
    Ok((api, encrypted))
}

/// Starts the API aggregator and the CSR signer.
pub(super) fn start_aggregator_and_signer(api: &ApiServer, pki: &Arc<Pki>, components: &Components) {
    let (aggregator, certificates) = (api.clone(), Arc::clone(pki));
    components.server.spawn_until_stop(async move {
        // Runs in the background, so that clusters without aggregated APIs do not wait for it.
        if let Err(status) = aggregator.publish_front_proxy(&certificates).await {
            tracing::warn!("aggregated API servers will be unable to authenticate requests: {status}");
        }
        tokio::join!(aggregator.watch_servers(), aggregator.renew_credentials(&certificates));
    });
    let (signer, certificates) = (api.clone(), Arc::clone(pki));
    components.server.spawn_until_stop(async move { signer.sign_certificates(&certificates).await });
}

/// The addresses at which pods reach the API and DNS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterEndpoints {
    pub(super) api: Vec<Ipv4Addr>,
    pub(super) port: u16,
    pub(super) dns: Option<Ipv4Addr>,
}

/// Publishes the API and DNS endpoints and the CA certificate for pods.
pub(super) async fn publish(api: &ApiServer, pki: &Pki, endpoints: &ClusterEndpoints) -> Result<(), Status> {
    api.ensure_system_namespaces().await?;
    api.publish_ca(&pki.ca_pem()).await?;
    api.publish_port(endpoints.port).await?;
    if !endpoints.api.is_empty() {
        api.publish_endpoints(&endpoints.api, endpoints.port).await?;
    }
    if let Some(address) = endpoints.dns {
        api.publish_dns(address).await?;
    }
    Ok(())
}

/// Listens on the pods' gateway, unless they can reach `address` over IPv4, the family of the `kubernetes` Service.
pub(super) async fn bind_gateway(
    components: &Components,
    address: SocketAddr,
) -> Result<Option<TcpListener>> {
    let is_needed = address.ip().is_loopback() || (address.is_ipv6() && !address.ip().is_unspecified());
    let Some(network) = components.network.get().filter(|_| is_needed) else { return Ok(None) };
    Ok(Some(apiserver::bind((network.gateway(), address.port()).into()).await?))
}

/// Returns the address at which a local client reaches a server that listens on `address`.
pub(super) fn local_address(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}

/// Returns the names for the serving certificate: the listen address (all host addresses for a wildcard), and the
/// addresses that pods use.
pub(super) fn server_names(pods: Ipv4Cidr, services: Ipv4Cidr, ip: IpAddr) -> Result<Vec<String>> {
    let mut names = vec![pods.gateway().to_string()];
    names.extend(registry::bootstrap::first_address(&services.to_string()));
    names.extend(listen_names(ip)?);
    Ok(names)
}

fn listen_names(ip: IpAddr) -> Result<Vec<String>> {
    if !ip.is_unspecified() {
        return Ok(vec![ip.to_string()]);
    }
    let addresses = network::interface_addresses().context("cannot list the machine's addresses")?;
    Ok(addresses.iter().map(|(_, address)| address.to_string()).collect())
}

/// Keeps the serving certificate valid for the host's current addresses, if the server listens on all of them.
pub(super) async fn watch_addresses(pki: Arc<Pki>, pods: Ipv4Cidr, services: Ipv4Cidr, ip: IpAddr) {
    if !ip.is_unspecified() {
        return;
    }
    let mut watch = AddressWatch::open().ok();
    let mut is_stale = true;
    loop {
        tokio::time::sleep(ADDRESS_CHECK_INTERVAL).await;
        if watch.as_mut().is_none_or(AddressWatch::poll_changed) || is_stale {
            let result = server_names(pods, services, ip).and_then(|names| Ok(pki.set_server_names(&names)?));
            is_stale = result
                .inspect_err(|error| tracing::warn!("cannot update the certificate: {error:#}"))
                .is_err();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_address_maps_to_loopback() {
        let local = |address: &str| local_address(address.parse().unwrap()).to_string();
        assert_eq!(local("0.0.0.0:6443"), "127.0.0.1:6443");
        assert_eq!(local("[::]:6443"), "[::1]:6443");
        assert_eq!(local("192.0.2.7:6443"), "192.0.2.7:6443");
        assert!(listen_names(Ipv4Addr::UNSPECIFIED.into()).unwrap().contains(&"127.0.0.1".to_owned()));
    }
}
