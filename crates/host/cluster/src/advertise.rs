//! Determines the address at which other nodes reach this host.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, Result};
use apimachinery::cidr::Family;
use datadir::{Instance, files};
use http::Method;
use plan_core::nodes::SERVER;
use serde_json::{Value, json};

/// The file with the address that this machine last advertised.
const ADVERTISED_FILE: &str = "network/advertised-address";

/// Returns the IP at which other nodes reach a server that listens at `address`, or `None` if they cannot.
pub fn advertise_ip(address: SocketAddr) -> Option<IpAddr> {
    match address.ip() {
        ip if ip.is_loopback() => None,
        IpAddr::V4(ip) if ip.is_unspecified() => network::default_route_address(Family::V4),
        IpAddr::V6(ip) if ip.is_unspecified() => default_ip(),
        IpAddr::V6(ip) if ip.is_unicast_link_local() => None,
        ip => Some(ip),
    }
}

/// Returns the source address of the default route, which is IPv6 only on a host without one for IPv4.
pub fn default_ip() -> Option<IpAddr> {
    Family::ALL.into_iter().find_map(network::default_route_address)
}

/// Like [`advertise_address`], but `[::]` keeps the family of the `known` servers or, if there are none, the one that
/// this machine last advertised.
///
/// # Errors
///
/// Also fails if `[::]` would lead to another family than that, for example while a boot still waits for DHCP.
pub fn advertise_among(instance: &Instance, listen: SocketAddr, known: &[String]) -> Result<SocketAddr> {
    let last = std::fs::read_to_string(instance.dir.join(ADVERTISED_FILE)).ok();
    let address = in_family_of(listen, if known.is_empty() { last.as_slice() } else { known })?;
    if last != Some(address.to_string()) {
        record(instance, address);
    }
    Ok(address)
}

/// Saves the advertised address. A failure is only logged, because stead must start on a full disk.
pub(crate) fn record(instance: &Instance, address: SocketAddr) {
    if let Err(error) = files::replace(&instance.dir.join(ADVERTISED_FILE), &address.to_string(), 0o644) {
        tracing::warn!("cannot save the advertised address: {error:#}");
    }
}

fn in_family_of(listen: SocketAddr, known: &[String]) -> Result<SocketAddr> {
    let address = advertise_address(listen)?;
    let families: Vec<Family> = known
        .iter()
        .flat_map(|server| server.parse())
        .map(|server: SocketAddr| Family::of(server.ip()))
        .collect();
    let is_mismatch =
        listen.ip().is_unspecified() && listen.is_ipv6() && !families.contains(&Family::of(address.ip()));
    let Some(&family) = families.first().filter(|_| is_mismatch) else { return Ok(address) };
    let ip = network::default_route_address(family).with_context(|| {
        format!("the servers use {family}, for which this host has no default route: add one, or start with --listen ADDR:PORT")
    })?;
    Ok((ip, listen.port()).into())
}

/// Returns the advertised IP and port.
///
/// # Errors
///
/// Fails with advice if the server is reachable only locally.
pub fn advertise_address(address: SocketAddr) -> Result<SocketAddr> {
    let ip = advertise_ip(address).with_context(|| {
        format!(
            "other nodes cannot reach a server at {address}: start it with --listen ADDR:{}, where ADDR is \
             an address of its host that they can reach",
            address.port()
        )
    })?;
    Ok((ip, address.port()).into())
}

/// Updates the address on a server's Node, from which the other nodes and the leader's certificate get it.
///
/// # Errors
///
/// Fails if a request fails.
pub async fn publish_address(admin: &kube::Client, name: &str, listen: SocketAddr) -> Result<()> {
    let path = format!("/api/v1/nodes/{name}");
    let address = advertise_address(listen)?.to_string();
    let node = informers::send_json(admin, Method::GET, &path, &Value::Null).await?;
    if node["metadata"]["annotations"][SERVER].as_str().is_some_and(|known| known != address) {
        let patch = json!({"metadata": {"annotations": {SERVER: address}}});
        informers::send_json(admin, Method::PATCH, &path, &patch).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_address_is_not_advertised() {
        let advertised = |address: &str| advertise_ip(address.parse().unwrap());
        assert_eq!(advertised("127.0.0.1:6443"), None);
        assert_eq!(advertised("10.0.0.1:6443"), Some([10, 0, 0, 1].into()));
        assert_eq!(["[::1]:6443", "[fe80::1%2]:6443"].map(advertised), [None; 2]);
        assert_eq!(advertised("[fd00::1]:6443"), "fd00::1".parse().ok());
    }
}
