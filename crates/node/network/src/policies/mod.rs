//! NetworkPolicy enforcement with nf_tables.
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
//!     chain input           rejects connections to the host from the pods in the set no-host
//!     chain output          resets those that were opened while the table was missing
//! }
//! ```
//!
//! Chains and sets are immutable and named after a hash of their content. When a pod's policies change, it is switched
//! to another chain in one transaction with all dependencies. Adding or removing a pod therefore changes only a few
//! elements, and pods with the same policies share a chain. The table exists only while a policy refers to a pod.
//! A dual-stack network has the same table in the family `ip6`, and every transaction changes both. In other
//! networks, the `ip6` table rejects everything, because privileged pods can enable IPv6 themselves.
//!
//! **Policies filter only forwarded traffic**, not traffic between a pod and its host. At the forward hook, a
//! Service address has already been translated to a pod, and the source is still the client pod. Filtering between two
//! pods on the bridge requires br_netfilter ([`crate::bridge_netfilter`]).

mod gap;
mod parts;
mod policy;
mod quarantine;
mod reconcile;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

pub use node_plan::network_policy::{NamedPort, Peer, Port};
pub use policy::Policy;
pub(crate) use quarantine::Quarantine;
pub(crate) use reconcile::Policies;
use sha2::{Digest, Sha256};

/// The error of each policy that is not programmed, by [`Policy`] name.
pub type PolicyErrors = BTreeMap<String, String>;

/// A pod's ingress and egress rules, and the attributes by which other pods' rules select it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodRules {
    /// The ingress rules; `None` allows all.
    pub ingress: Option<Arc<DirectionRules>>,
    /// The egress rules; `None` allows all.
    pub egress: Option<Arc<DirectionRules>>,
    /// Whether connections to the pod's own host are rejected, except for DNS and the API.
    pub is_isolated_from_host: bool,
    /// The peer groups that contain the pod and that some rule refers to.
    pub groups: BTreeSet<Arc<str>>,
    /// The pod's ports that some rule refers to by name.
    pub ports: BTreeSet<NamedPort>,
    /// The pod's addresses, if it runs on another node.
    pub remote_ips: Vec<IpAddr>,
}

/// The policies of a pod for one direction. Traffic that none of them allows is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectionRules {
    policies: Vec<Arc<Policy>>,
    /// The combined hash of the policies.
    hash: String,
}

/// Allows connections with any of the peers on any of the ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowRule {
    /// The allowed peers.
    pub peers: Vec<Peer>,
    /// The allowed destination ports.
    pub ports: Vec<Port>,
}

impl DirectionRules {
    /// Returns rules that allow the union of `policies`.
    pub fn new(policies: Vec<Arc<Policy>>) -> DirectionRules {
        let hash = hash(&policies.iter().map(|policy| policy.hash.as_str()).collect::<String>());
        DirectionRules { policies, hash }
    }
}

/// Returns a short hash for naming chains and sets. It is cryptographic, so that a user who can write policies in one
/// namespace cannot cause a collision with another namespace's.
fn hash(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..10])
}
