//! The MTU towards remote pods. It follows the routes to the other nodes, which often use a private network or a VPN
//! with a smaller MTU than the default route's.

use std::net::IpAddr;

use super::{Overlay, RemoteNode, Transport, underlay};
use crate::netlink::{Socket, route};

impl Overlay {
    /// Returns the smallest MTU of the routes to these nodes, or the pods' MTU if no node has a route.
    pub(super) fn find_underlay_mtu(
        &self,
        socket: &mut Socket,
        transport: Transport,
        nodes: &[RemoteNode],
    ) -> u32 {
        let destination = |node: &RemoteNode| match (transport, node.endpoint) {
            (Transport::Wireguard, Some(endpoint)) => endpoint.ip(),
            _ => node.address,
        };
        let mtus = nodes.iter().filter_map(|node| self.mtu_towards(socket, destination(node)));
        mtus.min().unwrap_or(self.pod_mtu)
    }

    fn mtu_towards(&self, socket: &mut Socket, address: IpAddr) -> Option<u32> {
        let index = route::lookup(socket, address)?.link?;
        let link = route::link_by_index(socket, index)?;
        // The tunnel's own MTU would shrink with every sync.
        if link.name == self.device {
            return None;
        }
        let configured = route::configured_mtu(socket, address);
        Some(configured.map_or(link.mtu, |mtu| mtu.min(link.mtu)))
    }

    /// Returns the size of the largest packet that a pod can send to every remote pod.
    pub(super) fn payload_mtu(&self, transport: Transport, nodes: &[RemoteNode]) -> u32 {
        let overhead = transport.overhead(underlay(nodes));
        self.underlay_mtu.saturating_sub(overhead).min(self.pod_mtu)
    }

    /// Returns the MTU towards remote pods as of the last sync, if it is smaller than that of the pods' interfaces.
    pub(crate) fn mtu(&self, transport: Transport, nodes: &[RemoteNode]) -> Option<u32> {
        let mtu = self.payload_mtu(transport, nodes);
        (mtu < self.pod_mtu && !nodes.is_empty()).then_some(mtu)
    }
}
