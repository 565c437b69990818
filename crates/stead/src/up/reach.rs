//! Where other machines reach this one.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::{Context, Result};

/// Where others reach a server that listens at this address; `None` when only this machine does.
pub(super) fn listening(address: SocketAddr) -> Option<Ipv4Addr> {
    match address.ip() {
        ip if ip.is_loopback() => None,
        ip if ip.is_unspecified() => network::default_route_address(),
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    }
}

/// The same with the port.
///
/// # Errors
/// When only this machine does, with what to do.
pub(super) fn outward(address: SocketAddr) -> Result<SocketAddr> {
    let ip = listening(address).with_context(|| {
        format!(
            "no other machine reaches a server at {address}: start it with --listen ADDR:{}, where ADDR is an address of \
             its machine that the others reach",
            address.port()
        )
    })?;
    Ok((ip, address.port()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_on_loopback_is_reached_by_nobody_else() {
        let listening = |address: &str| super::listening(address.parse().unwrap());
        assert_eq!(listening("127.0.0.1:6443"), None);
        assert_eq!(listening("10.0.0.1:6443"), Some(Ipv4Addr::new(10, 0, 0, 1)));
    }
}
