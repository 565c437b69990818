//! Who may connect to whom: what NetworkPolicies come to, in nf_tables.
//!
//! ```text
//! table ip stead-abc123-policies {
//!     set itself            a pod always reaches itself
//!     map egress            pods that may not connect to everybody, each with its gate
//!     map ingress           pods that not everybody may connect to
//!     chain egress-3f…      a gate: jumps to a pod's policies, and rejects the rest; ingress-3f… as well
//!     chain to-3f…          accepts what one policy allows for egress; from-3f…: for ingress
//!     set set0-to-3f…       a long list of addresses or ports of that policy
//!     set pods-3f…          the addresses of the pods that gates let through
//!     set port-http         the ports of that name
//!     chain forward         new connections, by their source; forward-ingress: by their destination
//! }
//! ```
//!
//! Gates and sets are named after what they say, and never change: a pod whose policies change gets another gate, in
//! one transaction with everything that this needs. So a pod that comes or goes is a few elements, and a gate exists
//! once, however many pods have it. The table is there only while policies speak of a pod.
//!
//! **Only what is forwarded is judged**: what this machine itself sends to a pod, or hears from it, never comes by.
//! There the destination is a pod already and no service, and the source is still the pod that asks. Between two pods
//! of the bridge that takes br_netfilter (`host::has_br_netfilter`).

mod intervals;
mod parts;
mod policy;
mod quarantine;
mod reconcile;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

pub use policy::Policy;
pub(crate) use quarantine::Quarantine;
pub(crate) use reconcile::Policies;
use sha2::{Digest, Sha256};

use crate::services::Protocol;

/// The error of each policy that is not programmed, by [`Policy`] name.
pub type PolicyErrors = BTreeMap<String, String>;

/// What one pod may receive and send, and what it is to the gates of others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodRules {
    /// Who may connect to it; `None`: everybody.
    pub ingress: Option<Arc<DirectionRules>>,
    /// To whom it may connect; `None`: to everybody.
    pub egress: Option<Arc<DirectionRules>>,
    /// The groups that it is in, as far as gates speak of them.
    pub groups: BTreeSet<Arc<str>>,
    /// Its ports that gates know by a name.
    pub ports: BTreeSet<NamedPort>,
    /// Its address, if it is a pod of another machine.
    pub remote_ip: Option<Ipv4Addr>,
}

/// A port of a pod that has a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamedPort {
    /// The name that policies use for it.
    pub name: String,
    /// The protocol.
    pub protocol: Protocol,
    /// The port's number.
    pub number: u16,
}

/// What may pass in one direction; everything else is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectionRules {
    policies: Vec<Arc<Policy>>,
    /// Of all that it says.
    hash: String,
}

/// Allows connections with any of the peers on any of the ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowRule {
    /// Who is at the other end.
    pub peers: Vec<Peer>,
    /// What is connected to.
    pub ports: Vec<Port>,
}

/// Who is at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peer {
    /// Whoever it is.
    Any,
    /// A pod of this group.
    Group(Arc<str>),
    /// Whoever has an address of this range and of none of the others, each with the length of its prefix.
    Range {
        /// The range.
        range: (Ipv4Addr, u8),
        /// What is left out of it.
        except: Vec<(Ipv4Addr, u8)>,
    },
}

/// What is connected to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Port {
    /// Any port of any protocol, and what has no ports.
    Any,
    /// These ports; from 0 on to the last one there is: all of the protocol.
    Range {
        /// The protocol.
        protocol: Protocol,
        /// The first port.
        first: u16,
        /// The last port.
        last: u16,
    },
    /// What the pod that is connected to calls so.
    Named {
        /// The protocol.
        protocol: Protocol,
        /// The port's name.
        name: String,
    },
}

impl DirectionRules {
    /// Returns a gate that allows what any of the policies allows.
    pub fn new(policies: Vec<Arc<Policy>>) -> DirectionRules {
        let hash = hash(&policies.iter().map(|policy| policy.hash.as_str()).collect::<String>());
        DirectionRules { policies, hash }
    }
}

/// A short name for what somebody's policy says. Whoever may write policies in one namespace must not be able to find
/// words that lead to a set or a chain of another, so that it takes a cryptographic hash.
fn hash(text: &str) -> String {
    Sha256::digest(text)[..10].iter().map(|byte| format!("{byte:02x}")).collect()
}
