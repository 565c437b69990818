//! Service addresses in nf_tables: cluster IPs, node ports, addresses of load balancers, pods' host ports.
//!
//! Services with the same *number* of endpoints are in one set, for which a rule draws a random number below that; a
//! map leads from address, protocol, port and the number to the endpoint. So services and endpoints are elements, and a
//! change is the difference between two sets of elements, in one transaction: no rule is ever made for a service, and
//! nothing is flushed and filled again, which would lose packets. What kube-proxy's nftables mode does with a chain per
//! service and endpoint (KEP-3866).
//!
//! **No element leads to a chain**: for each such element that comes, the kernel walks through all elements of the
//! table that do (`nft_table_validate`), and every service would cost more than the one before. So services that let
//! only some sources in, and those whose clients stay with their endpoint, are in sets of their own, too ([`chains`]).
//!
//! Ports at every address of the host have maps of their own ([`sets`]).
//!
//! All of it is said as the `nft` tool would say it: people list the machine's firewall, save it, and load it again.

mod chains;
mod difference;
mod sets;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

pub(crate) use chains::{SharedSet, common_chains};
pub(crate) use difference::{Difference, RefCounts};
pub(crate) use sets::{
    ADDRESS, ADDRESS_AND_PORT, ADDRESS_PAIR, ADDRESS_SETS, FrontendSets, PORT, all as sets, set,
};
use sets::{HAIRPIN, HOST_PORT_SETS, PODS_ONLY, REMOTE};

use crate::cidr::Ipv4Cidr;
use crate::host::BRIDGE_PREFIX;
use crate::netlink::nft::{ElementData, Table, Verdict};
use crate::netlink::nft_expr::{CT_STATE_NEW, CT_STATUS_DNAT, CmpOp, Expressions, Ipv4Field};
use crate::netlink::{Message, NetlinkError, Socket};

/// A transport protocol; the number is the one in the IP header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Protocol {
    /// `TCP`
    Tcp = 6,
    /// `UDP`
    Udp = 17,
    /// `SCTP`
    Sctp = 132,
}

pub(crate) const PROTOCOLS: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

/// Where a port is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Frontend {
    /// The address; `None`: every address of the host, the loopback's too.
    pub address: Option<Ipv4Addr>,
    /// The protocol.
    pub protocol: Protocol,
    /// The port's number.
    pub port: u16,
}

/// One port of a service at one of its addresses, and where it leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceRule {
    /// Where it is reached.
    pub frontend: Frontend,
    /// The endpoints' addresses and target ports; without any, connections are refused.
    pub endpoints: Vec<(Ipv4Addr, u16)>,
    /// Without endpoints, packets get no answer instead of a refusal: there are endpoints, but not for who
    /// comes this way (traffic policy `Local`).
    pub drops_when_empty: bool,
    /// For how many seconds after its last connection a client stays with its endpoint; `None`: it does not.
    pub affinity: Option<u32>,
    /// The ranges that may connect, as addresses and lengths of prefixes; none: everybody may.
    pub sources: Vec<(Ipv4Addr, u8)>,
    /// Whether this is only the way for the instance's own pods: to the machine and to others, the address is
    /// somebody else's (see [`Network::is_own_service`](crate::Network::is_own_service)).
    pub pods_only: bool,
}

/// Elements by the set that they are in and their key.
pub(crate) type Elements = BTreeMap<(SetName, Vec<u8>), Option<ElementData>>;

/// Some sets are always there; others are [shared](Shared) by services that have something in common.
pub(crate) type SetName = Cow<'static, str>;

/// What stands for a list of services.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DesiredState {
    pub(crate) elements: Elements,
    /// What the services share, by name.
    pub(crate) shared: BTreeMap<String, SharedSet>,
}

/// The chain that remembers which client is with which endpoint.
pub(crate) const AFFINITY_CHAIN: &str = "remember";

/// The rules that remember where a new connection went, when it has been decided and before its source may change.
pub(crate) fn affinity_rules(table: &Table) -> Vec<Message> {
    let comment = "clients that stay with their endpoint";
    vec![
        table.append_rule("postrouting", comment, |rule| {
            rule.ct_status(CmpOp::Equal, CT_STATUS_DNAT).verdict(Verdict::Jump(AFFINITY_CHAIN))
        }),
        table.append_rule("input", comment, |rule| {
            rule.ct_state(CmpOp::Equal, CT_STATE_NEW)
                .ct_status(CmpOp::Equal, CT_STATUS_DNAT)
                .verdict(Verdict::Jump(AFFINITY_CHAIN))
        }),
    ]
}

/// The rules that all services share, for an instance with this bridge.
///
/// Another instance on the machine may have the same service addresses, for instance one made from a backup of this
/// one. Its pods reach only those services here that are at an address of the host. And whoever is no pod of this one
/// is not led to addresses here that are outside this one's range.
pub(crate) fn rules(table: &Table, bridge: &str) -> Vec<Message> {
    let skip_pods_only = |chain, except_bridge: bool| {
        table.append_rule(chain, "addresses that only pods know", |rule| {
            let rule = if except_bridge { rule.input_interface(CmpOp::NotEqual, bridge) } else { rule };
            rule.load_ipv4(Ipv4Field::Destination, 0).in_set(PODS_ONLY).verdict(Verdict::Accept)
        })
    };
    let jump_rules = |sets: &FrontendSets, chain, comment, restrict: &dyn Fn(Expressions) -> Expressions| {
        [sets.admission, sets.balance]
            .map(|next| table.append_rule(chain, comment, |rule| restrict(rule).verdict(Verdict::Jump(next))))
    };
    let service_addresses = |chain, restrict: &dyn Fn(Expressions) -> Expressions| {
        jump_rules(&ADDRESS_SETS, chain, "service addresses", restrict)
    };
    let mut messages = vec![
        skip_pods_only("prerouting", true),
        skip_pods_only("forward", true),
        skip_pods_only("output", false),
        skip_pods_only("output-filter", false),
    ];
    messages.extend(service_addresses("prerouting", &|rule| rule.input_interface(CmpOp::Equal, bridge)));
    messages.extend(service_addresses("prerouting", &|rule| {
        rule.input_interfaces(CmpOp::NotEqual, BRIDGE_PREFIX)
    }));
    messages.extend(service_addresses("prerouting", &Expressions::destined_for_this_host));
    messages.extend(service_addresses("output", &|rule| rule));
    for chain in ["prerouting", "output"] {
        messages.extend(jump_rules(
            &HOST_PORT_SETS,
            chain,
            "ports of the host",
            &Expressions::destined_for_this_host,
        ));
    }
    for chain in ["forward", "input", "output-filter"] {
        messages.push(table.append_rule(chain, "no endpoints", |rule| {
            ADDRESS_SETS.load(rule).in_set(ADDRESS_SETS.no_endpoints).reject()
        }));
    }
    for chain in ["input", "output-filter"] {
        messages.push(table.append_rule(chain, "ports of the host without endpoints", |rule| {
            HOST_PORT_SETS.load(rule.destined_for_this_host()).in_set(HOST_PORT_SETS.no_endpoints).reject()
        }));
    }
    messages.push(table.append_rule("postrouting", "a pod that reaches itself through a service", |rule| {
        rule.ct_status(CmpOp::Equal, CT_STATUS_DNAT)
            .load_ipv4(Ipv4Field::Source, 0)
            .load_ipv4(Ipv4Field::Destination, 1)
            .in_set(HAIRPIN)
            .masquerade()
    }));
    messages.push(table.append_rule(
        "postrouting",
        "an endpoint elsewhere answers by way of the host",
        |rule| {
            ADDRESS_SETS
                .load(rule.ct_status(CmpOp::Equal, CT_STATUS_DNAT).output_interface(CmpOp::NotEqual, "lo"))
                .in_set(REMOTE)
                .masquerade()
        },
    ));
    messages
}

/// The elements and sets that stand for these services, where pods have these addresses.
pub(crate) fn desired_state<'s>(
    services: impl IntoIterator<Item = &'s ServiceRule>,
    pod_cidr: Ipv4Cidr,
) -> DesiredState {
    let mut desired = DesiredState::default();
    for service in services {
        desired.add(service, pod_cidr);
    }
    desired
}

impl DesiredState {
    fn add(&mut self, service: &ServiceRule, pod_cidr: Ipv4Cidr) {
        let (sets, key) = (FrontendSets::select(service.frontend.address.is_none()), service.frontend.key());
        if let Some(address) = service.frontend.address.filter(|_| service.pods_only) {
            self.elements.insert((PODS_ONLY.into(), address.octets().to_vec()), None);
        }
        if service.endpoints.is_empty() {
            let dropped = service.drops_when_empty;
            let (set, data) =
                if dropped { (sets.services, Some(ElementData::Drop)) } else { (sets.no_endpoints, None) };
            self.elements.insert((set.into(), key), data);
            return;
        }
        let balance = SharedSet::balance(service);
        self.elements.insert((balance.name().into(), key.clone()), None);
        let source_filter =
            (!service.sources.is_empty()).then(|| SharedSet::source_ranges(sets, &service.sources));
        if let Some(source_filter) = &source_filter {
            self.elements.insert((source_filter.name().into(), key.clone()), None);
        }
        let affinity = service.affinity.map(|seconds| SharedSet::Affinity { sets, seconds });
        for (index, (ip, port)) in (0u32..).zip(&service.endpoints) {
            let endpoint = [&ip.octets()[..], &port.to_be_bytes(), &[0, 0]].concat();
            if let Some(affinity) = &affinity {
                self.elements.insert((affinity.name().into(), [&key[..], &endpoint].concat()), None);
            }
            let endpoint_key = [&key[..], &index.to_ne_bytes()].concat();
            self.elements.insert((sets.endpoints.into(), endpoint_key), Some(ElementData::Value(endpoint)));
            if pod_cidr.contains(*ip) {
                self.elements.insert((HAIRPIN.into(), [ip.octets(), ip.octets()].concat()), None);
            } else {
                let remote = Frontend { address: Some(*ip), port: *port, ..service.frontend };
                self.elements.insert((REMOTE.into(), remote.key()), None);
            }
        }
        let shared = [Some(balance), source_filter, affinity].into_iter().flatten();
        self.shared.extend(shared.map(|shared| (shared.name(), shared)));
    }
}

impl Frontend {
    /// The fields of a concatenated key begin at multiples of four bytes.
    pub(crate) fn key(&self) -> Vec<u8> {
        let mut key = self.address.map_or_else(Vec::new, |address| address.octets().to_vec());
        key.extend([self.protocol as u8, 0, 0, 0]);
        key.extend(self.port.to_be_bytes());
        key.extend([0, 0]);
        key
    }
}

/// What services share and the kernel has, for instance from before a restart.
pub(crate) fn shared(table: &Table, socket: &mut Socket) -> Result<Vec<SharedSet>, NetlinkError> {
    Ok(table.sets(socket)?.iter().filter_map(|name| SharedSet::from_set_name(name)).collect())
}

/// The elements that the kernel has.
pub(crate) fn load(table: &Table, socket: &mut Socket) -> Result<Elements, NetlinkError> {
    let mut elements = Elements::new();
    let shared = shared(table, socket)?;
    let shared = shared.iter().map(|shared| SetName::from(shared.name()));
    for set in sets::managed_set_names().map(SetName::from).chain(shared) {
        for element in table.list_elements(socket, &set)? {
            elements.insert((set.clone(), element.key), element.data);
        }
    }
    Ok(elements)
}
