//! Determines the address at which other nodes reach this host.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::{Context, Result};
use http::Method;
use planner::nodes::SERVER;
use serde_json::{Value, json};

/// Returns the IP at which other nodes reach a server that listens at `address`, or `None` if they cannot.
pub fn advertise_ip(address: SocketAddr) -> Option<Ipv4Addr> {
    match address.ip() {
        ip if ip.is_loopback() => None,
        ip if ip.is_unspecified() => network::default_route_address(),
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    }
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
    let (path, address) = (format!("/api/v1/nodes/{name}"), advertise_address(listen)?.to_string());
    let node = client::send_json(admin, Method::GET, &path, &Value::Null).await?;
    if node["metadata"]["annotations"][SERVER].as_str().is_some_and(|known| known != address) {
        let patch = json!({"metadata": {"annotations": {SERVER: address}}});
        client::send_json(admin, Method::PATCH, &path, &patch).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_address_is_not_advertised() {
        let advertised = |address: &str| super::advertise_ip(address.parse().unwrap());
        assert_eq!(advertised("127.0.0.1:6443"), None);
        assert_eq!(advertised("10.0.0.1:6443"), Some(Ipv4Addr::new(10, 0, 0, 1)));
    }
}
