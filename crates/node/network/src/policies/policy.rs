//! One direction of a NetworkPolicy, compiled to nftables rules.
//!
//! The kernel limits a rule to 128 expressions, and a rule for each pair of peer and port would grow quadratically.
//! Long lists of addresses and ports therefore become interval sets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::intervals::{self, Interval};
use super::parts::{Direction, Part, group_name, ports_name};
use super::{AllowRule, Peer, Port, hash};
use crate::netlink::Message;
use crate::netlink::nft::{Element, ElementData, SetSpec, Table, Verdict, truncate_comment};
use crate::netlink::nft_expr::{CmpOp, Expressions, Ipv4Field};
use crate::services::{ADDRESS, ADDRESS_SETS, PORT, PROTOCOLS, Protocol, set};

/// Up to this many intervals, or pairs of intervals, are written as rules instead of a set.
const MAX_INLINE: usize = 8;

/// The connections that one NetworkPolicy allows in one direction.
#[derive(Debug, PartialEq, Eq)]
pub struct Policy {
    pub(super) hash: String,
    pub(super) name: String,
    rules: Vec<(PeerMatch, PortMatch)>,
    /// Each distinct set, with the number in its name.
    sets: BTreeMap<IntervalSet, usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PeerMatch {
    Any,
    Group(Arc<str>),
    Interval(Interval),
    Set(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PortMatch {
    Any,
    Named(Protocol, String),
    Interval(Protocol, Interval),
    Set(Protocol, usize),
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct IntervalSet {
    /// [`ADDRESS`] or [`PORT`].
    key: (u32, u32),
    intervals: Vec<Interval>,
}

impl Policy {
    /// Compiles a policy. `name` identifies it in rule comments and in [`crate::PolicyErrors`].
    pub fn new(name: &str, allow_rules: &[AllowRule]) -> Policy {
        let hash = hash(&format!("{name:?} {allow_rules:?}"));
        let mut policy = Policy { hash, name: name.to_owned(), rules: Vec::new(), sets: BTreeMap::new() };
        for allow_rule in allow_rules {
            let peers = policy.compile_peers(&allow_rule.peers);
            for port in policy.compile_ports(&allow_rule.ports, peers.len()) {
                policy.rules.extend(peers.iter().map(|peer| (peer.clone(), port.clone())));
            }
        }
        policy
    }

    fn compile_peers(&mut self, peers: &[Peer]) -> Vec<PeerMatch> {
        let (mut matches, mut addresses) = (Vec::new(), Vec::new());
        for peer in peers {
            match peer {
                Peer::Any => return vec![PeerMatch::Any],
                Peer::Group(group) => matches.push(PeerMatch::Group(Arc::clone(group))),
                Peer::Range { range, except } => addresses.extend(intervals::from_ip_block(*range, except)),
            }
        }
        let addresses = intervals::merge(addresses);
        if addresses.len() > MAX_INLINE {
            matches.push(PeerMatch::Set(self.set_number(ADDRESS, addresses)));
        } else {
            matches.extend(addresses.into_iter().map(PeerMatch::Interval));
        }
        matches
    }

    fn compile_ports(&mut self, ports: &[Port], peer_count: usize) -> Vec<PortMatch> {
        let (mut matches, mut numbered) = (Vec::new(), Vec::new());
        for port in ports {
            match port {
                Port::Any => return vec![PortMatch::Any],
                Port::Named { protocol, name } => matches.push(PortMatch::Named(*protocol, name.clone())),
                Port::Range { protocol, first, last } => {
                    numbered.push((*protocol, (u32::from(*first), u32::from(*last))));
                }
            }
        }
        for protocol in PROTOCOLS {
            let ports = numbered
                .iter()
                .filter(|(port_protocol, _)| *port_protocol == protocol)
                .map(|(_, interval)| *interval);
            let ports = intervals::merge(ports.collect());
            if ports.len() > 1 && ports.len() * peer_count > MAX_INLINE {
                matches.push(PortMatch::Set(protocol, self.set_number(PORT, ports)));
            } else {
                matches.extend(ports.into_iter().map(|interval| PortMatch::Interval(protocol, interval)));
            }
        }
        matches
    }

    fn set_number(&mut self, key: (u32, u32), intervals: Vec<Interval>) -> usize {
        let next = self.sets.len();
        *self.sets.entry(IntervalSet { key, intervals }).or_insert(next)
    }

    /// Returns the shared sets that the rules refer to.
    pub(super) fn dependencies(&self) -> Vec<Part> {
        let (mut groups, mut names) = (BTreeSet::new(), BTreeSet::new());
        for (peer, port) in &self.rules {
            if let PeerMatch::Group(group) = peer {
                groups.insert(group);
            }
            if let PortMatch::Named(_, name) = port {
                names.insert(name);
            }
        }
        groups
            .into_iter()
            .cloned()
            .map(Part::Group)
            .chain(names.into_iter().cloned().map(Part::Ports))
            .collect()
    }

    pub(super) fn rule_count(&self) -> usize {
        self.rules.len()
    }

    /// Returns the name and the elements of each interval set that belongs to `chain`.
    pub(super) fn sets(&self, chain: &str) -> impl Iterator<Item = (String, Vec<Element>)> {
        self.sets.iter().map(move |(set, number)| (set_name(chain, *number), set.elements()))
    }

    /// Creates the interval sets, and appends the rules to the empty `chain`.
    pub(super) fn fill(&self, table: &Table, chain: &str, direction: Direction) -> Vec<Message> {
        let mut messages = Vec::new();
        for (intervals, number) in &self.sets {
            let name = set_name(chain, *number);
            // Rules refer to sets by name, so the id is not used.
            messages
                .push(table.add_set(&SetSpec { is_interval: true, ..set(&name, intervals.key, None) }, 0));
            messages.extend(table.add_elements(&name, &intervals.elements()));
        }
        let (_, field) = direction.fields();
        messages.extend(self.rules.iter().map(|(peer, port)| {
            table.append_rule(chain, truncate_comment(&self.name), |rule| {
                port.append(peer.append(rule, field, chain), chain).verdict(Verdict::Accept)
            })
        }));
        messages
    }
}

fn set_name(chain: &str, number: usize) -> String {
    format!("set{number}-{chain}")
}

impl IntervalSet {
    /// Returns where each interval starts, and the first value after it. An interval that includes the largest value
    /// has no end element.
    fn elements(&self) -> Vec<Element> {
        let unused_bytes = 4 - self.key.1;
        let max = u32::MAX >> (8 * unused_bytes);
        let key = |value: u32| value.to_be_bytes()[unused_bytes as usize..].to_vec();
        let mut elements = Vec::new();
        for &(first, last) in &self.intervals {
            elements.push(Element { key: key(first), data: None });
            elements.extend(
                (last < max).then(|| Element { key: key(last + 1), data: Some(ElementData::IntervalEnd) }),
            );
        }
        elements
    }
}

impl PeerMatch {
    fn append(&self, rule: Expressions, field: Ipv4Field, chain: &str) -> Expressions {
        match self {
            PeerMatch::Any | PeerMatch::Interval((0, u32::MAX)) => rule,
            PeerMatch::Group(group) => rule.load_ipv4(field, 0).in_set(&group_name(group)),
            PeerMatch::Set(number) => rule.load_ipv4(field, 0).in_set(&set_name(chain, *number)),
            PeerMatch::Interval((first, last)) => {
                let host_bits = last - first;
                if (host_bits + 1).is_power_of_two() && first & host_bits == 0 {
                    rule.ipv4_in(
                        field,
                        CmpOp::Equal,
                        Ipv4Addr::from_bits(*first),
                        Ipv4Addr::from_bits(!host_bits),
                    )
                } else {
                    rule.load_ipv4(field, 0).between(&first.to_be_bytes(), &last.to_be_bytes())
                }
            }
        }
    }
}

impl PortMatch {
    fn append(&self, rule: Expressions, chain: &str) -> Expressions {
        match self {
            PortMatch::Any => rule,
            PortMatch::Interval(protocol, (0, 0xffff)) => rule.protocol(*protocol as u8),
            PortMatch::Interval(protocol, (first, last)) => {
                rule.protocol(*protocol as u8).destination_ports(*first as u16, *last as u16)
            }
            PortMatch::Set(protocol, number) => {
                rule.protocol(*protocol as u8).load_destination_port(0).in_set(&set_name(chain, *number))
            }
            PortMatch::Named(protocol, name) => {
                ADDRESS_SETS.load(rule.protocol(*protocol as u8)).in_set(&ports_name(name))
            }
        }
    }
}
