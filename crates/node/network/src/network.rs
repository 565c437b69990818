//! The pod network of one instance: its setup and removal.

mod identifiers;
mod ipv6;
mod pod_links;
mod probe;
mod remote_nodes;
mod rules;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use apimachinery::cidr::{Family, IpNet};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

pub(crate) use self::identifiers::instance_tag;
use self::identifiers::mac;
pub use self::ipv6::Ipv6Ranges;
use self::probe::ProbeEndpoint;
pub use self::probe::{Arrivals, ProbeRound, ProbeTarget};
use crate::cidr::{Ipv4Cidr, gateway};
use crate::diagnosis::Diagnosis;
use crate::error::{NetworkError, Obstacle};
use crate::firewall::{self, Firewall};
use crate::host_firewall::HostFirewall;
use crate::leases::Leases;
use crate::link_wait::LinkWaiter;
use crate::netlink::Socket;
use crate::netlink::nft::Table;
use crate::netlink::route::Mac;
use crate::netns::namespace_id;
use crate::overlay::Overlay;
use crate::policies::{Policies, PolicyErrors, Quarantine};
use crate::port_reservations::PortReservations;
use crate::service_rules::ServiceRules;
use crate::services::Protocol;
use crate::{host, sysctls};

/// The configuration of a pod network.
#[derive(Clone, Debug)]
pub struct Config {
    /// The lease directory, created if missing.
    pub dir: PathBuf,
    /// The range that pods get addresses from. Its first address is the host's on the bridge.
    pub pod_cidr: Ipv4Cidr,
    /// The Service CIDR. Pod traffic to this range that matches no Service is rejected.
    pub service_cidr: Option<Ipv4Cidr>,
    /// Whether another instance on this host may use the same Service CIDR, as one restored from this instance's backup
    /// does.
    pub shares_service_cidr: bool,
    /// Whether pods have used `pod_cidr` before. An overlap that has arisen since is then only a warning.
    pub is_established: bool,
    /// The port on which cluster DNS listens at the gateway. Clients always use [`crate::dns_port::STANDARD`].
    pub dns_port: u16,
    /// Distinguishes instances on one host. At least six letters or digits, of which the first six are used.
    pub instance: String,
    /// The MTU in bytes. `None` uses that of the default route's interface.
    pub mtu: Option<u32>,
    /// The file that records which sysctls were off before stead enabled them. It is shared by all instances on the
    /// host and does not survive a reboot.
    pub sysctl_state_file: PathBuf,
    /// The host ports that every pod needs (DNS, the API). They are opened for pods in the host's other firewalls.
    pub host_ports: Vec<(Protocol, u16)>,
}

/// The network settings assigned to a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodNetwork {
    /// The pod's address.
    pub ip: Ipv4Addr,
    /// The pod's IPv6 address, if the network had IPv6 when the pod was first attached.
    pub ipv6: Option<Ipv6Addr>,
    /// The host's address on the bridge: the pod's default route.
    pub gateway: Ipv4Addr,
    /// The length of the range's prefix, in bits.
    pub prefix_len: u8,
    /// The interface name inside the pod.
    pub interface: String,
}

impl PodNetwork {
    /// Returns the pod's addresses, IPv4 first.
    pub fn addresses(&self) -> Vec<IpAddr> {
        [IpAddr::V4(self.ip)].into_iter().chain(self.ipv6.map(IpAddr::V6)).collect()
    }
}

/// The bridge, the leases and the rules of one instance.
///
/// Belongs to the network namespace of the thread that opened it, whichever thread it is used from.
pub struct Network {
    /// See [`instance_tag`].
    instance: String,
    cidr: Ipv4Cidr,
    /// Set once the IPv6 rules exist.
    ipv6: OnceLock<Ipv6Ranges>,
    dir: PathBuf,
    /// See [`Config::sysctl_state_file`].
    sysctl_state_file: PathBuf,
    /// Device and inode of the host's network namespace.
    host_netns: (u64, u64),
    bridge: Bridge,
    overlap: Option<String>,
    dns_port: u16,
    firewall: Firewall,
    state: Mutex<State>,
    services: Mutex<ServiceRules>,
    /// Lock order: acquire this before `state`, never after.
    policies: Mutex<Policies>,
    policy_errors: watch::Receiver<PolicyErrors>,
    diagnosis: Diagnosis,
    port_reservations: Mutex<PortReservations>,
    overlay: Mutex<Overlay>,
    link_waiter: Mutex<LinkWaiter>,
    /// Lock order: acquire this before the others.
    probe_endpoint: Mutex<Option<ProbeEndpoint>>,
}

/// The bridge to which all pods of the instance are attached.
#[derive(Clone, Debug)]
pub(crate) struct Bridge {
    pub(crate) name: String,
    pub(crate) index: u32,
    pub(crate) mtu: u32,
    /// The name prefix of the bridge's ports.
    pub(crate) port_prefix: String,
}

/// The state for creating links. One lock suffices, because the kernel serializes link creation anyway.
struct State {
    leases: Leases,
    route: Socket,
    /// The MTU of the pods' default route, if it is smaller than their link MTU.
    mtu: Option<u32>,
}

impl Network {
    /// Creates any missing bridge, address, routes and rules, without disturbing running pods. Enables IPv4 forwarding.
    /// Blocks for a few milliseconds.
    ///
    /// # Errors
    ///
    /// Fails if the pod CIDR overlaps a host address or route, the directory is locked or unreadable, or the kernel
    /// rejects a request (not root, nf_tables missing).
    pub fn open(config: &Config) -> Result<Arc<Network>, NetworkError> {
        let instance = instance_tag(&config.instance)?;
        let leases = Leases::open(&config.dir, config.pod_cidr)?;
        let mut route = Socket::route()?;
        let mut socket = Socket::netfilter()?;
        if let Some(cidr) = config.service_cidr
            && let Some(bridge) = host::service_cidr_owner(&mut route, &instance, cidr)?
        {
            if !config.shares_service_cidr {
                return Err(NetworkError::ServiceCidrInUse { cidr, bridge });
            }
            tracing::warn!(
                "another stead ({bridge}) also uses the service range {cidr}: connections from this host \
                 may reach that instance's Services instead; pods are not affected"
            );
        }
        let ipv6 = Ipv6Ranges::in_use(&mut route, &config.dir, &instance)?;
        let overlap = host::check_pod_cidr(&mut route, &instance, config)?;
        let bridge = host::ensure_bridge(&mut route, &instance, config.pod_cidr, config.mtu, ipv6.is_some())?;
        if let Some(services) = config.service_cidr {
            host::record_service_cidr(&mut route, &bridge, services)?;
        }
        host::enable_forwarding(&config.sysctl_state_file)?;
        let host_firewall = HostFirewall::new(&bridge.name, &config.host_ports);
        let mut overlay = Overlay::new(&instance, config.pod_cidr, &config.dir, bridge.mtu);
        overlay.pod_cidr_v6 = ipv6.map(|ranges| ranges.pods);
        let (remote_nodes, mtu) = overlay.read_existing(&mut route)?;
        let firewall = Firewall::new(&bridge.name, config.pod_cidr, config.service_cidr, host_firewall)
            .with_remote_nodes(remote_nodes);
        firewall.ensure(&mut socket)?;
        host::enable_route_localnet(&bridge.name)?;
        let services = ServiceRules::open(socket, &firewall)?;
        let policies = Policies::new(
            Socket::netfilter()?,
            Table::for_policies(&bridge.name, Family::V4),
            Quarantine::open(&bridge)?,
            config.host_ports.clone(),
        );
        let host_netns = namespace_id("/proc/thread-self/ns/net")
            .map_err(|error| NetworkError::Namespace { pid: std::process::id(), error })?;
        let network = Network {
            instance,
            cidr: config.pod_cidr,
            ipv6: OnceLock::new(),
            dir: config.dir.clone(),
            sysctl_state_file: config.sysctl_state_file.clone(),
            host_netns,
            policy_errors: policies.errors.subscribe(),
            diagnosis: Diagnosis::new(&bridge, config),
            bridge,
            overlap,
            dns_port: config.dns_port,
            firewall,
            state: Mutex::new(State { leases, route, mtu }),
            services: Mutex::new(services),
            policies: Mutex::new(policies),
            port_reservations: Mutex::default(),
            overlay: Mutex::new(overlay),
            link_waiter: Mutex::new(LinkWaiter::new()?),
            probe_endpoint: Mutex::default(),
        };
        if let Some(Err(error)) = ipv6.map(|ranges| network.enable_ipv6_blocking(ranges)) {
            tracing::warn!("cannot restore IPv6: {error}");
        }
        Ok(Arc::new(network))
    }

    /// Returns the firewalls that block pod traffic and that the administrator must reconfigure.
    pub fn obstacles(&self) -> Vec<Obstacle> {
        self.firewall.host_firewall.obstacles()
    }

    /// Returns a warning if the pod range overlapped another network when the bridge was created.
    pub fn overlap(&self) -> Option<&str> {
        self.overlap.as_deref()
    }

    /// Turns forwarding on again if another program has turned it off. Blocks.
    ///
    /// # Errors
    ///
    /// Fails if a sysctl cannot be written.
    pub fn restore_forwarding(&self) -> Result<(), NetworkError> {
        sysctls::enable_and_record(host::FORWARDING, &self.sysctl_state_file)?;
        self.ipv6().map_or(Ok(()), |_| sysctls::ipv6_forwarding::enable(&self.sysctl_state_file))
    }

    /// Returns the address at which cluster DNS must listen.
    pub fn dns_address(&self) -> SocketAddr {
        (self.gateway(), self.dns_port).into()
    }

    /// Returns the checks for host configuration that breaks pod traffic.
    pub fn diagnosis(&self) -> &Diagnosis {
        &self.diagnosis
    }

    /// Subscribes to the policies that are not programmed.
    pub fn policy_errors(&self) -> watch::Receiver<PolicyErrors> {
        self.policy_errors.clone()
    }

    /// The host's address on the bridge, where pods find the host's services.
    pub fn gateway(&self) -> Ipv4Addr {
        self.cidr.gateway()
    }

    /// The range that pods get addresses from.
    pub fn pod_cidr(&self) -> Ipv4Cidr {
        self.cidr
    }

    /// Returns the pod CIDR of each family, IPv4 first.
    pub fn pod_cidrs(&self) -> Vec<IpNet> {
        [IpNet::from(self.cidr)].into_iter().chain(self.ipv6().map(|ranges| IpNet::V6(ranges.pods))).collect()
    }

    /// Returns the bridge's address in each family, IPv4 first.
    pub fn gateways(&self) -> Vec<IpAddr> {
        self.pod_cidrs().into_iter().map(gateway).collect()
    }

    /// Lets the host reach Services in a family for which it has no default route. Call it when routes change. Blocks.
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects a request.
    pub fn route_services(&self) -> Result<(), NetworkError> {
        let ranges: Vec<IpNet> =
            self.gateways().into_iter().filter_map(|ip| self.firewall.service_cidr(Family::of(ip))).collect();
        host::route_services(&mut self.state().route, &self.bridge, &ranges)
    }

    /// The bridge's name, which is the nf_tables table's too.
    pub fn bridge(&self) -> &str {
        &self.bridge.name
    }

    /// Runs [`Network::remove`] for this network. Leases are kept.
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects a request.
    pub fn teardown(&self) -> Result<(), NetworkError> {
        remove_from(
            &mut self.state().route,
            &mut self.services().socket,
            &self.instance,
            &self.sysctl_state_file,
        )
    }

    /// Removes the bridge, links and rules of a stopped instance, ignoring any that are missing. Removing the last
    /// bridge also disables the sysctls recorded in [`Config::sysctl_state_file`]. Creates nothing, so it works even if
    /// [`Network::open`] fails. Blocks for a few milliseconds per link.
    ///
    /// # Errors
    ///
    /// Fails if the instance ID is invalid or the kernel rejects a request (not root).
    pub fn remove(instance: &str, sysctl_state_file: &Path) -> Result<(), NetworkError> {
        remove_from(
            &mut Socket::route()?,
            &mut Socket::netfilter()?,
            &instance_tag(instance)?,
            sysctl_state_file,
        )
    }

    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Network) -> T + Send + 'static,
    ) -> T {
        let network = Arc::clone(self);
        match tokio::task::spawn_blocking(move || work(&network)).await {
            Ok(result) => result,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The runtime is shutting down and drops the caller too.
                Err(_) => std::future::pending().await,
            },
        }
    }

    /// Locks the Service rules.
    fn services(&self) -> MutexGuard<'_, ServiceRules> {
        self.services.lock()
    }

    /// Locks the policies.
    fn policies(&self) -> MutexGuard<'_, Policies> {
        self.policies.lock()
    }

    /// Locks the state.
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Bridge {
    /// Returns the name of the host end of the veth pair for `ip`. It uses the maximum length of 15 bytes.
    pub(crate) fn port_name(&self, ip: Ipv4Addr) -> String {
        format!("{}{:08x}", self.port_prefix, ip.to_bits())
    }
}

fn remove_from(
    route: &mut Socket,
    netfilter: &mut Socket,
    instance: &str,
    sysctl_state_file: &Path,
) -> Result<(), NetworkError> {
    host::remove_bridge(route, instance)?;
    firewall::remove(&host::bridge_name(instance), netfilter)?;
    host::disable_forwarding(route, sysctl_state_file)
}

/// Locally administered prefixes for the two ends of a link, and the bridge.
const POD_MAC: [u8; 2] = [0x0a, 0x58];
const HOST_MAC: [u8; 2] = [0x0e, 0x58];

/// The bridge's hardware address.
pub(crate) fn gateway_mac(cidr: Ipv4Cidr) -> Mac {
    mac(POD_MAC, cidr.gateway())
}

#[cfg(test)]
mod policy_failures;
#[cfg(test)]
mod tests;
