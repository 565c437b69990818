//! Every pod its own address: a bridge, a link for each pod, leases of addresses, NAT, service addresses, and who may
//! connect to whom.
//!
//! Pods reach each other and the host over the bridge, the host reaches pods, those of other machines are reached by
//! `links`, and what goes elsewhere is masqueraded. Bridge, links and rules live in the kernel, so they outlast stead;
//! opening a network again finds them. It runs no other program, and talks netlink itself: one message must carry name,
//! master, up, peer and MAC of a veth, which nlink 0.33 cannot say, and service maps need register-based dnat. It is
//! not a CNI plugin, and knows nothing of Kubernetes' objects: it is told uids and namespaces. **Its one rule: an
//! address is never two pods' at once; the kernel vouches for it, because links are named after their addresses.**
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
//!     instance: "3f9c2a".into(),
//!     mtu: None,
//!     notes: "/run/stead/sysctls".into(),
//!     host_ports: vec![(Protocol::Udp, 53), (Protocol::Tcp, 53), (Protocol::Tcp, 6443)],
//! })?;
//! let pod = PodRef { uid: "1b4e28ba".into(), namespace: "default".into(), name: "db-0".into() };
//! let pid_in_the_pods_network_namespace = 4711;
//! let given = network.attach(pod, pid_in_the_pods_network_namespace).await?;
//! println!("{} on {}", given.ip, given.interface);
//! # Ok(())
//! # }
//! ```

mod cidr;
#[cfg(test)]
#[path = "../tests/common/mod.rs"]
mod common;
mod diagnosis;
mod error;
mod firewall;
mod host;
mod host_addresses;
mod host_firewall;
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
pub use host_addresses::{address_towards, default_route_address, interface_addresses, own_addresses};
pub use leases::{Lease, LeaseError, PodRef};
pub use netlink::socket::NetlinkError;
pub use network::{Config, Network, PodNetwork};
pub use overlay::{OverlayStatus, PublicKey, RemoteNode, Transport};
pub use policies::{AllowRule, DirectionRules, NamedPort, Peer, PodRules, Policy, PolicyErrors, Port};
pub use services::{Frontend, Protocol, ServiceRule};
pub use watch::{AddressWatch, RuleWatch};
