//! Links, addresses and routes (include/uapi/linux/{rtnetlink,if_link,if_addr}.h).

mod addresses;
mod routes;

use std::os::fd::{AsRawFd, BorrowedFd};

use rustix::io::Errno;

pub(crate) use self::addresses::{Address, add_address, addresses};
pub(crate) use self::routes::{
    NextHop, OverlayRoute, Route, add_default_route, add_fallback_route, configured_mtu, lookup, routes,
    routes_of_all_tables,
};
use super::message::{NLM_F_CREATE, NLM_F_EXCL};
use super::{Attributes, Message, NetlinkError, Socket};

const RTM_NEWLINK: u16 = 16;
const RTM_DELLINK: u16 = 17;
const RTM_GETLINK: u16 = 18;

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
const IFLA_BR_NF_CALL_IP6TABLES: u16 = 37;
const IFLA_BRPORT_STATE: u16 = 1;
const IFLA_BRPORT_MODE: u16 = 4;
const VETH_INFO_PEER: u16 = 1;

const AF_INET6: u16 = 10;
const IFLA_INET6_ADDR_GEN_MODE: u16 = 8;
const IN6_ADDR_GEN_MODE_NONE: u8 = 1;
const IFF_UP: u32 = 1;
const IF_OPER_UP: u8 = 6;
const BR_STATE_FORWARDING: u8 = 3;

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
        info.string(IFLA_INFO_KIND, "bridge").nest(IFLA_INFO_DATA, |data| {
            data.u8(IFLA_BR_NF_CALL_IPTABLES, 1).u8(IFLA_BR_NF_CALL_IP6TABLES, 1)
        })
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
    Some(link_by_index(socket, index)?.name)
}

/// Returns a link, or `None` if it no longer exists.
pub(crate) fn link_by_index(socket: &mut Socket, index: u32) -> Option<Link> {
    parse_link(&socket.get(Message::new(RTM_GETLINK, 0, &link_header(index, 0))).ok()?)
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
