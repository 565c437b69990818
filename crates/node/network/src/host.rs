//! Host-side setup: the bridge, its address and the required sysctls.

use std::path::Path;

use crate::cidr::Ipv4Cidr;
use crate::error::NetworkError;
use crate::netlink::Socket;
use crate::netlink::route::{self, Address, Link, Route};
use crate::network::{Bridge, gateway_mac};
use crate::overlay::device_name;
use crate::sysctls;

const DEFAULT_MTU: u32 = 1500;
/// Routes with a shorter prefix are catch-alls (default and VPN routes). The bridge's route takes precedence over them.
pub(crate) const MIN_CONFLICTING_PREFIX_LEN: u8 = 8;

/// The name prefix of every instance's bridge.
pub(crate) const BRIDGE_PREFIX: &str = "stead-";

/// The prefix of the bridge alias that records the instance's Service CIDR.
const SERVICE_CIDR_ALIAS_PREFIX: &str = "services ";

/// Returns the name of an instance's bridge, which is also the name of its table.
pub(crate) fn bridge_name(instance: &str) -> String {
    format!("{BRIDGE_PREFIX}{instance}")
}

/// Returns the name prefix of the bridge's ports.
pub(crate) fn port_prefix(instance: &str) -> String {
    format!("v{instance}")
}

/// Finds or creates the bridge, assigns the gateway address, and reattaches orphaned ports.
pub(crate) fn ensure_bridge(
    socket: &mut Socket,
    instance: &str,
    cidr: Ipv4Cidr,
    mtu: Option<u32>,
) -> Result<Bridge, NetworkError> {
    let (name, port_prefix) = (bridge_name(instance), port_prefix(instance));
    let links = route::links(socket)?;
    let existing = links.iter().find(|link| link.name == name).cloned();
    check_cidr_conflicts(socket, (&links, &device_name(instance)), existing.as_ref(), cidr)?;
    let mtu = mtu
        .or(mtu_of_default_route(&route::routes(socket)?, &links))
        .or(existing.as_ref().map(|link| link.mtu))
        .unwrap_or(DEFAULT_MTU);
    let link = match existing {
        Some(link) if link.kind != "bridge" => return Err(NetworkError::NotABridge { name }),
        Some(link) => link,
        None => create_bridge(socket, &name, cidr, mtu)?,
    };
    sysctls::harden(&name)?;
    let address = Address { ip: cidr.gateway(), prefix_len: cidr.prefix_len(), link: link.index };
    let mut messages = vec![
        // The kernel resets the MTU when the last port is removed.
        route::set_mtu(link.index, mtu),
        route::set_up(link.index),
        route::enable_bridge_netfilter(&name),
        route::add_address(address, cidr.broadcast()),
    ];
    for port in &links {
        if port.name.starts_with(&port_prefix) && port.kind == "veth" && port.master != Some(link.index) {
            messages.push(route::set_master(port.index, link.index));
            messages.push(route::set_hairpin(&port.name));
        }
    }
    socket.request(&format!("cannot set up bridge {name}"), messages)?;
    Ok(Bridge { name, index: link.index, mtu, port_prefix })
}

fn create_bridge(socket: &mut Socket, name: &str, cidr: Ipv4Cidr, mtu: u32) -> Result<Link, NetworkError> {
    let context = format!("cannot create bridge {name}");
    socket.request(&context, vec![route::add_bridge(name, gateway_mac(cidr), mtu)])?;
    route::link_by_name(socket, name)?.ok_or_else(|| NetworkError::NotABridge { name: name.to_owned() })
}

/// Returns the MTU of the default route's interface, which limits outgoing packets.
fn mtu_of_default_route(routes: &[Route], links: &[Link]) -> Option<u32> {
    let default = routes.iter().find(|route| route.prefix_len == 0)?.link?;
    links.iter().find(|link| link.index == default).map(|link| link.mtu)
}

/// Records the Service CIDR in the bridge's alias, for other instances to check. Pods always reach their own instance's
/// Services, but the host can route an address to only one instance.
pub(crate) fn record_service_cidr(
    socket: &mut Socket,
    bridge: &Bridge,
    services: Ipv4Cidr,
) -> Result<(), NetworkError> {
    let alias = route::set_alias(&bridge.name, &format!("{SERVICE_CIDR_ALIAS_PREFIX}{services}"));
    Ok(socket.request(&format!("cannot label bridge {}", bridge.name), vec![alias])?)
}

/// Returns the bridge of another instance whose Service CIDR overlaps `services`.
pub(crate) fn service_cidr_owner(
    socket: &mut Socket,
    instance: &str,
    services: Ipv4Cidr,
) -> Result<Option<String>, NetworkError> {
    let mut others = route::links(socket)?.into_iter().filter(|link| {
        let other_cidr = link
            .alias
            .strip_prefix(SERVICE_CIDR_ALIAS_PREFIX)
            .and_then(|range| range.parse::<Ipv4Cidr>().ok());
        link.name != bridge_name(instance)
            && other_cidr
                .is_some_and(|other_cidr| services.overlaps(other_cidr.network(), other_cidr.prefix_len()))
    });
    Ok(others.next().map(|link| link.name))
}

pub(crate) fn check_cidr_conflicts(
    socket: &mut Socket,
    (links, device): (&[Link], &str),
    bridge: Option<&Link>,
    cidr: Ipv4Cidr,
) -> Result<(), NetworkError> {
    let bridge_index = bridge.map(|link| link.index);
    let tunnel_index = links.iter().find(|link| link.name == device).map(|link| link.index);
    let name_of = |index: Option<u32>| {
        let link = links.iter().find(|link| Some(link.index) == index);
        link.map_or_else(|| "(none)".to_owned(), |link| link.name.clone())
    };
    let addresses = route::addresses(socket)?;
    // The range is already in use, so a conflict arose later. It must not prevent a restart: `diagnosis` reports it.
    let gateway =
        bridge_index.map(|link| Address { ip: cidr.gateway(), prefix_len: cidr.prefix_len(), link });
    if gateway.is_some_and(|gateway| addresses.contains(&gateway)) {
        return Ok(());
    }
    for address in addresses {
        if ![bridge_index, tunnel_index].contains(&Some(address.link))
            && cidr.overlaps(address.ip, address.prefix_len)
        {
            let what = format!("address {}/{}", address.ip, address.prefix_len);
            return Err(NetworkError::Collision { cidr, what, interface: name_of(Some(address.link)) });
        }
    }
    for route in route::routes(socket)? {
        let is_specific = route.prefix_len >= MIN_CONFLICTING_PREFIX_LEN;
        if is_specific
            && (bridge_index.is_none() || route.link != bridge_index)
            && cidr.overlaps(route.destination, route.prefix_len)
        {
            let what = format!("the route to {}/{}", route.destination, route.prefix_len);
            return Err(NetworkError::Collision { cidr, what, interface: name_of(route.link) });
        }
    }
    Ok(())
}

/// Sets `route_localnet` on the bridge, so that NodePorts work on 127.0.0.1. The setting disappears with the bridge.
/// The firewall's guard chain prevents pods from exploiting it.
pub(crate) fn enable_route_localnet(bridge: &str) -> Result<(), NetworkError> {
    sysctls::set(&format!("net.ipv4.conf.{bridge}.route_localnet"))
}

/// Enables IP forwarding. It is enabled for the whole host (or network namespace), because replies can arrive on any
/// interface.
pub(crate) fn enable_forwarding(sysctl_state_file: &Path) -> Result<(), NetworkError> {
    if !has_br_netfilter() {
        tracing::warn!(
            "the kernel module br_netfilter is missing: without it, service addresses and NetworkPolicies do not work \
             between pods"
        );
    }
    sysctls::enable_and_record("net.ipv4.ip_forward", sysctl_state_file)
}

/// Returns whether the kernel can filter traffic between pods on a bridge (br_netfilter). stead enables that per bridge
/// ([`route::enable_bridge_netfilter`]), so the host-wide setting does not matter.
pub(crate) fn has_br_netfilter() -> bool {
    Path::new("/proc/sys/net/bridge").exists()
}

/// Reverts [`enable_forwarding`] once no bridge needs forwarding.
pub(crate) fn disable_forwarding(socket: &mut Socket, sysctl_state_file: &Path) -> Result<(), NetworkError> {
    sysctls::restore_recorded(sysctl_state_file, &route::links(socket)?)
}

/// Removes an instance's bridge, its ports and the tunnel device. The kernel then deletes the routes that use the
/// bridge's address as their source.
pub(crate) fn remove_bridge(socket: &mut Socket, instance: &str) -> Result<(), NetworkError> {
    let (name, port_prefix) = (bridge_name(instance), port_prefix(instance));
    let links = route::links(socket)?;
    let ports = links.iter().filter(|link| link.name.starts_with(&port_prefix) && link.kind == "veth");
    let own_links = links
        .iter()
        .filter(|link| link.name == device_name(instance) || (link.name == name && link.kind == "bridge"));
    for link in ports.chain(own_links) {
        match socket.request_each(vec![route::delete_link(link.index)]) {
            Ok(results) if results == [Err(rustix::io::Errno::NODEV)] => {}
            Ok(results) => {
                for result in results {
                    result.map_err(|errno| removal_error(&link.name, errno))?;
                }
            }
            Err(errno) => return Err(removal_error(&link.name, errno)),
        }
    }
    Ok(())
}

fn removal_error(link: &str, errno: rustix::io::Errno) -> NetworkError {
    crate::netlink::NetlinkError::new(format!("cannot remove link {link}"), errno).into()
}
