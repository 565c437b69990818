//! The tunnel device for pod traffic between nodes.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use apimachinery::cidr::Family;
use rustix::io::Errno;

use super::routes::vtep_mac;
use super::{Overlay, PublicKey, RemoteNode, Transport, underlay};
use crate::error::NetworkError;
use crate::netlink::route::{self, Address, Link};
use crate::netlink::tunnel::{add_vxlan, add_wireguard};
use crate::netlink::wireguard::{Key, Wireguard};
use crate::netlink::{NetlinkError, Socket};
use crate::{host, sysctls};

/// The WireGuard UDP port. It differs from the default, which a VPN on the host may use. If it is in use too, the
/// kernel picks another.
pub(super) const WIREGUARD_PORT: u16 = 51_842;
/// The VXLAN UDP port on all nodes: the Linux default.
pub(super) const VXLAN_PORT: u16 = 8472;
/// The VXLAN network identifier.
const VXLAN_VNI: u32 = 51_842;
/// The alias of a VXLAN device that sends IPv6. The kernel neither reports nor changes a device's family.
const IPV6_ALIAS: &str = "over IPv6";

/// Returns the name of an instance's tunnel device.
pub(crate) fn device_name(instance: &str) -> String {
    format!("links-{instance}")
}

/// The kind of next hop for routes to other nodes.
#[derive(Clone, Copy, Debug)]
pub(super) enum RouteMode {
    /// This WireGuard device, which selects the peer itself.
    Wireguard(u32),
    /// This VXLAN device, which needs entries for each node.
    Vxlan(u32),
    /// The node's own address.
    Direct,
}

impl Overlay {
    /// Finds or creates the tunnel device, if the transport needs one. For WireGuard, also returns this node's key and
    /// port.
    pub(super) fn ensure_transport(
        &mut self,
        socket: &mut Socket,
        transport: Transport,
        nodes: &[RemoteNode],
    ) -> Result<(RouteMode, Option<(PublicKey, u16)>), NetworkError> {
        match transport {
            Transport::Routes => {
                self.remove_device(socket)?;
                Ok((RouteMode::Direct, None))
            }
            Transport::Vxlan => {
                let device = self.ensure_device(socket, transport, nodes)?;
                self.bring_up(socket, device)?;
                Ok((RouteMode::Vxlan(device), None))
            }
            Transport::Wireguard => {
                let device = self.ensure_device(socket, transport, nodes)?;
                let key_and_port = self.ensure_wireguard(socket, device, nodes)?;
                Ok((RouteMode::Wireguard(device), Some(key_and_port)))
            }
        }
    }

    pub(super) fn remove_device(&self, socket: &mut Socket) -> Result<(), NetworkError> {
        let Some(link) = route::link_by_name(socket, &self.device)? else { return Ok(()) };
        let context = format!("cannot remove link {}", self.device);
        Ok(socket.request(&context, vec![route::delete_link(link.index)])?)
    }

    /// Ensures that the device exists with the right kind, MTU and address. It may still be down.
    fn ensure_device(
        &self,
        socket: &mut Socket,
        transport: Transport,
        nodes: &[RemoteNode],
    ) -> Result<u32, NetworkError> {
        let underlay = underlay(nodes);
        let mtu = self.payload_mtu(transport, nodes);
        let (kind, message) = match transport {
            Transport::Vxlan => {
                let mac = vtep_mac(self.pod_cidr.network());
                ("vxlan", add_vxlan(&self.device, mtu, mac, (VXLAN_VNI, VXLAN_PORT), underlay))
            }
            _ => ("wireguard", add_wireguard(&self.device, mtu)),
        };
        let find = |socket: &mut Socket| route::link_by_name(socket, &self.device);
        let is_ipv6_vxlan = (transport, underlay) == (Transport::Vxlan, Family::V6);
        let has_expected_kind =
            |link: &Link| link.kind == kind && (link.alias == IPV6_ALIAS) == is_ipv6_vxlan;
        let device = match find(socket)?.filter(has_expected_kind) {
            Some(link) => link.index,
            None => {
                self.remove_device(socket)?;
                let alias = is_ipv6_vxlan.then(|| route::set_alias(&self.device, IPV6_ALIAS));
                let messages = [message].into_iter().chain(alias).collect();
                let created = socket.request(&format!("cannot create link {}", self.device), messages);
                created.map_err(|error| match (error.errno, transport) {
                    (Errno::OPNOTSUPP, Transport::Wireguard) => NetworkError::NoWireguard,
                    (Errno::OPNOTSUPP, _) => NetworkError::NoVxlan,
                    _ => error.into(),
                })?;
                // Disabling IPv6 fails harmlessly on a kernel without IPv6.
                let created = find(socket)?
                    .ok_or_else(|| NetlinkError::new("cannot find the newly created link", Errno::NODEV))?;
                let _ = socket.request_each(vec![route::disable_ipv6_autoconf(created.index)]);
                created.index
            }
        };
        let context = format!("cannot set up link {}", self.device);
        socket.request(&context, vec![route::set_mtu(device, mtu)])?;
        sysctls::harden(&self.device, self.pod_cidr_v6.is_some())?;
        let gateways = self.gateways().into_iter().filter(|ip| ip.is_ipv4() || mtu >= host::MIN_IPV6_MTU);
        // Adding an address again would notify address watchers.
        let existing = route::addresses(socket)?;
        let missing = gateways
            .map(|ip| Address { net: ip.into(), link: device })
            .filter(|address| !existing.contains(address));
        socket.request(&context, missing.map(route::add_address).collect())?;
        // NodePorts on loopback can also route to remote pods. The guard chain prevents those pods from exploiting
        // this.
        host::enable_route_localnet(&self.device)?;
        Ok(device)
    }

    fn bring_up(&self, socket: &mut Socket, device: u32) -> Result<(), NetlinkError> {
        socket.request(&format!("cannot bring up link {}", self.device), vec![route::set_up(device)])
    }

    /// Configures the device's key, port and peers, and brings it up.
    fn ensure_wireguard(
        &mut self,
        socket: &mut Socket,
        device: u32,
        nodes: &[RemoteNode],
    ) -> Result<(PublicKey, u16), NetworkError> {
        let mut wireguard = Wireguard::open()?;
        let mut current = wireguard.device(&self.device)?;
        if current.public_key == Key::default() {
            let key = private_key(&self.key_file)
                .map_err(|error| NetworkError::Key { path: self.key_file.clone(), error })?;
            wireguard.set_device(&self.device, &key, WIREGUARD_PORT)?;
            if socket.request_each(vec![route::set_up(device)]) == Ok(vec![Err(Errno::ADDRINUSE)]) {
                wireguard.set_device(&self.device, &key, 0)?;
            }
        }
        self.bring_up(socket, device)?;
        current = wireguard.device(&self.device)?;
        wireguard.change_peers(&self.device, &self.advertised_endpoints.changes(&current.peers, nodes))?;
        Ok((PublicKey(current.public_key), current.port))
    }
}

/// Loads or generates the node's private key, which never leaves the node. The kernel clamps it.
fn private_key(path: &Path) -> io::Result<Key> {
    let mut key = Key::default();
    match File::open(path).and_then(|mut file| file.read_exact(&mut key)) {
        Ok(()) => {}
        // Older releases did not write the key atomically, so a crash may have left it truncated.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => {
            File::open("/dev/urandom")?.read_exact(&mut key)?;
            atomic_file::write(path, &key, 0o600)?;
        }
        Err(error) => return Err(error),
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn private_key_is_persisted_with_mode_0600() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("wireguard-key");
        let key = private_key(&path).unwrap();
        assert_ne!(key, Key::default());
        assert_eq!(private_key(&path).unwrap(), key);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn truncated_private_key_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("wireguard-key");
        std::fs::write(&path, "").unwrap();
        let key = private_key(&path).unwrap();
        assert_ne!(key, Key::default());
        assert_eq!(std::fs::read(&path).unwrap(), key);
    }
}
