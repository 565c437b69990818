//! Routes (include/uapi/linux/rtnetlink.h).

use std::net::IpAddr;

use apimachinery::cidr::{IpNet, octets};

use crate::netlink::message::{NLM_F_CREATE, NLM_F_REPLACE, address_family, parse_family, parse_ip};
use crate::netlink::{Attributes, Message, NetlinkError, Socket};

const RTM_NEWROUTE: u16 = 24;
const RTM_DELROUTE: u16 = 25;
const RTM_GETROUTE: u16 = 26;

const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_PRIORITY: u16 = 6;
const RTA_PREFSRC: u16 = 7;
const RTA_METRICS: u16 = 8;
const RTA_TABLE: u16 = 15;
const RTA_VIA: u16 = 18;
const RTAX_MTU: u16 = 2;

const RT_TABLE_MAIN: u8 = 254;
const RT_TABLE_LOCAL: u32 = 255;
const RTM_F_CLONED: u32 = 0x200;
const RTM_F_LOOKUP_TABLE: u32 = 0x1000;
const RTM_F_FIB_MATCH: u32 = 0x2000;
const RTNH_F_ONLINK: u32 = 4;
const RTN_UNICAST: u8 = 1;
const RT_SCOPE_UNIVERSE: u8 = 0;
const RT_SCOPE_LINK: u8 = 253;
/// Matches any scope when deleting a route.
const RT_SCOPE_NOWHERE: u8 = 255;
const RTPROT_BOOT: u8 = 3;
/// The protocol number that marks routes to remote pods (`proto 83` in `ip route`). No routing daemon uses it.
const RTPROT_STEAD: u8 = 83;
/// A metric above those that network managers use.
const FALLBACK_METRIC: u32 = 1 << 20;

/// A route; a default route has prefix length 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) table: u32,
    pub(crate) destination: IpNet,
    /// Whether the route delivers packets, unlike `unreachable` or `blackhole`.
    pub(crate) is_unicast: bool,
    pub(crate) link: Option<u32>,
    /// The next hop, unless the destination is directly connected.
    pub(crate) gateway: Option<IpAddr>,
    source: Option<IpAddr>,
    protocol: u8,
}

/// A route to another node's pods.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OverlayRoute {
    pub(crate) destination: IpNet,
    /// The source address for this node's own traffic, to which other nodes have a return route. It also identifies the
    /// instance that owns the route.
    pub(crate) source: IpAddr,
    pub(crate) next_hop: NextHop,
}

/// The next hop of a route. That of an IPv4 route may have an IPv6 address, but not the reverse.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NextHop {
    /// A device that selects the peer itself.
    Device(u32),
    /// An on-link neighbour behind a device.
    Neighbour(u32, IpAddr),
    /// A node on a directly connected network.
    Gateway(IpAddr),
}

/// Starts a request with its `struct rtmsg` and destination.
fn request(kind: u16, destination: IpNet, protocol: u8, (scope, flags): (u8, u32)) -> Message {
    let family = address_family(destination.addr());
    let len = destination.prefix_len();
    let mut header = [family, len, 0, 0, RT_TABLE_MAIN, protocol, scope, RTN_UNICAST, 0, 0, 0, 0];
    header[8..].copy_from_slice(&flags.to_ne_bytes());
    let message_flags = if kind == RTM_NEWROUTE { NLM_F_CREATE | NLM_F_REPLACE } else { 0 };
    Message::new(kind, message_flags, &header).attr(RTA_DST, &octets(destination.network()))
}

/// Creates a route, replacing any route with the same destination and metric.
fn add(destination: IpNet, protocol: u8, next_hop: NextHop) -> Message {
    let route = |scope, flags| request(RTM_NEWROUTE, destination, protocol, (scope, flags));
    let (route, gateway) = match next_hop {
        NextHop::Device(link) => return route(RT_SCOPE_LINK, 0).u32(RTA_OIF, link),
        NextHop::Neighbour(link, gateway) => {
            (route(RT_SCOPE_UNIVERSE, RTNH_F_ONLINK).u32(RTA_OIF, link), gateway)
        }
        NextHop::Gateway(gateway) => (route(RT_SCOPE_UNIVERSE, 0), gateway),
    };
    if gateway.is_ipv4() == destination.addr().is_ipv4() {
        return route.attr(RTA_GATEWAY, &octets(gateway));
    }
    route
        .attr(RTA_VIA, &[u16::from(address_family(gateway)).to_ne_bytes().to_vec(), octets(gateway)].concat())
}

/// Sets the default route through `gateway`. `mtu` limits the packet size below the link's MTU.
pub(crate) fn add_default_route(gateway: IpAddr, link: u32, mtu: Option<u32>) -> Message {
    let route = add(IpNet::new_assert(gateway, 0), RTPROT_BOOT, NextHop::Gateway(gateway)).u32(RTA_OIF, link);
    match mtu {
        Some(mtu) => route.nest(RTA_METRICS, |metrics| metrics.u32(RTAX_MTU, mtu)),
        None => route,
    }
}

/// Adds a route to a link that neither replaces nor precedes another route to `destination`.
pub(crate) fn add_fallback_route(destination: IpNet, link: u32) -> Message {
    add(destination, RTPROT_BOOT, NextHop::Device(link)).u32(RTA_PRIORITY, FALLBACK_METRIC + link)
}

impl OverlayRoute {
    /// Returns whether `route` is equivalent to this route.
    pub(crate) fn matches(&self, route: &Route) -> bool {
        let same_next_hop = match self.next_hop {
            NextHop::Device(link) => (route.link, route.gateway) == (Some(link), None),
            NextHop::Neighbour(link, gateway) => (route.link, route.gateway) == (Some(link), Some(gateway)),
            NextHop::Gateway(gateway) => route.gateway == Some(gateway),
        };
        same_next_hop && route.destination == self.destination && route.source == Some(self.source)
    }

    /// Creates the route, replacing any route to the same CIDR.
    pub(crate) fn add(&self) -> Message {
        add(self.destination, RTPROT_STEAD, self.next_hop).attr(RTA_PREFSRC, &octets(self.source))
    }
}

impl Route {
    pub(crate) fn is_main(&self) -> bool {
        self.table == u32::from(RT_TABLE_MAIN)
    }

    /// Returns whether this is an [`OverlayRoute`] of the instance with these gateways. An IPv6 route outlives its
    /// source address, and then belongs to any instance.
    pub(crate) fn is_overlay_of(&self, gateways: &[IpAddr]) -> bool {
        self.protocol == RTPROT_STEAD && self.source.is_none_or(|source| gateways.contains(&source))
    }

    /// Deletes this route from the main table.
    pub(crate) fn delete(&self) -> Message {
        let route = request(RTM_DELROUTE, self.destination, self.protocol, (RT_SCOPE_NOWHERE, 0));
        match (self.source, self.link) {
            (Some(source), _) => route.attr(RTA_PREFSRC, &octets(source)),
            (None, Some(link)) => route.u32(RTA_OIF, link),
            (None, None) => route,
        }
    }
}

/// Returns the routes of the main table, those of IPv4 first.
pub(crate) fn routes(socket: &mut Socket) -> Result<Vec<Route>, NetlinkError> {
    Ok(routes_of_all_tables(socket)?.into_iter().filter(Route::is_main).collect())
}

/// Returns the route that the kernel chooses for `address`, or `None` if it is unreachable or local.
pub(crate) fn lookup(socket: &mut Socket, address: impl Into<IpAddr>) -> Option<Route> {
    let address: IpAddr = address.into();
    parse(&socket.get(request(RTM_GETROUTE, address.into(), 0, (0, RTM_F_LOOKUP_TABLE))).ok()?)
}

/// Returns the MTU that is configured on the route to `address`, if any. A plain lookup would also report a learned
/// path MTU, which expires.
pub(crate) fn configured_mtu(socket: &mut Socket, address: IpAddr) -> Option<u32> {
    let body = socket.get(request(RTM_GETROUTE, address.into(), 0, (0, RTM_F_FIB_MATCH))).ok()?;
    let (_header, attributes) = body.split_first_chunk::<12>()?;
    Attributes(attributes).nested(RTA_METRICS).u32(RTAX_MTU)
}

/// Returns the routes of all tables except the local one.
pub(crate) fn routes_of_all_tables(socket: &mut Socket) -> Result<Vec<Route>, NetlinkError> {
    let bodies = socket.dump("cannot list routes", &Message::new(RTM_GETROUTE, 0, &[0; 12]))?;
    // Cloned routes only cache a path MTU or a redirect.
    let flags = |body: &[u8]| Some(u32::from_ne_bytes(*body.get(8..)?.first_chunk()?));
    let configured = bodies.iter().filter(|body| flags(body).is_some_and(|flags| flags & RTM_F_CLONED == 0));
    Ok(configured.filter_map(|body| parse(body)).collect())
}

fn parse(body: &[u8]) -> Option<Route> {
    let (&[family, prefix_len, _, _, table, protocol, _, kind, ..], rest) = body.split_first_chunk::<12>()?;
    let family = parse_family(family)?;
    let attributes = Attributes(rest);
    Some(Route {
        table: Some(attributes.u32(RTA_TABLE).unwrap_or(table.into()))
            .filter(|table| *table != RT_TABLE_LOCAL)?,
        destination: IpNet::new(attributes.ip(RTA_DST).unwrap_or(family.unspecified()), prefix_len).ok()?,
        is_unicast: kind == RTN_UNICAST,
        // IPv6 reports loopback as the link of a route that delivers nothing.
        link: if kind == RTN_UNICAST { attributes.u32(RTA_OIF) } else { None },
        gateway: attributes.ip(RTA_GATEWAY).or_else(|| parse_ip(attributes.find(RTA_VIA)?.get(2..)?)),
        source: attributes.ip(RTA_PREFSRC),
        protocol,
    })
}
