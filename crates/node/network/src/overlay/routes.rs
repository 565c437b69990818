//! Maintains one route per remote node.

use std::net::Ipv4Addr;

use rustix::io::Errno;

use super::device::RouteMode;
use super::{Overlay, RemoteNode};
use crate::error::NetworkError;
use crate::host::MIN_CONFLICTING_PREFIX_LEN;
use crate::netlink::route::{self, Mac, NextHop, OverlayRoute, Route};
use crate::netlink::tunnel::Neighbour;
use crate::netlink::{Message, NetlinkError, Socket};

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
        // Other instances have routes of their own.
        let (own_routes, other_routes): (Vec<Route>, Vec<Route>) = route::routes(socket)?
            .into_iter()
            .partition(|route| route.overlay_source == Some(self.pod_cidr.gateway()));
        let is_desired = |route: &Route| {
            let network = (route.destination, route.prefix_len);
            nodes.iter().any(|node| network == (node.pod_cidr.network(), node.pod_cidr.prefix_len()))
        };
        let deletions =
            own_routes.iter().filter(|route| !is_desired(route)).flat_map(delete_route_messages).collect();
        let results = socket
            .request_each(deletions)
            .map_err(|errno| NetlinkError::new("cannot remove routes to other nodes", errno))?;
        for errno in results.into_iter().filter_map(Result::err) {
            // The route has already been removed.
            if ![Errno::SRCH, Errno::NOENT, Errno::NODEV].contains(&errno) {
                return Err(NetlinkError::new("cannot remove a route to another node", errno).into());
            }
        }
        let mut problems = Vec::new();
        for node in nodes {
            let RemoteNode { name, pod_cidr, address, .. } = node;
            let conflict = other_routes.iter().find(|route| {
                route.prefix_len >= MIN_CONFLICTING_PREFIX_LEN
                    && pod_cidr.overlaps(route.destination, route.prefix_len)
            });
            // A route that was added later than ours only matters if it takes precedence: `diagnosis` reports that.
            let is_routed = own_routes.iter().any(|route| {
                (route.destination, route.prefix_len) == (pod_cidr.network(), pod_cidr.prefix_len())
            });
            if let Some(Route { destination, prefix_len, .. }) = conflict.filter(|_| !is_routed) {
                problems.push(format!(
                    "{name} has a pod range ({pod_cidr}) that overlaps a route on this node \
                     ({destination}/{prefix_len}): start stead there with another --pod-cidr"
                ));
                continue;
            }
            let results = socket
                .request_each(self.add_route_messages(mode, node, &own_routes))
                .map_err(|errno| NetlinkError::new("cannot create routes to other nodes", errno))?;
            match (results.into_iter().find_map(Result::err), mode) {
                (None, _) => {}
                (Some(_), RouteMode::Direct) => problems.push(format!(
                    "{name} ({address}) is not in the same network as this node, which plain routes \
                     require: choose --links wireguard or vxlan"
                )),
                (Some(errno), _) => {
                    problems.push(format!(
                        "{name} ({address}) is not routable ({errno}): check `ip route get {address}`"
                    ));
                }
            }
        }
        Ok(problems)
    }

    /// Returns the messages that route to a node. An existing route is not rewritten, because each change notifies
    /// route watchers.
    fn add_route_messages(&self, mode: RouteMode, node: &RemoteNode, own_routes: &[Route]) -> Vec<Message> {
        let network = node.pod_cidr.network();
        let (mut messages, next_hop) = match mode {
            RouteMode::Wireguard(device) => (Vec::new(), NextHop::Device(device)),
            RouteMode::Vxlan(device) => {
                let neighbour = Neighbour { device, ip: network, mac: vtep_mac(network) };
                (neighbour.add(node.address).into(), NextHop::Neighbour(device, network))
            }
            RouteMode::Direct => (Vec::new(), NextHop::Gateway(node.address)),
        };
        let desired = OverlayRoute { destination: node.pod_cidr, source: self.pod_cidr.gateway(), next_hop };
        if !own_routes.iter().any(|route| desired.matches(route)) {
            messages.push(desired.add());
        }
        messages
    }
}

/// Returns the messages that delete a route and the node's VXLAN entries.
fn delete_route_messages(route: &Route) -> Vec<Message> {
    let mut messages = vec![route.delete()];
    // Only VXLAN routes use the network address as their gateway.
    if let (Some(device), Some(ip)) = (route.link, route.gateway.filter(|ip| *ip == route.destination)) {
        messages.extend(Neighbour { device, ip, mac: vtep_mac(ip) }.delete());
    }
    messages
}
