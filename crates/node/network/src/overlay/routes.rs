//! Maintains one route per pod CIDR of each remote node.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use apimachinery::cidr::{IpNet, to_number};
use rustix::io::Errno;

use super::device::RouteMode;
use super::{Overlay, RemoteNode};
use crate::cidr::link_local;
use crate::error::NetworkError;
use crate::netlink::route::{self, Mac, NextHop, OverlayRoute, Route};
use crate::netlink::tunnel::Neighbour;
use crate::netlink::{Message, NetlinkError, Socket};
use crate::{host, sysctls};

/// Derives a node's VXLAN MAC address from its pod network address, so that no ARP is needed.
pub(super) fn vtep_mac(network: Ipv4Addr) -> Mac {
    let [a, b, c, d] = network.octets();
    [0x0a, 0x59, a, b, c, d]
}

impl Overlay {
    /// Creates routes to these nodes' pods and removes stale ones. Returns a message for each node that cannot be
    /// routed.
    pub(super) fn set_routes(
        &self,
        socket: &mut Socket,
        mode: RouteMode,
        nodes: &[RemoteNode],
    ) -> Result<Vec<String>, NetworkError> {
        let gateways = self.gateways();
        // Other instances have routes of their own.
        let (own_routes, other_routes): (Vec<Route>, Vec<Route>) =
            route::routes(socket)?.into_iter().partition(|route| route.is_overlay_of(&gateways));
        // These are the ranges of the families that both nodes have, each with its source address.
        let ranges = |node: &RemoteNode| node.pod_cidrs().into_iter().zip(gateways.clone());
        let desired: Vec<IpNet> = nodes.iter().flat_map(ranges).map(|(range, _)| range).collect();
        let stale = own_routes.iter().filter(|route| !desired.contains(&route.destination));
        remove_routes(socket, stale.flat_map(|route| deletions(route, mode)).collect())?;
        let mut problems = Vec::new();
        for node in nodes {
            for (range, source) in ranges(node) {
                // A route that was added later than ours only matters if it takes precedence: `diagnosis` reports that.
                let existing = own_routes.iter().find(|route| route.destination == range);
                let problem = match other_routes
                    .iter()
                    .find(|route| existing.is_none() && host::conflicts(route, range))
                {
                    Some(Route { destination, .. }) => Some(format!(
                        "has a pod range ({range}) that overlaps a route on this node ({destination}): start stead \
                         there with another --pod-cidr"
                    )),
                    None => self.add_route(socket, mode, node, (range, source), existing)?,
                };
                if let Some(problem) = problem {
                    problems.push(format!("{} {problem}", node.name));
                    break;
                }
            }
        }
        Ok(problems)
    }

    /// Routes one range to a node, or returns the reason why that is impossible. An equivalent route is not rewritten,
    /// because each change notifies route watchers.
    fn add_route(
        &self,
        socket: &mut Socket,
        mode: RouteMode,
        node: &RemoteNode,
        (destination, source): (IpNet, IpAddr),
        existing: Option<&Route>,
    ) -> Result<Option<String>, NetlinkError> {
        let address = node.address;
        let network = node.pod_cidr.network();
        let mut messages = Vec::new();
        let next_hop = match mode {
            RouteMode::Wireguard(_) | RouteMode::Vxlan(_)
                if source.is_ipv6() && !sysctls::has_ipv6(&self.device) =>
            {
                return Ok(Some(format!(
                    "is unreachable by IPv6, because an MTU of {} leaves the tunnel less than 1280 bytes: raise the \
                     MTU of the routes to the other nodes, and restart stead",
                    self.underlay_mtu
                )));
            }
            RouteMode::Wireguard(device) => NextHop::Device(device),
            RouteMode::Vxlan(device) => {
                let ip = if source.is_ipv4() { IpAddr::V4(network) } else { link_local(network).addr() };
                messages.extend(Neighbour { device, ip, mac: vtep_mac(network) }.add(address));
                NextHop::Neighbour(device, ip)
            }
            RouteMode::Direct if source.is_ipv6() && address.is_ipv4() => {
                let Some((link, ip)) = link_towards(socket, address).zip(node.link_local) else {
                    return Ok(Some(format!(
                        "has no link-local address next to {address}, which plain routes to IPv6 pods require: \
                         enable IPv6 on that interface, or choose --links wireguard or vxlan"
                    )));
                };
                NextHop::Neighbour(link, ip.into())
            }
            RouteMode::Direct => NextHop::Gateway(address),
        };
        let desired = OverlayRoute { destination, source, next_hop };
        if !existing.is_some_and(|route| desired.matches(route)) {
            messages.push(desired.add());
        }
        let results = socket
            .request_each(messages)
            .map_err(|errno| NetlinkError::new("cannot create routes to other nodes", errno))?;
        Ok(results.into_iter().find_map(Result::err).map(|errno| match (next_hop, errno) {
            (NextHop::Gateway(_), _) => format!(
                "({address}) is not in the same network as this node, which plain routes require: choose --links \
                 wireguard or vxlan"
            ),
            (_, Errno::ACCESS) => format!(
                "({address}) is behind an interface on which IPv6 is disabled: enable it, or choose --links \
                 wireguard or vxlan"
            ),
            _ => format!("({address}) is not routable ({errno}): check `ip route get {address}`"),
        }))
    }
}

/// Returns the link on whose subnet `address` is.
fn link_towards(socket: &mut Socket, address: IpAddr) -> Option<u32> {
    route::lookup(socket, address).filter(|route| route.gateway.is_none())?.link
}

/// Returns this host's link-local address on the subnet where it reaches other nodes by IPv4.
pub(super) fn link_local_towards(
    socket: &mut Socket,
    nodes: &[RemoteNode],
) -> Result<Option<Ipv6Addr>, NetlinkError> {
    let link = nodes
        .iter()
        .filter(|node| node.address.is_ipv4())
        .find_map(|node| link_towards(socket, node.address));
    Ok(route::addresses(socket)?.into_iter().find_map(|address| match address.net.addr() {
        IpAddr::V6(ip) if Some(address.link) == link && ip.is_unicast_link_local() => Some(ip),
        _ => None,
    }))
}

/// Sends deletions of routes and neighbours, which may already be gone.
pub(crate) fn remove_routes(socket: &mut Socket, deletions: Vec<Message>) -> Result<(), NetlinkError> {
    let to_error = |errno| NetlinkError::new("cannot remove a route to another node", errno);
    let mut errors = socket.request_each(deletions).map_err(to_error)?.into_iter().filter_map(Result::err);
    errors
        .find(|errno| ![Errno::SRCH, Errno::NOENT, Errno::NODEV].contains(errno))
        .map(to_error)
        .map_or(Ok(()), Err)
}

/// Returns the messages that delete a route and its VXLAN entries.
fn deletions(route: &Route, mode: RouteMode) -> Vec<Message> {
    let mut messages = vec![route.delete()];
    if let (RouteMode::Vxlan(device), Some(ip)) = (mode, route.gateway)
        && route.link == Some(device)
    {
        // The next hops of both families end with the node's IPv4 network address.
        let mac = vtep_mac(Ipv4Addr::from_bits(to_number(ip) as u32));
        let [by_ip, by_mac] = Neighbour { device, ip, mac }.delete();
        messages.push(by_ip);
        messages.extend(ip.is_ipv4().then_some(by_mac));
    }
    messages
}
