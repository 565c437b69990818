//! What the kernel is to do for services on one node: which address, protocol and port leads to which endpoints
//! (`pkg/proxy`), and which load balancers the node's own address stands for.
//!
//! A node keeps a [`Proxy`] and tells it what changed ([`PendingChanges`]): of a thousand services, only those that a
//! change concerns are looked at. It also tells it of the host's addresses, and of ports that somebody else has.
//! Endpoints come from EndpointSlices, but a pod that is known to be gone, terminating or not ready is left out before
//! its slice says so: new connections never go to one.

mod allocation;
mod changes;
mod desired;
mod endpoints;
mod health_check;
mod load_balancers;
mod proxy;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::Ipv4Addr;

pub use changes::PendingChanges;
pub use health_check::HealthCheck;
pub use load_balancers::PORTS_ERROR_CONDITION;
pub(crate) use load_balancers::{error_cause, ports_error};
pub use proxy::{PortReservations, Proxy};

use crate::plan::ObjectRef;

/// Why a port of the host does not lead to a service. Conditions and events carry them.
pub mod reasons {
    /// A process of the machine, another service or a pod has the port.
    pub const PORT_TAKEN: &str = "PortTaken";
    /// `spec.loadBalancerIP` is no address of the host.
    pub const ADDRESS_NOT_HERE: &str = "AddressNotHere";
    /// The Service's ports, addresses and endpoints multiply to more entries than a node programs for one Service.
    pub const TOO_LARGE: &str = "ServiceTooLarge";
}

/// The addresses of the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostAddresses {
    /// The one that others know it by: load balancers get it.
    pub primary: Ipv4Addr,
    /// All of them.
    pub all: Vec<Ipv4Addr>,
    /// Other nodes that load balancers lead to, each by its name and the address that others know it by.
    pub other_nodes: Vec<(String, Ipv4Addr)>,
}

/// Where a port is reached; `None`: on every address of the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FrontendKey {
    /// The address.
    pub address: Option<Ipv4Addr>,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: &'static str,
    /// The port's number.
    pub port: u16,
}

/// What a place is there for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FrontendKind {
    /// `spec.clusterIP`.
    ClusterIp,
    /// `spec.ports[].nodePort`.
    NodePort,
    /// The host's address, for a service of type LoadBalancer.
    Balancer,
    /// `spec.externalIPs`, and addresses that somebody else's load balancer has.
    External,
    /// A pod's `hostPort`.
    HostPort,
}

/// Where a place leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// Where it is reached.
    pub frontend: FrontendKey,
    /// Why it is there.
    pub kind: FrontendKind,
    /// The service or the pod that it is for.
    pub owner: ObjectRef,
    /// Addresses and ports; none: connections are refused.
    pub endpoints: Vec<(Ipv4Addr, u16)>,
    /// There are endpoints, and none of them is for who comes this way: no answer.
    pub drops_when_empty: bool,
    /// For how many seconds a client stays with its endpoint.
    pub affinity: Option<u32>,
    /// Who may connect; none: everybody.
    pub source_ranges: Vec<(Ipv4Addr, u8)>,
}

/// Why an owner does not get a place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortError {
    /// The place.
    pub frontend: FrontendKey,
    /// What for.
    pub kind: FrontendKind,
    /// Whose it would be.
    pub owner: ObjectRef,
    /// One of [`reasons`].
    pub reason: &'static str,
    /// Who or what is in the way.
    pub message: String,
    /// What to do about it.
    pub fix: &'static str,
}

/// What to do about refusals, for conditions and events: what is in the way, then the ways out.
pub(crate) fn format_errors(errors: &[PortError]) -> String {
    // The message must fit into a condition, however many ports are refused.
    const MAX_LISTED: usize = 20;
    let errors = &errors[..errors.len().min(MAX_LISTED)];
    let list = |parts: &mut dyn Iterator<Item = &str>| {
        let mut list: Vec<&str> = Vec::new();
        for part in parts {
            if !list.contains(&part) {
                list.push(part);
            }
        }
        list.join("; ")
    };
    let causes = list(&mut errors.iter().map(|error| error.message.as_str()));
    let fixes = list(&mut errors.iter().map(|error| error.fix));
    if causes.is_empty() { causes } else { format!("{causes}{FIX_SEPARATOR}{fixes}") }
}

/// Stands in a [sentence] before the ways out.
const FIX_SEPARATOR: &str = ": ";

/// How to end that two want one place.
fn conflict_advice(kind: FrontendKind, has_process: bool) -> &'static str {
    match (kind, has_process) {
        (FrontendKind::Balancer, false) => {
            "change spec.ports[].port of one of them, or make one of them a ClusterIP Service"
        }
        (FrontendKind::Balancer, true) => {
            "end that process (ss -ltnup shows it), or change spec.ports[].port of the Service"
        }
        (FrontendKind::NodePort, false) => "change spec.ports[].nodePort of the Service",
        (FrontendKind::NodePort, true) => {
            "end that process (ss -ltnup shows it), or change spec.ports[].nodePort of the Service"
        }
        (FrontendKind::ClusterIp | FrontendKind::External, _) => {
            "change spec.ports[].port or spec.externalIPs of the Service"
        }
        (FrontendKind::HostPort, false) => "change the hostPort of the pod",
        (FrontendKind::HostPort, true) => {
            "end that process (ss -ltnup shows it), or change the hostPort of the pod"
        }
    }
}

impl fmt::Display for FrontendKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.port, self.protocol)?;
        self.address.map_or(Ok(()), |address| write!(f, " of {address}"))
    }
}

/// A protocol as it is written in places.
fn protocol(name: Option<&str>) -> &'static str {
    match name {
        Some("UDP") => "UDP",
        Some("SCTP") => "SCTP",
        _ => "TCP",
    }
}

fn port_number(number: Option<i32>) -> Option<u16> {
    number.and_then(|number| u16::try_from(number).ok()).filter(|number| *number != 0)
}
