//! Links, addresses and routes (include/uapi/linux/{rtnetlink,if_link,if_addr}.h).

use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, BorrowedFd};

use rustix::io::Errno;

use super::message::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use super::{Attributes, Message, NetlinkError, Socket};
use crate::cidr::Ipv4Cidr;

const RTM_NEWLINK: u16 = 16;
const RTM_DELLINK: u16 = 17;
const RTM_GETLINK: u16 = 18;
const RTM_NEWADDR: u16 = 20;
const RTM_GETADDR: u16 = 22;
const RTM_NEWROUTE: u16 = 24;
const RTM_DELROUTE: u16 = 25;
const RTM_GETROUTE: u16 = 26;

const IFLA_ADDRESS: u16 = 1;
const IFLA_IFNAME: u16 = 3;
const IFLA_MTU: u16 = 4;
const IFLA_MASTER: u16 = 10;
const IFLA_OPERSTATE: u16 = 16;
const IFLA_LINKINFO: u16 = 18;
const IFLA_IFALIAS: u16 = 20;
const IFLA_AF_SPEC: u16 = 26;
const IFLA_NET_NS_FD: u16 = 28;
const IFLA_NUM_TX_QUEUES: u16 = 31;
const IFLA_NUM_RX_QUEUES: u16 = 32;
const IFLA_INFO_KIND: u16 = 1;
const IFLA_INFO_DATA: u16 = 2;
const IFLA_INFO_SLAVE_KIND: u16 = 4;
const IFLA_INFO_SLAVE_DATA: u16 = 5;
const IFLA_BR_MCAST_SNOOPING: u16 = 23;
const IFLA_BR_NF_CALL_IPTABLES: u16 = 36;
const IFLA_BRPORT_STATE: u16 = 1;
const IFLA_BRPORT_MODE: u16 = 4;
const VETH_INFO_PEER: u16 = 1;

const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_BROADCAST: u16 = 4;
const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_PREFSRC: u16 = 7;
const RTA_METRICS: u16 = 8;
const RTA_TABLE: u16 = 15;
const RTAX_MTU: u16 = 2;

const AF_INET: u8 = 2;
const AF_INET6: u16 = 10;
const IFLA_INET6_ADDR_GEN_MODE: u16 = 8;
const IN6_ADDR_GEN_MODE_NONE: u8 = 1;
const IFF_UP: u32 = 1;
const IF_OPER_UP: u8 = 6;
const BR_STATE_FORWARDING: u8 = 3;
const RT_TABLE_MAIN: u8 = 254;
const RT_TABLE_LOCAL: u32 = 255;
const RTM_F_CLONED: u32 = 0x200;
const RTM_F_LOOKUP_TABLE: u32 = 0x1000;
const RTPROT_BOOT: u8 = 3;
const RTN_UNICAST: u8 = 1;
const RT_SCOPE_UNIVERSE: u8 = 0;
const RT_SCOPE_LINK: u8 = 253;
/// Matches any scope when deleting a route.
const RT_SCOPE_NOWHERE: u8 = 255;
const RTNH_F_ONLINK: u32 = 4;
/// The protocol number that marks routes to remote pods (`proto 83` in `ip route`). No routing daemon uses it.
const RTPROT_STEAD: u8 = 83;

/// The longest alias that a link may have, in bytes (`IFALIASZ` less the NUL).
const MAX_ALIAS_LEN: usize = 255;

/// A hardware address.
pub(crate) type Mac = [u8; 6];

/// A network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    /// `bridge`, `veth`, …; empty for hardware.
    pub(crate) kind: String,
    /// The index of the bridge that the link is a port of.
    pub(crate) master: Option<u32>,
    pub(crate) mtu: u32,
    /// Whether the link's operational state is up.
    pub(crate) operational: bool,
    /// Whether the link is a bridge port in the forwarding state.
    pub(crate) forwarding: bool,
    /// The hardware address, if it is six bytes long.
    pub(crate) mac: Option<Mac>,
    /// The interface alias.
    pub(crate) alias: String,
}

/// An IPv4 address on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) ip: Ipv4Addr,
    pub(crate) prefix_len: u8,
    pub(crate) link: u32,
}

/// An IPv4 route; the default route has prefix length 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) table: u32,
    pub(crate) destination: Ipv4Addr,
    pub(crate) prefix_len: u8,
    pub(crate) link: Option<u32>,
    /// The next hop, unless the destination is directly connected.
    pub(crate) gateway: Option<Ipv4Addr>,
    /// The preferred source address, if stead created this route for remote pods ([`OverlayRoute`]).
    pub(crate) overlay_source: Option<Ipv4Addr>,
}

/// A route to another node's pods.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OverlayRoute {
    pub(crate) destination: Ipv4Cidr,
    /// The source address for this node's own traffic, to which other nodes have a return route. It also identifies the
    /// instance that owns the route.
    pub(crate) source: Ipv4Addr,
    pub(crate) next_hop: NextHop,
}

/// The next hop of a route.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NextHop {
    /// A device that selects the peer itself.
    Device(u32),
    /// An on-link neighbour behind a device.
    Neighbour(u32, Ipv4Addr),
    /// A node on a directly connected network.
    Gateway(Ipv4Addr),
}

/// The parameters of a pod's veth pair.
pub(crate) struct Veth<'a> {
    pub(crate) host_name: &'a str,
    pub(crate) host_mac: Mac,
    pub(crate) bridge: u32,
    pub(crate) pod_name: &'a str,
    pub(crate) pod_mac: Mac,
    pub(crate) netns: BorrowedFd<'a>,
    pub(crate) mtu: u32,
}

/// `struct ifinfomsg`.
fn link_header(index: u32, flags: u32) -> [u8; 16] {
    let mut header = [0; 16];
    header[4..8].copy_from_slice(&index.to_ne_bytes());
    header[8..12].copy_from_slice(&flags.to_ne_bytes());
    header[12..16].copy_from_slice(&flags.to_ne_bytes());
    header
}

/// Creates a bridge that is up and has a fixed MAC address, independent of its ports.
pub(crate) fn add_bridge(name: &str, mac: Mac, mtu: u32) -> Message {
    Message::new(RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, &link_header(0, IFF_UP))
        .string(IFLA_IFNAME, name)
        .u32(IFLA_MTU, mtu)
        .attr(IFLA_ADDRESS, &mac)
        .nest(IFLA_LINKINFO, |info| {
            info.string(IFLA_INFO_KIND, "bridge")
                .nest(IFLA_INFO_DATA, |data| data.u8(IFLA_BR_MCAST_SNOOPING, 0))
        })
}

/// Creates a pod's veth pair. The host end is up and attached to the bridge; the pod end is in the pod's namespace and
/// still down.
///
/// One queue per end is requested explicitly. Otherwise, for each end, the kernel allocates a queue per CPU, disables
/// all but one, and waits for all CPUs to synchronize.
pub(crate) fn add_veth(veth: &Veth<'_>) -> Message {
    // A descriptor is never negative; the kernel reads it as u32.
    let netns = veth.netns.as_raw_fd().unsigned_abs();
    let with_one_queue = |link: Message| link.u32(IFLA_NUM_TX_QUEUES, 1).u32(IFLA_NUM_RX_QUEUES, 1);
    let link = Message::new(RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, &link_header(0, IFF_UP))
        .string(IFLA_IFNAME, veth.host_name)
        .u32(IFLA_MTU, veth.mtu)
        .attr(IFLA_ADDRESS, &veth.host_mac)
        .u32(IFLA_MASTER, veth.bridge);
    with_one_queue(link).nest(IFLA_LINKINFO, |info| {
        info.string(IFLA_INFO_KIND, "veth").nest(IFLA_INFO_DATA, |data| {
            data.nest(VETH_INFO_PEER, |peer| {
                let peer = peer
                    .raw(&link_header(0, 0))
                    .string(IFLA_IFNAME, veth.pod_name)
                    .u32(IFLA_MTU, veth.mtu)
                    .attr(IFLA_ADDRESS, &veth.pod_mac)
                    .u32(IFLA_NET_NS_FD, netns);
                with_one_queue(peer)
            })
        })
    })
}

/// Makes the link a port of the bridge.
pub(crate) fn set_master(index: u32, bridge: u32) -> Message {
    Message::new(RTM_NEWLINK, 0, &link_header(index, IFF_UP)).u32(IFLA_MASTER, bridge)
}

/// Enables hairpin mode on a bridge port, so that a pod can reach itself through a Service address.
pub(crate) fn set_hairpin(name: &str) -> Message {
    Message::new(RTM_NEWLINK, 0, &link_header(0, 0)).string(IFLA_IFNAME, name).nest(IFLA_LINKINFO, |info| {
        info.string(IFLA_INFO_SLAVE_KIND, "bridge")
            .nest(IFLA_INFO_SLAVE_DATA, |data| data.u8(IFLA_BRPORT_MODE, 1))
    })
}

/// Passes traffic between the bridge's ports through netfilter, regardless of the host-wide setting.
pub(crate) fn enable_bridge_netfilter(name: &str) -> Message {
    Message::new(RTM_NEWLINK, 0, &link_header(0, 0)).string(IFLA_IFNAME, name).nest(IFLA_LINKINFO, |info| {
        info.string(IFLA_INFO_KIND, "bridge")
            .nest(IFLA_INFO_DATA, |data| data.u8(IFLA_BR_NF_CALL_IPTABLES, 1))
    })
}

/// Disables automatic IPv6 address generation on the link.
pub(crate) fn disable_ipv6_autoconf(index: u32) -> Message {
    Message::new(RTM_NEWLINK, 0, &link_header(index, 0)).nest(IFLA_AF_SPEC, |families| {
        families.nest(AF_INET6, |ipv6| ipv6.u8(IFLA_INET6_ADDR_GEN_MODE, IN6_ADDR_GEN_MODE_NONE))
    })
}

/// Sets the link's human-readable alias.
pub(crate) fn set_alias(name: &str, alias: &str) -> Message {
    let mut end = alias.len().min(MAX_ALIAS_LEN);
    while !alias.is_char_boundary(end) {
        end -= 1;
    }
    Message::new(RTM_NEWLINK, 0, &link_header(0, 0))
        .string(IFLA_IFNAME, name)
        .attr(IFLA_IFALIAS, &alias.as_bytes()[..end])
}

pub(crate) fn set_up(index: u32) -> Message {
    Message::new(RTM_NEWLINK, 0, &link_header(index, IFF_UP))
}

/// Sets a link up or down.
pub(crate) fn set_state(name: &str, is_up: bool) -> Message {
    let mut header = link_header(0, IFF_UP);
    if !is_up {
        header[8..12].fill(0);
    }
    Message::new(RTM_NEWLINK, 0, &header).string(IFLA_IFNAME, name)
}

pub(crate) fn set_mtu(index: u32, mtu: u32) -> Message {
    Message::new(RTM_NEWLINK, 0, &link_header(index, 0)).u32(IFLA_MTU, mtu)
}

pub(crate) fn delete_link(index: u32) -> Message {
    Message::new(RTM_DELLINK, 0, &link_header(index, 0))
}

/// Adds the address if it is missing.
pub(crate) fn add_address(address: Address, broadcast: Ipv4Addr) -> Message {
    let mut header = [0; 8];
    header[0] = AF_INET;
    header[1] = address.prefix_len;
    header[4..8].copy_from_slice(&address.link.to_ne_bytes());
    Message::new(RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE, &header)
        .attr(IFA_LOCAL, &address.ip.octets())
        .attr(IFA_ADDRESS, &address.ip.octets())
        .attr(IFA_BROADCAST, &broadcast.octets())
}

/// Sets the default route through `gateway`. `mtu` limits the packet size below the link's MTU.
pub(crate) fn add_default_route(gateway: Ipv4Addr, link: u32, mtu: Option<u32>) -> Message {
    let header = [AF_INET, 0, 0, 0, RT_TABLE_MAIN, RTPROT_BOOT, 0, RTN_UNICAST, 0, 0, 0, 0];
    let route = Message::new(RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, &header)
        .attr(RTA_GATEWAY, &gateway.octets())
        .u32(RTA_OIF, link);
    match mtu {
        Some(mtu) => route.nest(RTA_METRICS, |metrics| metrics.u32(RTAX_MTU, mtu)),
        None => route,
    }
}

impl OverlayRoute {
    /// Returns whether `route` is equivalent to this route.
    pub(crate) fn matches(&self, route: &Route) -> bool {
        let same_next_hop = match self.next_hop {
            NextHop::Device(link) => (route.link, route.gateway) == (Some(link), None),
            NextHop::Neighbour(link, gateway) => (route.link, route.gateway) == (Some(link), Some(gateway)),
            NextHop::Gateway(gateway) => route.gateway == Some(gateway),
        };
        let (network, len) = (self.destination.network(), self.destination.prefix_len());
        same_next_hop
            && (route.destination, route.prefix_len) == (network, len)
            && route.overlay_source == Some(self.source)
    }

    /// Creates the route, replacing any route to the same CIDR.
    pub(crate) fn add(&self) -> Message {
        let (scope, flags) = match self.next_hop {
            NextHop::Device(_) => (RT_SCOPE_LINK, 0),
            NextHop::Neighbour(..) => (RT_SCOPE_UNIVERSE, RTNH_F_ONLINK),
            NextHop::Gateway(_) => (RT_SCOPE_UNIVERSE, 0),
        };
        let len = self.destination.prefix_len();
        let mut header = [AF_INET, len, 0, 0, RT_TABLE_MAIN, RTPROT_STEAD, scope, RTN_UNICAST, 0, 0, 0, 0];
        header[8..].copy_from_slice(&flags.to_ne_bytes());
        let route = Message::new(RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, &header)
            .attr(RTA_DST, &self.destination.network().octets())
            .attr(RTA_PREFSRC, &self.source.octets());
        match self.next_hop {
            NextHop::Device(link) => route.u32(RTA_OIF, link),
            NextHop::Neighbour(link, gateway) => {
                route.u32(RTA_OIF, link).attr(RTA_GATEWAY, &gateway.octets())
            }
            NextHop::Gateway(gateway) => route.attr(RTA_GATEWAY, &gateway.octets()),
        }
    }
}

impl Route {
    pub(crate) fn is_main(&self) -> bool {
        self.table == u32::from(RT_TABLE_MAIN)
    }

    /// Deletes a route to another node's pods.
    pub(crate) fn delete(&self) -> Message {
        let header =
            [AF_INET, self.prefix_len, 0, 0, RT_TABLE_MAIN, RTPROT_STEAD, RT_SCOPE_NOWHERE, 0, 0, 0, 0, 0];
        let route = Message::new(RTM_DELROUTE, 0, &header).attr(RTA_DST, &self.destination.octets());
        match self.overlay_source {
            Some(source) => route.attr(RTA_PREFSRC, &source.octets()),
            None => route,
        }
    }
}

/// The link of this name; `None` if there is none.
pub(crate) fn link_by_name(socket: &mut Socket, name: &str) -> Result<Option<Link>, NetlinkError> {
    let request = Message::new(RTM_GETLINK, 0, &link_header(0, 0)).string(IFLA_IFNAME, name);
    match socket.get(request) {
        Ok(body) => Ok(parse_link(&body)),
        Err(Errno::NODEV) => Ok(None),
        Err(errno) => Err(NetlinkError::new(format!("cannot look up link {name}"), errno)),
    }
}

/// Returns the name of a link, or `None` if it no longer exists.
pub(crate) fn link_name(socket: &mut Socket, index: u32) -> Option<String> {
    Some(parse_link(&socket.get(Message::new(RTM_GETLINK, 0, &link_header(index, 0))).ok()?)?.name)
}

pub(crate) fn links(socket: &mut Socket) -> Result<Vec<Link>, NetlinkError> {
    let bodies = socket.dump("cannot list links", &Message::new(RTM_GETLINK, 0, &link_header(0, 0)))?;
    Ok(bodies.iter().filter_map(|body| parse_link(body)).collect())
}

fn parse_link(body: &[u8]) -> Option<Link> {
    let index = u32::from_ne_bytes(body.get(4..8)?.try_into().ok()?);
    let attributes = Attributes(body.get(16..)?);
    let info = attributes.nested(IFLA_LINKINFO);
    Some(Link {
        index,
        name: attributes.string(IFLA_IFNAME)?,
        kind: info.string(IFLA_INFO_KIND).unwrap_or_default(),
        master: attributes.u32(IFLA_MASTER),
        mtu: attributes.u32(IFLA_MTU).unwrap_or_default(),
        operational: attributes.find(IFLA_OPERSTATE) == Some(&[IF_OPER_UP]),
        forwarding: info.nested(IFLA_INFO_SLAVE_DATA).find(IFLA_BRPORT_STATE) == Some(&[BR_STATE_FORWARDING]),
        mac: attributes.find(IFLA_ADDRESS).and_then(|mac| mac.try_into().ok()),
        alias: attributes.string(IFLA_IFALIAS).unwrap_or_default(),
    })
}

/// All IPv4 addresses of the namespace.
pub(crate) fn addresses(socket: &mut Socket) -> Result<Vec<Address>, NetlinkError> {
    let header = [AF_INET, 0, 0, 0, 0, 0, 0, 0];
    let bodies = socket.dump("cannot list addresses", &Message::new(RTM_GETADDR, 0, &header))?;
    Ok(bodies.iter().filter_map(|body| parse_address(body)).collect())
}

fn parse_address(body: &[u8]) -> Option<Address> {
    let link = u32::from_ne_bytes(body.get(4..8)?.try_into().ok()?);
    let attributes = Attributes(body.get(8..)?);
    let ip = attributes.ipv4(IFA_LOCAL).or_else(|| attributes.ipv4(IFA_ADDRESS))?;
    Some(Address { ip, prefix_len: *body.get(1)?, link })
}

/// The IPv4 routes of the main table.
pub(crate) fn routes(socket: &mut Socket) -> Result<Vec<Route>, NetlinkError> {
    Ok(routes_of_all_tables(socket)?.into_iter().filter(Route::is_main).collect())
}

/// Returns the route that the kernel chooses for `address`, or `None` if it is unreachable or local.
pub(crate) fn lookup(socket: &mut Socket, address: Ipv4Addr) -> Option<Route> {
    let mut header = [AF_INET, 32, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    header[8..].copy_from_slice(&RTM_F_LOOKUP_TABLE.to_ne_bytes());
    parse_route(&socket.get(Message::new(RTM_GETROUTE, 0, &header).attr(RTA_DST, &address.octets())).ok()?)
}

/// Returns the IPv4 routes of all tables except the local one.
pub(crate) fn routes_of_all_tables(socket: &mut Socket) -> Result<Vec<Route>, NetlinkError> {
    let header = [AF_INET, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let bodies = socket.dump("cannot list routes", &Message::new(RTM_GETROUTE, 0, &header))?;
    // Cloned routes only cache a path MTU or a redirect.
    let flags = |body: &[u8]| Some(u32::from_ne_bytes(*body.get(8..)?.first_chunk()?));
    let configured = bodies.iter().filter(|body| flags(body).is_some_and(|flags| flags & RTM_F_CLONED == 0));
    Ok(configured.filter_map(|body| parse_route(body)).collect())
}

fn parse_route(body: &[u8]) -> Option<Route> {
    let attributes = Attributes(body.get(12..)?);
    let table = attributes.u32(RTA_TABLE).unwrap_or_else(|| u32::from(body[4]));
    (table != RT_TABLE_LOCAL).then(|| Route {
        table,
        destination: attributes.ipv4(RTA_DST).unwrap_or(Ipv4Addr::UNSPECIFIED),
        prefix_len: body[1],
        link: attributes.u32(RTA_OIF),
        gateway: attributes.ipv4(RTA_GATEWAY),
        overlay_source: attributes.ipv4(RTA_PREFSRC).filter(|_| body[5] == RTPROT_STEAD),
    })
}
