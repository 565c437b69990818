//! The overlay to pods on other nodes: one route per pod CIDR, and a tunnel device if the transport needs one.
//!
//! | [`Transport`] | device | node lookup |
//! |---|---|---|
//! | WireGuard | `links-…` | one peer per node, with its key and pod CIDR; the kernel tracks roaming peers |
//! | VXLAN | `links-…` | one neighbour entry and one FDB entry per node |
//! | plain routes | none | the node is the route's next hop |
//!
//! The device and the routes use the pod gateway as their source address. Other nodes have a route back to it, so this
//! node's own traffic passes any reverse path filter.
//!
//! [`Overlay::sync`] reconciles the kernel with a list of nodes. It keeps almost no state and reads the current
//! configuration from the kernel, where an earlier stead or another tool may have changed it. **Without other nodes,
//! there is no device and no route.**

mod device;
mod mtu;
mod peers;
mod routes;

use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use apimachinery::cidr::{Family, IpNet, Ipv6Net};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;

pub(crate) use self::device::device_name;
use self::device::{RouteMode, VXLAN_PORT, WIREGUARD_PORT};
use self::peers::AdvertisedEndpoints;
pub(crate) use self::routes::remove_routes;
use crate::cidr::{Ipv4Cidr, gateway};
use crate::error::NetworkError;
use crate::firewall::RemoteNodes;
use crate::netlink::wireguard::{Key, Wireguard};
use crate::netlink::{Socket, route};

/// The transport for pod traffic between nodes. All nodes must use the same one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transport {
    /// An encrypted tunnel that works across any network.
    #[default]
    Wireguard,
    /// An unencrypted tunnel that works wherever nodes can reach each other.
    Vxlan,
    /// Direct routing, which requires all nodes to be on the same subnet.
    Routes,
}

const TRANSPORTS: [(Transport, &str); 3] =
    [(Transport::Wireguard, "wireguard"), (Transport::Vxlan, "vxlan"), (Transport::Routes, "routes")];

impl Transport {
    /// Returns the UDP port that a new tunnel device requests.
    pub fn default_port(self) -> Option<u16> {
        match self {
            Transport::Wireguard => Some(WIREGUARD_PORT),
            Transport::Vxlan => Some(VXLAN_PORT),
            Transport::Routes => None,
        }
    }

    /// Returns the encapsulation overhead per packet, in bytes.
    fn overhead(self, underlay: Family) -> u32 {
        match self {
            // Assumes an outer IPv6 header, as `wg-quick` does.
            Transport::Wireguard => 80,
            Transport::Vxlan if underlay == Family::V6 => 70,
            Transport::Vxlan => 50,
            Transport::Routes => 0,
        }
    }
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = TRANSPORTS.iter().find(|(transport, _)| transport == self).map(|(_, name)| *name);
        f.write_str(name.unwrap_or_default())
    }
}

impl FromStr for Transport {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Transport, &'static str> {
        let entry = TRANSPORTS.iter().find(|(_, name)| *name == text);
        entry.map(|(transport, _)| *transport).ok_or("must be wireguard, vxlan or routes")
    }
}

/// A node's WireGuard public key, which authenticates it to other nodes. Formatted as by the `wg` tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PublicKey(Key);

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64_STANDARD.encode(self.0))
    }
}

impl FromStr for PublicKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<PublicKey, &'static str> {
        let key = BASE64_STANDARD.decode(text).ok().and_then(|key| key.try_into().ok());
        key.map(PublicKey).ok_or("a WireGuard key must be 32 bytes in base64")
    }
}

/// Another node whose pods must be reachable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteNode {
    /// The node name, for messages.
    pub name: String,
    /// The node's pod CIDR.
    pub pod_cidr: Ipv4Cidr,
    /// The node's IPv6 pod CIDR, if it has enabled IPv6.
    pub pod_cidr_v6: Option<Ipv6Net>,
    /// The address at which this node reaches it. With VXLAN, all nodes need the same family.
    pub address: IpAddr,
    /// The node's [`OverlayStatus::link_local`].
    pub link_local: Option<Ipv6Addr>,
    /// The node's WireGuard key, once published.
    pub key: Option<PublicKey>,
    /// The WireGuard endpoint that the node advertises.
    pub endpoint: Option<SocketAddr>,
}

impl RemoteNode {
    /// Returns the node's pod CIDRs, IPv4 first.
    pub(crate) fn pod_cidrs(&self) -> Vec<IpNet> {
        [IpNet::from(self.pod_cidr)].into_iter().chain(self.pod_cidr_v6.map(IpNet::V6)).collect()
    }
}

/// Returns the family in which VXLAN reaches these nodes.
fn underlay(nodes: &[RemoteNode]) -> Family {
    nodes.first().map_or(Family::V4, |node| Family::of(node.address))
}

/// The result of configuring the overlay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OverlayStatus {
    /// This node's WireGuard key and listen port, to be published to the other nodes.
    pub wireguard: Option<(PublicKey, u16)>,
    /// The next hop of plain routes to this node's IPv6 pods, to be published to the nodes that reach it by IPv4.
    pub link_local: Option<Ipv6Addr>,
    /// One message per node whose pods are unreachable: the node name, the cause, `: `, and the fix.
    pub problems: Vec<String>,
    /// Whether the MTU of already attached pods must be updated with
    /// [`Network::update_pod_mtus`](crate::Network::update_pod_mtus).
    pub mtu_changed: bool,
}

/// The overlay to the other nodes.
pub(crate) struct Overlay {
    device: String,
    /// This node's pod CIDR.
    pod_cidr: Ipv4Cidr,
    pub(crate) pod_cidr_v6: Option<Ipv6Net>,
    key_file: PathBuf,
    /// The MTU of the pods' interfaces, in bytes.
    pod_mtu: u32,
    /// The smallest MTU of the routes to the other nodes at the last sync, in bytes.
    underlay_mtu: u32,
    advertised_endpoints: AdvertisedEndpoints,
}

impl Overlay {
    pub(crate) fn new(instance: &str, pod_cidr: Ipv4Cidr, dir: &Path, pod_mtu: u32) -> Overlay {
        let key_file = dir.join("wireguard-key");
        Overlay {
            device: device_name(instance),
            pod_cidr,
            pod_cidr_v6: None,
            key_file,
            pod_mtu,
            underlay_mtu: pod_mtu,
            advertised_endpoints: AdvertisedEndpoints::default(),
        }
    }

    /// Returns the bridge's address in each family, IPv4 first.
    fn gateways(&self) -> Vec<IpAddr> {
        [IpNet::from(self.pod_cidr)].into_iter().chain(self.pod_cidr_v6.map(IpNet::V6)).map(gateway).collect()
    }

    /// Returns the time of the last WireGuard handshake with each node, in Unix seconds; 0 means never.
    pub(crate) fn last_handshakes(&self) -> Result<HashMap<PublicKey, u64>, NetworkError> {
        let device = Wireguard::open()?.device(&self.device)?;
        Ok(device.peers.iter().map(|peer| (PublicKey(peer.key), peer.last_handshake)).collect())
    }

    /// Returns the overlay settings that the firewall needs.
    pub(crate) fn remote_nodes(
        &self,
        transport: Transport,
        nodes: &[RemoteNode],
        status: &OverlayStatus,
    ) -> RemoteNodes {
        RemoteNodes {
            pod_cidrs: nodes.iter().flat_map(RemoteNode::pod_cidrs).collect(),
            device: (transport != Transport::Routes).then(|| self.device.clone()),
            port: match transport {
                Transport::Wireguard => status.wireguard.map(|(_, port)| port),
                Transport::Vxlan => Some(VXLAN_PORT),
                Transport::Routes => None,
            },
        }
    }

    /// Reads the overlay that an earlier run left in the kernel. Returns the firewall settings and the MTU as in
    /// [`Overlay::mtu`]. They apply until the node list is next set.
    pub(crate) fn read_existing(
        &self,
        socket: &mut Socket,
    ) -> Result<(RemoteNodes, Option<u32>), NetworkError> {
        let gateways = self.gateways();
        let own_routes = route::routes(socket)?.into_iter().filter(|route| route.is_overlay_of(&gateways));
        let pod_cidrs = own_routes.map(|route| route.destination).collect();
        let Some(device) = route::link_by_name(socket, &self.device)? else {
            return Ok((RemoteNodes { pod_cidrs, ..RemoteNodes::default() }, None));
        };
        let is_wireguard = device.kind == "wireguard";
        let port = if is_wireguard { Wireguard::open()?.device(&self.device)?.port } else { VXLAN_PORT };
        let mtu = Some(device.mtu).filter(|mtu| *mtu < self.pod_mtu);
        Ok((RemoteNodes { pod_cidrs, device: Some(device.name), port: Some(port) }, mtu))
    }

    /// Configures routes to the pods of exactly these nodes.
    pub(crate) fn sync(
        &mut self,
        socket: &mut Socket,
        transport: Transport,
        nodes: &[RemoteNode],
    ) -> Result<OverlayStatus, NetworkError> {
        if nodes.is_empty() {
            self.remove_device(socket)?;
            let problems = self.set_routes(socket, RouteMode::Direct, nodes)?;
            return Ok(OverlayStatus { problems, ..OverlayStatus::default() });
        }
        self.underlay_mtu = self.find_underlay_mtu(socket, transport, nodes);
        let (route_mode, wireguard) = self.ensure_transport(socket, transport, nodes)?;
        let problems = self.set_routes(socket, route_mode, nodes)?;
        let needs_link_local = transport == Transport::Routes && self.pod_cidr_v6.is_some();
        let link_local = if needs_link_local { routes::link_local_towards(socket, nodes)? } else { None };
        Ok(OverlayStatus { wireguard, link_local, problems, mtu_changed: false })
    }
}
