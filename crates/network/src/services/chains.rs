//! What services have in common, made for the first that needs it and known by the name of its set: services of as many
//! endpoints share a set and a rule that chooses one of them; so do those with the same sources, and those whose
//! clients stay as long. A service more is an element more in each of its sets, and no rule.
//!
//! A client stays with its endpoint in two steps: a rule that looks where it has been, and one that notes, when a new
//! connection is on its way to an endpoint, that it is there now. Whoever takes an endpoint away makes its clients
//! forget it (`service_rules`).

use std::fmt::Write;
use std::net::Ipv4Addr;

use apimachinery::hash::fnv1a_64;

use super::{AFFINITY_CHAIN, FrontendSets, PROTOCOLS, ServiceRule};
use crate::netlink::nft::{Table, Verdict};
use crate::netlink::nft_expr::{CmpOp, Ipv4Field};
use crate::netlink::{Message, Socket};

/// A set that several services are in, and the rules that look into it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SharedSet {
    /// Services that have so many endpoints, and the choice of one of them.
    Balance { sets: &'static FrontendSets, endpoints: usize },
    /// Services that only sources in these ranges may connect to. The name follows from the ranges; where it was read
    /// from the kernel, these are not known.
    SourceRanges { sets: &'static FrontendSets, name: String, ranges: Vec<(Ipv4Addr, u8)> },
    /// Endpoints whose clients are remembered for so many seconds. The time runs anew with each connection.
    Affinity { sets: &'static FrontendSets, seconds: u32 },
}

impl SharedSet {
    /// The choice among a service's endpoints.
    pub(super) fn balance(service: &ServiceRule) -> SharedSet {
        SharedSet::Balance {
            sets: FrontendSets::select(service.frontend.address.is_none()),
            endpoints: service.endpoints.len(),
        }
    }

    /// Who may connect to a service.
    pub(super) fn source_ranges(sets: &'static FrontendSets, ranges: &[(Ipv4Addr, u8)]) -> SharedSet {
        let text: String = ranges.iter().fold(String::new(), |mut text, (network, len)| {
            let _ = write!(text, "{network}/{len} ");
            text
        });
        let name = format!("{}{:016x}", sets.source_set_prefix, fnv1a_64(text.bytes()));
        SharedSet::SourceRanges { sets, name, ranges: ranges.to_vec() }
    }

    /// What has a set of this name.
    pub(crate) fn from_set_name(name: &str) -> Option<SharedSet> {
        let parse = |sets: &'static FrontendSets| {
            let number = |prefix| name.strip_prefix(prefix)?.parse::<u32>().ok();
            let endpoints = number(sets.balance_set_prefix).and_then(|number| usize::try_from(number).ok());
            let balance = endpoints.map(|endpoints| SharedSet::Balance { sets, endpoints });
            let affinity =
                || number(sets.affinity_set_prefix).map(|seconds| SharedSet::Affinity { sets, seconds });
            let source_ranges = || {
                let (name, ranges) = (name.to_owned(), Vec::new());
                name.starts_with(sets.source_set_prefix).then_some(SharedSet::SourceRanges {
                    sets,
                    name,
                    ranges,
                })
            };
            balance.or_else(affinity).or_else(source_ranges)
        };
        FrontendSets::both().into_iter().find_map(parse)
    }

    pub(crate) fn name(&self) -> String {
        match self {
            SharedSet::Balance { sets, endpoints } => format!("{}{endpoints}", sets.balance_set_prefix),
            SharedSet::SourceRanges { name, .. } => name.clone(),
            SharedSet::Affinity { sets, seconds } => format!("{}{seconds}", sets.affinity_set_prefix),
        }
    }

    /// Makes the set, and the chain of the same name where there is one. `id` is unique in the transaction.
    pub(super) fn add(&self, table: &Table, id: u32) -> Vec<Message> {
        let name = self.name();
        match self {
            SharedSet::Balance { sets, .. } => vec![table.add_set(&sets.set(&name), id)],
            SharedSet::Affinity { sets, .. } => vec![table.add_set(&sets.set_with_endpoint(&name), id)],
            SharedSet::SourceRanges { sets, .. } => {
                [table.add_set(&sets.set(&name), id)].into_iter().chain(self.chain(table)).collect()
            }
        }
    }

    /// Returns whether rules were added to or removed from its chain, if it has one.
    pub(crate) fn is_chain_damaged(&self, table: &Table, socket: &mut Socket) -> bool {
        let SharedSet::SourceRanges { name, ranges, .. } = self else { return false };
        !table.rules(socket, name).is_ok_and(|rules| rules.len() == ranges.len())
    }

    /// Makes the chain of its own, where there is one, as it shall be.
    pub(crate) fn chain(&self, table: &Table) -> Vec<Message> {
        let SharedSet::SourceRanges { sets, name, ranges } = self else { return Vec::new() };
        let allow = |(network, len): &(Ipv4Addr, u8)| {
            let mask = u32::MAX.checked_shl(32 - u32::from(*len)).unwrap_or(0);
            let first = Ipv4Addr::from_bits(network.to_bits() & mask);
            table.append_rule(name, "who may connect", |rule| {
                rule.ipv4_in(Ipv4Field::Source, CmpOp::Equal, first, Ipv4Addr::from_bits(mask))
                    .verdict(Verdict::Goto(sets.balance))
            })
        };
        let empty = [table.add_chain(name), table.flush_chain(name)];
        empty.into_iter().chain(ranges.iter().map(allow)).collect()
    }

    /// Adds the rules that look into the set, to chains that all services share.
    pub(crate) fn rules(&self, table: &Table) -> Vec<Message> {
        let name = self.name();
        match self {
            // Where the connection goes is in registers 8 and 9 when a rule ends.
            SharedSet::Balance { sets, endpoints } => {
                let modulus = u32::try_from(*endpoints).unwrap_or(u32::MAX);
                vec![table.append_rule(sets.balance, "one of them", |rule| {
                    // `nft` reads each key by itself.
                    let rule = sets.load(sets.load(rule).in_set(&name));
                    rule.load_random(modulus, sets.registers()).map_to_register(sets.endpoints, 8).dnat(8, 9)
                })]
            }
            SharedSet::SourceRanges { sets, .. } => {
                let verdict_rule = |verdict| {
                    table.append_rule(sets.admission, "not for everybody", |rule| {
                        sets.load(rule).in_set(&name).verdict(verdict)
                    })
                };
                // Who comes back was not let in, also where somebody has emptied the chain.
                vec![table.add_chain(&name), verdict_rule(Verdict::Jump(&name)), verdict_rule(Verdict::Drop)]
            }
            SharedSet::Affinity { sets, seconds } => PROTOCOLS
                .map(|protocol| {
                    table.append_rule(AFFINITY_CHAIN, "who is with whom", |rule| {
                        let key = sets.registers();
                        let rule = sets.load_original(rule.protocol(protocol as u8));
                        let rule = rule.load_endpoint(key).in_set(&name);
                        // Values begin at a register of 16 bytes.
                        sets.load_original(rule).load_client(key).load_endpoint(4).update_map(
                            sets.clients,
                            4,
                            *seconds,
                        )
                    })
                })
                .into(),
        }
    }
}

/// The chains that all services share, with what holds for all, and the rules that look into these sets.
pub(crate) fn common_chains<'s>(
    table: &Table,
    shared: impl IntoIterator<Item = &'s SharedSet>,
) -> Vec<Message> {
    let chains = FrontendSets::both().into_iter().flat_map(|sets| [sets.admission, sets.balance]);
    let empty =
        chains.chain([AFFINITY_CHAIN]).flat_map(|name| [table.add_chain(name), table.flush_chain(name)]);
    let mut messages: Vec<Message> = empty.collect();
    for sets in FrontendSets::both() {
        messages.push(
            table.append_rule(sets.admission, "no answer", |rule| {
                sets.load(rule).map_to_verdict(sets.services)
            }),
        );
        // A client that stays with its endpoint comes to the same as before.
        messages.push(table.append_rule(sets.balance, "the same as before", |rule| {
            let client = sets.load(rule).load_ipv4(Ipv4Field::Source, sets.registers());
            client.map_to_register(sets.clients, 8).dnat(8, 9)
        }));
    }
    messages.extend(shared.into_iter().flat_map(|shared| shared.rules(table)));
    messages
}
