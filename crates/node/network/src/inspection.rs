//! Finds the obstacles to a pod network, whether or not it exists yet. Nothing here changes the host or sends a packet.

use std::io;
use std::net::IpAddr;

use apimachinery::cidr::Family;
use nix::sched::{CloneFlags, unshare};
use rustix::io::Errno;

use crate::host_firewall::{HostFirewall, Traffic, comment_prefix};
use crate::netlink::nft::{ForeignChain, Hook, NFPROTO_INET, NFPROTO_IPV6, Table, foreign_chains};
use crate::netlink::route::{self, Link};
use crate::netlink::tunnel::add_of_kind;
use crate::netlink::{NetlinkError, Socket};
use crate::network::{Bridge, Ipv6Ranges, instance_tag};
use crate::overlay::Overlay;
use crate::{Config, Diagnosis, NetworkError, Obstacle, Protocol, bridge_netfilter, host};

/// Returns whether the kernel has a kind of link, such as `wireguard`, by creating one in a temporary namespace.
/// The kernel loads the module if necessary. Returns `None` without the privileges.
pub fn supports_link(kind: &'static str) -> Option<bool> {
    let probe = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET).ok()?;
        let results = Socket::route().ok()?.request_each(vec![add_of_kind("probe", 1280, kind)]).ok()?;
        // A kind that needs more attributes fails with another error.
        (results != [Err(Errno::PERM)]).then(|| results != [Err(Errno::OPNOTSUPP)])
    });
    probe.join().ok()?
}

/// Like [`supports_link`], for nf_tables.
pub fn supports_nftables() -> Option<bool> {
    match Socket::netfilter().and_then(|mut socket| foreign_chains(&mut socket)) {
        Err(error) if error.errno == Errno::PERM => None,
        result => Some(result.is_ok()),
    }
}

/// The traffic that this host must accept from other nodes.
#[derive(Clone, Debug, Default)]
pub struct Inbound {
    /// This host's address.
    pub address: Option<IpAddr>,
    /// The TCP ports, which the administrator has to open.
    pub tcp_ports: Vec<u16>,
    /// The overlay's UDP port, which stead opens where it can.
    pub overlay_port: Option<u16>,
}

/// A read-only view of the host for one pod network.
pub struct Inspection<'a> {
    config: &'a Config,
    instance: String,
    links: Vec<Link>,
    /// Its index is 0 if it does not exist.
    bridge: Bridge,
}

impl<'a> Inspection<'a> {
    /// Lists the host's links.
    pub fn new(config: &'a Config) -> Result<Self, NetworkError> {
        let instance = instance_tag(&config.instance)?;
        let name = host::bridge_name(&instance);
        let links = route::links(&mut Socket::route()?)?;
        let (index, mtu) =
            links.iter().find(|link| link.name == name).map_or((0, 0), |link| (link.index, link.mtu));
        let bridge = Bridge { name, index, mtu, port_prefix: host::port_prefix(&instance) };
        Ok(Self { config, instance, links, bridge })
    }

    /// Returns the errors with which [`Network::open`](crate::Network::open) would reject the pod and Service ranges.
    pub fn conflicts(&self) -> Result<Vec<NetworkError>, NetworkError> {
        let socket = &mut Socket::route()?;
        let mut conflicts = Vec::from_iter(host::check_pod_cidr(socket, &self.instance, self.config).err());
        if !self.config.shares_service_cidr
            && let Some(cidr) = self.config.service_cidr
        {
            let owner = host::service_cidr_owner(socket, &self.instance, cidr)?;
            conflicts.extend(owner.map(|bridge| NetworkError::ServiceCidrInUse { cidr, bridge }));
        }
        Ok(conflicts)
    }

    /// Returns the bridges of virtual machines whose traffic the host's firewall filters, or will once stead runs.
    pub fn filtered_bridges(&self) -> Vec<Obstacle> {
        bridge_netfilter::filtered_bridges(&self.links)
    }

    /// Returns the obstacles in the routing to this node's pods. There are none before the bridge exists.
    pub fn routing(&self) -> Result<Vec<Obstacle>, NetworkError> {
        if self.bridge.index == 0 {
            return Ok(Vec::new());
        }
        let diagnosis = self.diagnosis()?;
        Ok(diagnosis.routing()?.into_iter().chain(diagnosis.forwarding()).collect())
    }

    fn diagnosis(&self) -> Result<Diagnosis, NetworkError> {
        let diagnosis = Diagnosis::new(&self.bridge, self.config);
        if let Some(ranges) = Ipv6Ranges::in_use(&mut Socket::route()?, &self.config.dir, &self.instance)? {
            diagnosis.enable_ipv6(ranges.pods);
        }
        Ok(diagnosis)
    }

    /// Returns the UDP port of the tunnel device, if it exists.
    pub fn overlay_port(&self) -> Option<u16> {
        let overlay = Overlay::new(&self.instance, self.config.pod_cidr, &self.config.dir, self.bridge.mtu);
        overlay.read_existing(&mut Socket::route().ok()?).ok()?.0.port
    }

    /// Returns the obstacles in nf_tables that stead does not remove by itself.
    pub fn nftables(&self, has_pods: bool, inbound: &Inbound) -> Result<Vec<Obstacle>, NetlinkError> {
        let socket = &mut Socket::netfilter()?;
        let firewall = HostFirewall::new(&self.bridge.name, &self.config.host_ports);
        let mut obstacles = Vec::new();
        let has_ipv6_pods = Table::for_bridge(&self.bridge.name, Family::V6).exists(socket)?;
        let tunnel = inbound.overlay_port.map(|_| crate::overlay::device_name(&self.instance));
        let traffic = Traffic {
            device: tunnel.as_deref(),
            has_ipv6_pods,
            overlay_port: inbound.overlay_port,
            ..Traffic::default()
        };
        let family = inbound.address.map_or(Family::V4, Family::of);
        for chain in HostFirewall::default_deny_chains(socket)? {
            if has_pods && chain.table.has_owner(socket)? {
                let obstacle = firewall.obstacle_in(socket, &chain, traffic)?;
                obstacles.extend(obstacle.filter(|obstacle| !obstacles.contains(obstacle)));
            }
            if chain.hook == Hook::Input && chain.table.handles(family) && !inbound.tcp_ports.is_empty() {
                obstacles.extend(closed_ports(socket, &chain, &inbound.tcp_ports)?);
            }
        }
        Ok(obstacles)
    }

    /// Returns the obstacles in iptables-legacy.
    pub fn legacy_firewall(&self, has_pods: bool, inbound: &Inbound) -> io::Result<Vec<Obstacle>> {
        let mut obstacles = if has_pods {
            self.diagnosis().map_err(io::Error::other)?.legacy_firewall()?
        } else {
            Vec::new()
        };
        if let Some(address) = inbound.address {
            let tcp = inbound.tcp_ports.iter().map(|port| (Protocol::Tcp, *port));
            let ports: Vec<_> = tcp.chain(inbound.overlay_port.map(|port| (Protocol::Udp, port))).collect();
            obstacles.extend(Diagnosis::closed_legacy_ports(address, &ports)?);
        }
        Ok(obstacles)
    }
}

/// Returns an obstacle for each TCP port that no rule or set in the table of a default-deny chain mentions.
fn closed_ports(
    socket: &mut Socket,
    chain: &ForeignChain,
    ports: &[u16],
) -> Result<Vec<Obstacle>, NetlinkError> {
    let table = &chain.table;
    let name = &chain.table.name;
    let mut rules = table.all_rules(socket)?;
    rules.retain(|rule| !rule.comment.starts_with(&comment_prefix(host::BRIDGE_PREFIX)));
    let mut closed = ports.to_vec();
    closed.retain(|port| !rules.iter().any(|rule| rule.matches_port(*port)));
    for set in table.sets(socket)? {
        let elements = table.list_elements(socket, &set)?;
        closed.retain(|port| !elements.iter().any(|element| element.key == port.to_be_bytes()));
    }
    let is_ufw = table.chains(socket)?.iter().any(|chain| chain.starts_with("ufw-"));
    let family = match table.family {
        NFPROTO_INET => "inet",
        NFPROTO_IPV6 => "ip6",
        _ => "ip",
    };
    let obstacle = |port: u16| Obstacle {
        cause: format!(
            "the firewall (nf_tables table {name}) denies by default and has no rule for port {port}/tcp, which other nodes need"
        ),
        fix: match (family, name.as_str(), chain.name.as_str()) {
            (_, "firewalld", _) => {
                format!("firewall-cmd --permanent --add-port={port}/tcp && firewall-cmd --reload")
            }
            _ if is_ufw => format!("ufw allow {port}/tcp"),
            ("ip" | "ip6", "filter", "INPUT") => {
                format!("{family}tables -I INPUT -p tcp --dport {port} -j ACCEPT")
            }
            (.., chain) => format!("nft insert rule {family} {name} {chain} tcp dport {port} accept"),
        },
    };
    Ok(closed.into_iter().map(obstacle).collect())
}
