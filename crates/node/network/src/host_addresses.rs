//! The IP addresses of this host.

use std::io;
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs, UdpSocket};

/// An unassigned documentation address (RFC 5737), used to select the default route.
pub(crate) const EXTERNAL_ADDRESS: (Ipv4Addr, u16) = (Ipv4Addr::new(198, 51, 100, 1), 9);

/// Returns all current IP addresses of this host.
///
/// # Errors
///
/// Fails if the addresses cannot be listed.
pub fn own_addresses() -> io::Result<Vec<IpAddr>> {
    let to_ip = |address: nix::sys::socket::SockaddrStorage| {
        let v4 = address.as_sockaddr_in().map(|address| IpAddr::from(address.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::from(address.ip())))
    };
    Ok(nix::ifaddrs::getifaddrs()?.filter_map(|interface| to_ip(interface.address?)).collect())
}

/// Returns each IPv4 address of the machine with the name of its interface.
///
/// # Errors
/// When the addresses cannot be listed.
pub fn interface_addresses() -> io::Result<Vec<(String, Ipv4Addr)>> {
    let interfaces = nix::ifaddrs::getifaddrs()?;
    Ok(interfaces
        .filter_map(|interface| Some((interface.interface_name, interface.address?.as_sockaddr_in()?.ip())))
        .collect())
}

/// Returns the source address for reaching `destination`. Connecting a UDP socket selects it without sending a packet.
pub fn address_towards(destination: impl ToSocketAddrs) -> Option<Ipv4Addr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(destination).ok()?;
    match socket.local_addr().ok()?.ip() {
        IpAddr::V4(address) if !address.is_unspecified() => Some(address),
        _ => None,
    }
}

/// Returns the source address of the default route.
pub fn default_route_address() -> Option<Ipv4Addr> {
    address_towards(EXTERNAL_ADDRESS).filter(|address| !address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_address_for_loopback_is_loopback() {
        let source = address_towards("127.0.0.1:9");
        assert_eq!(source, Some(Ipv4Addr::LOCALHOST));
        assert!(own_addresses().expect("addresses").contains(&Ipv4Addr::LOCALHOST.into()));
    }
}
