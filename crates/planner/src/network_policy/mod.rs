//! What pods may receive and send: NetworkPolicies, as rules for a kernel that knows pods by their addresses.
//!
//! A node keeps an [`Enforcer`] and tells it what changed ([`PendingChanges`]); it answers with the pods whose rules
//! changed. Policies only ever allow: a pod that one is about accepts, or sends, what any of its policies allows in
//! that direction, and nothing else. Pods that no policy is about are free.
//!
//! Rules speak of groups of pods, not of addresses: which pods are in a group is said of each pod, so that one that
//! comes, or gets another address, changes nothing but what is said of itself. Pods in the host's network are in no
//! group and no policy is about them, as most of upstream's implementations have it: they are their node.

mod compact;
mod describe;
mod enforcer;
pub mod failures;
mod policy;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

pub(crate) use describe::{describe_rule, join_list};
pub use enforcer::{Enforcer, PendingChanges};
pub(crate) use policy::{Policy, is_selectable};

use crate::world::Key;

/// Which way a connection goes, seen from the pod that a policy is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// To the pod.
    Ingress,
    /// From the pod.
    Egress,
}

/// What one pod may receive and send, and what it is to the gates of others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodRules {
    /// What may connect to it; `None`: everybody.
    pub ingress: Option<Arc<DirectionRules>>,
    /// To what it may connect; `None`: to everybody.
    pub egress: Option<Arc<DirectionRules>>,
    /// The groups that it is in, of those that any policy speaks of.
    pub groups: BTreeSet<Arc<str>>,
    /// Its ports with names that any policy speaks of: name, protocol, number.
    pub ports: BTreeSet<(String, &'static str, u16)>,
    /// Its address, if it is a pod of another node. There its own rules are kept; here others' speak of it.
    pub remote_ip: Option<Ipv4Addr>,
}

/// What the policies for a pod allow in one direction, together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirectionRules {
    /// The policies that select the pod, including those without rules.
    pub policies: Vec<Arc<Key>>,
    /// A connection that any of them allows may pass.
    pub rules: Vec<Rule>,
}

/// One entry of `ingress` or `egress` of a policy: any of the peers at any of the ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The policy.
    pub policy: Arc<Key>,
    /// Who may be at the other end. None: nobody, for instance where only IPv6 is allowed.
    pub peers: Vec<Peer>,
    /// What may be connected to.
    pub ports: Vec<Port>,
}

/// Who is at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peer {
    /// Whoever it is.
    Any,
    /// The pods of a group, by its name.
    Group(Arc<str>),
    /// Addresses, pods' or not.
    Block {
        /// Where they begin, and the length of the prefix.
        range: (Ipv4Addr, u8),
        /// What is left out.
        except: Vec<(Ipv4Addr, u8)>,
    },
}

/// What is connected to: a port of the pod that answers, behind whatever Service.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Port {
    /// Anything, also what has no ports.
    Any,
    /// From the first to the last.
    Range {
        /// `TCP`, `UDP` or `SCTP`.
        protocol: &'static str,
        /// The first port; 0 where all are meant.
        first: u16,
        /// The last port.
        last: u16,
    },
    /// What the pod calls so.
    Named {
        /// `TCP`, `UDP` or `SCTP`.
        protocol: &'static str,
        /// The name.
        name: String,
    },
}

impl Rule {
    /// Whether it lets everything pass.
    pub(crate) fn allows_all(&self) -> bool {
        self.peers.contains(&Peer::Any) && self.ports.contains(&Port::Any)
    }
}
