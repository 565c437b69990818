//! Pod networking: a bridge, a veth pair per pod, IP address leases, NAT, Service addresses and network policies.
//!
//! Pods and the host reach each other over the bridge. Pods on other nodes are reached through the overlay, and all
//! other traffic is masqueraded. The bridge, links and rules are kernel state, so they outlive stead and are adopted
//! when the network is reopened. This crate runs no external binaries and implements netlink itself: one message must
//! set a veth's name, master, state, peer and MAC, which nlink 0.33 cannot express, and Service maps need
//! register-based DNAT. It is not a CNI plugin and does not use Kubernetes objects: callers pass UIDs and namespaces.
//! **Invariant: no two pods have the same address at once. The kernel enforces this, because links are named after
//! their addresses.**
//!
//! The nftables encoding is hand-written because `nftnl` links a C library, and stead is a static binary.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use network::{Config, Network, PodRef, Protocol};
//!
//! let network = Network::open(&Config {
//!     dir: "/var/lib/stead/network".into(),
//!     pod_cidr: "10.42.0.0/16".parse()?,
//!     service_cidr: Some("10.43.0.0/16".parse()?),
//!     shares_service_cidr: false,
//!     is_established: false,
//!     dns_port: 53,
//!     instance: "3f9c2a".into(),
//!     mtu: None,
//!     sysctl_state_file: "/run/stead/sysctls".into(),
//!     host_ports: vec![(Protocol::Udp, 53), (Protocol::Tcp, 53), (Protocol::Tcp, 6443)],
//! })?;
//! let pod = PodRef { uid: "1b4e28ba".into(), namespace: "default".into(), name: "db-0".into() };
//! let pid_in_the_pods_network_namespace = 4711;
//! let given = network.attach(pod, pid_in_the_pods_network_namespace).await?;
//! println!("{} on {}", given.ip, given.interface);
//! # Ok(())
//! # }
//! ```

pub mod bridge_netfilter;
mod cidr;
#[cfg(test)]
#[path = "../tests/common/mod.rs"]
mod common;
mod diagnosis;
pub mod dns_port;
mod error;
mod firewall;
mod floating;
mod host;
mod host_addresses;
mod host_firewall;
pub mod inspection;
mod intervals;
mod leases;
mod link_wait;
mod netlink;
mod netns;
mod network;
mod overlay;
mod policies;
mod port_reservations;
mod service_rules;
mod services;
mod sysctls;
mod watch;

pub use cidr::{CidrError, Ipv4Cidr};
pub use diagnosis::Diagnosis;
pub use error::{NetworkError, Obstacle};
pub use floating::{AddressState, Announcer, ApiRedirect, MacAddress, is_on_local_subnet};
pub use host_addresses::{
    address_towards, default_route_address, interface_addresses, ipv6_addresses, is_ipv6_enabled,
    own_addresses,
};
pub use leases::{Lease, LeaseError, PodRef};
pub use netlink::sock_diag::tcp_listeners;
pub use netlink::socket::NetlinkError;
pub use network::{Arrivals, Config, Ipv6Ranges, Network, PodNetwork, ProbeRound, ProbeTarget};
pub use overlay::{OverlayStatus, PublicKey, RemoteNode, Transport};
pub use policies::{AllowRule, DirectionRules, NamedPort, Peer, PodRules, Policy, PolicyErrors, Port};
pub use services::{Frontend, Protocol, ServiceRule};
pub use watch::{AddressWatch, RuleWatch};
