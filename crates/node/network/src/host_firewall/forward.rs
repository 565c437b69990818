//! The rules in another firewall's forward chain.
//!
//! The traffic of pods, and all established connections to them, are accepted first. A new connection from outside,
//! to a published port, first passes the administrator's rules, and is accepted just before the firewall's default
//! would deny it. stead's own table drops the connections from outside to other ports.
//!
//! **Invariant: an administrator's rule can close a published port, and a default alone does not.**

use std::collections::BTreeSet;

use apimachinery::cidr::Family;

use super::{Traffic, comment_prefix};
use crate::host::BRIDGE_PREFIX;
use crate::netlink::nft::{Expressions, ForeignChain, NFPROTO_INET, Rule, Verdict, commit};
use crate::netlink::nft_expr::{AddressField, CT_STATE_ESTABLISHED_OR_RELATED, CmpOp};
use crate::netlink::{Message, NetlinkError, Socket};

/// The end of the comment of the rule for connections from outside.
const FROM_OUTSIDE: &str = ", to them from outside";

/// Returns the chain's [default path](ForeignChain::default_path), with each rule once.
pub(super) fn path(socket: &mut Socket, chain: &ForeignChain) -> Result<Vec<Rule>, NetlinkError> {
    let mut path = chain.default_path(socket)?;
    let mut seen = BTreeSet::new();
    path.retain(|rule| seen.insert(rule.handle));
    Ok(path)
}

/// Adds, moves and removes the bridge's rules in one transaction.
pub(super) fn sync(
    socket: &mut Socket,
    chain: &ForeignChain,
    bridge: &str,
    traffic: Traffic<'_>,
) -> Result<(), NetlinkError> {
    let path = path(socket, chain)?;
    let rules = Rules { chain, bridge, prefix: comment_prefix(bridge) };
    let mut result = commit(socket, rules.changes(&path, rules.first(traffic)));
    if let Err(errno) = result {
        // Without the kernel's module for the conntrack match, replies could not be told from new connections.
        let all = vec![rules.accept_from_pods(), rules.accept_first(", to them", |rule| rules.to_pods(rule))];
        result = commit(socket, rules.changes(&path, all));
        if result.is_ok() {
            tracing::warn!(chain = chain.name, "published ports bypass the rules of this chain: {errno}");
        }
    }
    result.map_err(|errno| NetlinkError::new(format!("cannot add rules to chain {}", chain.name), errno))
}

struct Rules<'a> {
    chain: &'a ForeignChain,
    bridge: &'a str,
    /// The start of the comments, which identify the rules.
    prefix: String,
}

impl Rules<'_> {
    fn accept(rule: Expressions) -> Expressions {
        rule.counter().verdict(Verdict::Accept)
    }

    fn to_pods(&self, rule: Expressions) -> Expressions {
        rule.output_interface(CmpOp::Equal, self.bridge)
    }

    fn accept_first(&self, suffix: &str, fill: impl FnOnce(Expressions) -> Expressions) -> (String, Message) {
        let comment = format!("{}{suffix}", self.prefix);
        let message =
            self.chain.table.insert_rule(&self.chain.name, &comment, |rule| Self::accept(fill(rule)));
        (comment, message)
    }

    /// Returns the rules for the top of the chain, each with its comment.
    fn first(&self, traffic: Traffic<'_>) -> Vec<(String, Message)> {
        let table = &self.chain.table;
        let replies = |rule| match u16::try_from(CT_STATE_ESTABLISHED_OR_RELATED) {
            Ok(bits) if self.chain.is_of_iptables() => self.to_pods(rule).iptables_ct_state(bits),
            _ => self.to_pods(rule).ct_state(CmpOp::Equal, CT_STATE_ESTABLISHED_OR_RELATED),
        };
        let mut rules = vec![self.accept_from_pods(), self.accept_first(", replies", replies)];
        if let Some(device) = traffic.device {
            let from_tunnel = |rule: Expressions| self.to_pods(rule.input_interface(CmpOp::Equal, device));
            rules.push(self.accept_first(&format!(", from {device}"), from_tunnel));
            return rules;
        }
        for &range in traffic.remote_pods.iter().filter(|range| table.handles(Family::of(range.addr()))) {
            rules.push(self.accept_first(&format!(", from {range}"), |mut rule| {
                if table.family == NFPROTO_INET {
                    rule = rule.of_family(Family::of(range.addr()));
                }
                self.to_pods(rule).address_in(AddressField::Source, CmpOp::Equal, range)
            }));
        }
        rules
    }

    fn accept_from_pods(&self) -> (String, Message) {
        self.accept_first("", |rule| rule.input_interface(CmpOp::Equal, self.bridge))
    }

    /// Returns the messages after which the chain has the rules `first`, and the one for connections from outside.
    fn changes(&self, path: &[Rule], first: Vec<(String, Message)>) -> Vec<Message> {
        let table = &self.chain.table;
        let last_comment = format!("{}{FROM_OUTSIDE}", self.prefix);
        let end = path.iter().position(|rule| rule.denies_all).unwrap_or(path.len());
        // Other instances have such a rule too. They would never come to rest if each wanted to be the very last.
        let is_of_stead = |rule: &&Rule| rule.comment.starts_with(&comment_prefix(BRIDGE_PREFIX));
        let last = path[..end].iter().rev().take_while(is_of_stead).find(|rule| rule.comment == last_comment);
        let is_kept = |rule: &Rule| {
            last.is_some_and(|last| last.handle == rule.handle)
                || first.iter().any(|(comment, _)| rule.comment == *comment)
        };
        let stale = path.iter().filter(|rule| rule.comment.starts_with(&self.prefix) && !is_kept(rule));
        let mut messages: Vec<Message> =
            stale.map(|rule| table.delete_rule(&rule.chain, rule.handle)).collect();
        if last.is_none() {
            let fill = |rule| Self::accept(self.to_pods(rule));
            messages.push(match path.get(end) {
                Some(catch_all) => table.insert_rule_before(catch_all, &last_comment, fill),
                None => table.append_rule(&self.chain.name, &last_comment, fill),
            });
        }
        let missing =
            first.into_iter().filter(|(comment, _)| path.iter().all(|rule| rule.comment != *comment));
        messages.extend(missing.map(|(_, message)| message));
        messages
    }
}
