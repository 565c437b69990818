//! The way to pods of other machines: a route for each machine, and a device that carries packets there where they need
//! that.
//!
//! | [`Transport`] | device | who is where |
//! |---|---|---|
//! | WireGuard | `links-…` | peers: each has a key, and sends from its own range; the kernel follows those that move |
//! | VXLAN | `links-…` | entries for each machine in the tables of neighbours and of the device |
//! | plain routes | none | each route leads to the machine itself |
//!
//! Device and routes send from the address that pods know as their gateway: so what this machine itself sends comes
//! from where the others know the way back to, whatever reverse path filters they have.
//!
//! [`Overlay::sync`] is told who the others are, and makes exactly that so. It remembers next to nothing: what is there
//! is read from the kernel, where an earlier stead or somebody else may have changed it. **While there are no others
//! there is no device and no route.**

mod device;
mod peers;
mod routes;

use std::collections::HashMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

pub(crate) use self::device::device_name;
use self::device::{RouteMode, VXLAN_PORT};
use self::peers::AdvertisedEndpoints;
use crate::cidr::Ipv4Cidr;
use crate::error::NetworkError;
use crate::firewall::RemoteNodes;
use crate::netlink::wireguard::{Key, Wireguard};
use crate::netlink::{Socket, route};

/// How packets reach pods of other machines. All machines must have the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transport {
    /// Encrypted, through any network.
    #[default]
    Wireguard,
    /// Not encrypted, through any network in which machines reach each other.
    Vxlan,
    /// As they are, where all machines are neighbours in one network.
    Routes,
}

const TRANSPORTS: [(Transport, &str); 3] =
    [(Transport::Wireguard, "wireguard"), (Transport::Vxlan, "vxlan"), (Transport::Routes, "routes")];

impl Transport {
    /// By how many bytes packets grow on the way.
    fn overhead(self) -> u32 {
        match self {
            // With IPv6 around them, as `wg-quick` reckons.
            Transport::Wireguard => 80,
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
        entry.map(|(transport, _)| *transport).ok_or("write wireguard, vxlan or routes")
    }
}

/// By what other machines know this one, and let in what it sends. As text it is what the `wg` tool shows.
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
        key.map(PublicKey).ok_or("a key of WireGuard is 32 bytes in base64")
    }
}

/// Another machine whose pods are to be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteNode {
    /// Its name, for messages.
    pub name: String,
    /// The addresses of its pods.
    pub pod_cidr: Ipv4Cidr,
    /// Where this machine reaches it.
    pub address: Ipv4Addr,
    /// Its key, when it has told it. Only WireGuard needs that.
    pub key: Option<PublicKey>,
    /// Where its WireGuard listens, as far as it knows.
    pub endpoint: Option<SocketAddrV4>,
}

/// What came of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OverlayStatus {
    /// This machine's key, and the port that it listens at: the others need them.
    pub wireguard: Option<(PublicKey, u16)>,
    /// One sentence for each machine whose pods cannot be reached: its name, what is wrong, `: `, and what to do.
    pub problems: Vec<String>,
    /// Whether pods that are attached already send larger packets than get through, or smaller ones than they may:
    /// [`Network::update_pod_mtus`](crate::Network::update_pod_mtus).
    pub mtu_changed: bool,
}

/// The way to the others.
pub(crate) struct Overlay {
    device: String,
    /// The addresses of this machine's pods.
    pod_cidr: Ipv4Cidr,
    key_file: PathBuf,
    /// The largest packet that leaves this machine, in bytes.
    mtu: u32,
    advertised_endpoints: AdvertisedEndpoints,
}

impl Overlay {
    pub(crate) fn new(instance: &str, pod_cidr: Ipv4Cidr, dir: &Path, mtu: u32) -> Overlay {
        let key_file = dir.join("wireguard-key");
        Overlay {
            device: device_name(instance),
            pod_cidr,
            key_file,
            mtu,
            advertised_endpoints: AdvertisedEndpoints::default(),
        }
    }

    /// When WireGuard has heard of each machine for the last time, in seconds since 1970; 0: never.
    pub(crate) fn last_handshakes(&self) -> Result<HashMap<PublicKey, u64>, NetworkError> {
        let device = Wireguard::open()?.device(&self.device)?;
        Ok(device.peers.iter().map(|peer| (PublicKey(peer.key), peer.last_handshake)).collect())
    }

    /// What the firewall is to know.
    pub(crate) fn remote_nodes(
        &self,
        transport: Transport,
        nodes: &[RemoteNode],
        status: &OverlayStatus,
    ) -> RemoteNodes {
        RemoteNodes {
            pod_cidrs: nodes.iter().map(|node| node.pod_cidr).collect(),
            device: (transport != Transport::Routes).then(|| self.device.clone()),
            port: match transport {
                Transport::Wireguard => status.wireguard.map(|(_, port)| port),
                Transport::Vxlan => Some(VXLAN_PORT),
                Transport::Routes => None,
            },
        }
    }

    /// The largest packet that gets to pods of other machines, where that is less than leaves this one.
    pub(crate) fn mtu(&self, transport: Transport) -> Option<u32> {
        Some(self.mtu - transport.overhead()).filter(|mtu| *mtu < self.mtu)
    }

    /// What an earlier stead has left: what the firewall is to know, and the largest packet as [`Overlay::mtu`] has it.
    /// It holds until somebody says who the others are now.
    pub(crate) fn read_existing(
        &self,
        socket: &mut Socket,
    ) -> Result<(RemoteNodes, Option<u32>), NetworkError> {
        let own_routes = route::routes(socket)?
            .into_iter()
            .filter(|route| route.overlay_source == Some(self.pod_cidr.gateway()));
        let pod_cidrs =
            own_routes.filter_map(|route| Ipv4Cidr::new(route.destination, route.prefix_len).ok()).collect();
        let Some(device) = route::link_by_name(socket, &self.device)? else {
            return Ok((RemoteNodes { pod_cidrs, ..RemoteNodes::default() }, None));
        };
        let is_wireguard = device.kind == "wireguard";
        let port = if is_wireguard { Wireguard::open()?.device(&self.device)?.port } else { VXLAN_PORT };
        let mtu = Some(device.mtu).filter(|mtu| *mtu < self.mtu);
        Ok((RemoteNodes { pod_cidrs, device: Some(device.name), port: Some(port) }, mtu))
    }

    /// Leads to the pods of these machines, and to nobody else's.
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
        let (route_mode, wireguard) = self.ensure_transport(socket, transport, nodes)?;
        let problems = self.set_routes(socket, route_mode, nodes)?;
        Ok(OverlayStatus { wireguard, problems, mtu_changed: false })
    }
}
