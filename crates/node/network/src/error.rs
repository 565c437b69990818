//! Error types for pod networking.

use std::io;
use std::path::PathBuf;

use apimachinery::cidr::{IpNet, Ipv6Net};

use crate::cidr::Ipv4Cidr;
use crate::leases::LeaseError;
use crate::netlink::NetlinkError;

/// Host configuration that blocks pod traffic, and that the administrator has to change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}")]
pub struct Obstacle {
    /// One sentence, without a colon.
    pub cause: String,
    /// A command that the administrator can run to fix it.
    pub fix: String,
}

impl Obstacle {
    /// Describes a firewall table that blocks traffic from the pods on `bridge`, from those behind the device `tunnel`,
    /// or from other nodes to the UDP port `overlay_port`.
    pub(crate) fn new(
        table: &str,
        bridge: Option<&str>,
        tunnel: Option<&str>,
        overlay_port: Option<u16>,
    ) -> Obstacle {
        let interfaces = || bridge.into_iter().chain(tunnel);
        let zones = interfaces().map(|interface| format!("--zone=trusted --add-interface={interface}"));
        let port = overlay_port.map(|port| format!("--add-port={port}/udp"));
        let fix = if table == "firewalld" {
            let rules = zones.chain(port).map(|rule| format!("firewall-cmd --permanent {rule}"));
            rules.chain(["firewall-cmd --reload".to_owned()]).collect::<Vec<_>>().join(" && ")
        } else {
            let interfaces = interfaces().map(|interface| format!("traffic from interface {interface}"));
            let port = overlay_port.map(|port| format!("traffic to UDP port {port}"));
            let what = interfaces.chain(port).collect::<Vec<_>>().join(" and ");
            format!("allow {what} in that table: nft list table {table}")
        };
        let unreachable =
            if bridge.is_some() { "DNS, the API and each other" } else { "pods on other nodes" };
        Obstacle {
            cause: format!(
                "the firewall (nf_tables table {table}) prevents pods from reaching {unreachable}"
            ),
            fix,
        }
    }
}

/// An error from opening a network or attaching a pod.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The pod CIDR is already in use on this host.
    #[error("pod range {cidr} overlaps {what} of interface {interface}: choose another one with --pod-cidr")]
    Collision {
        /// The requested CIDR.
        cidr: IpNet,
        /// `address 10.42.3.4/24` or `the route to 10.0.0.0/8`.
        what: String,
        /// The interface that has the conflicting address or route.
        interface: String,
        /// The command that removes the address or route, or other advice if it belongs to an instance.
        removal: String,
    },
    /// Another instance uses the Service CIDR.
    #[error(
        "service range {cidr} is in use by another stead ({bridge}): choose another one with --service-cidr"
    )]
    ServiceCidrInUse {
        /// The requested CIDR.
        cidr: Ipv4Cidr,
        /// The other instance's bridge.
        bridge: String,
    },
    /// The network already has another IPv6 range.
    #[error(
        "the bridge still has the IPv6 range {current}: run `stead down` on this node, and start it again"
    )]
    Ipv6RangeInUse {
        /// The range in use.
        current: Ipv6Net,
    },
    /// The IPv6 range cannot hold an address for each IPv4 lease.
    #[error("pod range {ipv6} has fewer addresses than {ipv4}: choose a /64 with --pod-cidr")]
    Ipv6RangeTooSmall {
        /// The IPv4 pod CIDR.
        ipv4: Ipv4Cidr,
        /// The IPv6 pod CIDR.
        ipv6: Ipv6Net,
    },
    /// The uplink cannot carry IPv6.
    #[error(
        "the MTU of the default route's interface is {0}, and IPv6 needs 1280: raise it, and restart stead"
    )]
    Ipv6Mtu(u32),
    /// A file with the network's state cannot be written.
    #[error("cannot write {}: {error}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
    /// An interface of another type has the bridge's name.
    #[error("interface {name} is not a bridge: remove or rename it")]
    NotABridge {
        /// The name that the instance's bridge must have.
        name: String,
    },
    /// The instance ID cannot be used in interface names.
    #[error("instance id {instance:?} does not begin with six letters or digits")]
    Instance {
        /// The id.
        instance: String,
    },
    /// The network namespace of a process cannot be opened: most likely the process is gone.
    #[error("cannot open the network namespace of process {pid}: {error}")]
    Namespace {
        /// The process ID.
        pid: u32,
        /// The underlying error.
        error: io::Error,
    },
    /// The process has no network namespace of its own.
    #[error("cannot attach process {pid}: it is in the host's network namespace")]
    HostNamespace {
        /// The process ID.
        pid: u32,
    },
    /// The namespace already has a link of that name that stead did not create.
    #[error("the network namespace of pod {pod} already has a link {link} with another address")]
    ForeignLink {
        /// The link.
        link: String,
        /// The pod.
        pod: String,
    },
    /// A sysctl cannot be written.
    #[error("cannot set {name}: {error}")]
    Sysctl {
        /// The sysctl name.
        name: String,
        /// The underlying error.
        error: io::Error,
    },
    /// NetworkPolicies cannot be enforced between pods on this node.
    #[error(
        "NetworkPolicies cannot be enforced between pods without the kernel module br_netfilter: modprobe br_netfilter"
    )]
    NoBridgeNetfilter,
    /// The kernel lacks WireGuard, so traffic between nodes cannot be encrypted.
    #[error(
        "the kernel has no WireGuard, which encrypts pod traffic between nodes: install the module \
         (included since Linux 5.6; minimal kernels ship it in a package like linux-modules-extra), or \
         run `stead up --links vxlan` on the first server if the network between the nodes is trusted"
    )]
    NoWireguard,
    /// The kernel lacks VXLAN, so pod traffic cannot be tunneled.
    #[error(
        "the kernel has no VXLAN: install the module (in a package like linux-modules-extra), or run \
         `stead up --links routes` on the first server if all nodes are on the same subnet"
    )]
    NoVxlan,
    /// The node's WireGuard key cannot be read or written.
    #[error("cannot use the node's WireGuard key {}: {error}", path.display())]
    Key {
        /// The key file.
        path: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
    /// The kernel rejected a netlink request.
    #[error(transparent)]
    Netlink(#[from] NetlinkError),
    /// An address cannot be allocated, or its lease cannot be saved.
    #[error(transparent)]
    Lease(#[from] LeaseError),
}
