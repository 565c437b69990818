//! The pod network of one instance: setup, and a veth pair for each pod.

mod identifiers;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use rustix::io::Errno;
use tokio::sync::watch;

use self::identifiers::{instance_tag, ip_of, mac};
use crate::cidr::Ipv4Cidr;
use crate::diagnosis::Diagnosis;
use crate::error::{NetworkError, Obstacle};
use crate::firewall::{self, Firewall, RemoteNodes};
use crate::host;
use crate::host_firewall::HostFirewall;
use crate::leases::{Lease, LeaseError, Leases, PodRef};
use crate::link_wait::LinkWaiter;
use crate::netlink::nft::Table;
use crate::netlink::route::{self, Address, Link, Mac, Veth};
use crate::netlink::{NetlinkError, Socket};
use crate::netns::{self, namespace_id, open_namespace};
use crate::overlay::{Overlay, OverlayStatus, PublicKey, RemoteNode, Transport};
use crate::policies::{PodRules, Policies, PolicyErrors, Quarantine};
use crate::port_reservations::PortReservations;
use crate::service_rules::ServiceRules;
use crate::services::{Frontend, Protocol, ServiceRule};
use crate::sysctls;
use crate::watch::RuleWatch;

/// The interface name inside a pod.
const POD_INTERFACE: &str = "eth0";
/// The maximum number of addresses to skip because terminating namespaces still hold them.
const MAX_ALLOCATION_ATTEMPTS: usize = 1024;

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
    /// The host's address on the bridge: the pod's default route.
    pub gateway: Ipv4Addr,
    /// The length of the range's prefix, in bits.
    pub prefix_len: u8,
    /// The interface name inside the pod.
    pub interface: String,
}

/// The bridge, the leases and the rules of one instance.
///
/// Belongs to the network namespace of the thread that opened it, whichever thread it is used from.
pub struct Network {
    /// See [`instance_tag`].
    instance: String,
    cidr: Ipv4Cidr,
    /// See [`Config::sysctl_state_file`].
    sysctl_state_file: PathBuf,
    /// Device and inode of the host's network namespace.
    host_netns: (u64, u64),
    bridge: Bridge,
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
        let bridge = host::ensure_bridge(&mut route, &instance, config.pod_cidr, config.mtu)?;
        if let Some(services) = config.service_cidr {
            host::record_service_cidr(&mut route, &bridge, services)?;
        }
        host::enable_forwarding(&config.sysctl_state_file)?;
        let host_firewall = HostFirewall::new(&bridge.name, &config.host_ports);
        let overlay = Overlay::new(&instance, config.pod_cidr, &config.dir, bridge.mtu);
        let (remote_nodes, mtu) = overlay.read_existing(&mut route)?;
        let firewall = Firewall::new(&bridge.name, config.pod_cidr, config.service_cidr, host_firewall)
            .with_remote_nodes(remote_nodes);
        firewall.ensure(&mut socket)?;
        host::enable_route_localnet(&bridge.name)?;
        let services = ServiceRules::open(socket, &firewall)?;
        let policies = Policies::new(
            Socket::netfilter()?,
            Table::for_policies(&bridge.name),
            Quarantine::open(&bridge)?,
            config.host_ports.clone(),
        );
        let host_netns = namespace_id("/proc/thread-self/ns/net")
            .map_err(|error| NetworkError::Namespace { pid: std::process::id(), error })?;
        Ok(Arc::new(Network {
            instance,
            cidr: config.pod_cidr,
            sysctl_state_file: config.sysctl_state_file.clone(),
            host_netns,
            policy_errors: policies.errors.subscribe(),
            diagnosis: Diagnosis::new(&bridge, config),
            bridge,
            firewall,
            state: Mutex::new(State { leases, route, mtu }),
            services: Mutex::new(services),
            policies: Mutex::new(policies),
            port_reservations: Mutex::default(),
            overlay: Mutex::new(overlay),
            link_waiter: Mutex::new(LinkWaiter::new()?),
        }))
    }

    /// Returns the firewalls that block pod traffic and that the administrator must reconfigure.
    pub fn obstacles(&self) -> Vec<Obstacle> {
        self.firewall.host_firewall.obstacles()
    }

    /// Returns the checks for host configuration that breaks pod traffic.
    pub fn diagnosis(&self) -> &Diagnosis {
        &self.diagnosis
    }

    /// Subscribes to the policies that are not programmed.
    pub fn policy_errors(&self) -> watch::Receiver<PolicyErrors> {
        self.policy_errors.clone()
    }

    /// Returns whether an address is in this instance's Service CIDR. Other addresses may belong to another instance on
    /// this host: a backup restored with a new CIDR still has the original instance's Service addresses.
    pub fn is_own_service(&self, address: Ipv4Addr) -> bool {
        self.firewall.services.is_none_or(|range| range.contains(address))
    }

    /// The host's address on the bridge, where pods find the host's services.
    pub fn gateway(&self) -> Ipv4Addr {
        self.cidr.gateway()
    }

    /// The range that pods get addresses from.
    pub fn pod_cidr(&self) -> Ipv4Cidr {
        self.cidr
    }

    /// The bridge's name, which is the nf_tables table's too.
    pub fn bridge(&self) -> &str {
        &self.bridge.name
    }

    /// Adds a link with the pod's address and a default route to the network namespace of process `netns_pid`. Returns
    /// once the link carries traffic.
    ///
    /// Reuses the address leased to the pod's UID, or allocates one. Idempotent. The host's network namespace is
    /// rejected.
    ///
    /// # Errors
    ///
    /// Fails if no address is free, the process has exited, or the kernel rejects a request.
    pub async fn attach(self: &Arc<Self>, pod: PodRef, netns_pid: u32) -> Result<PodNetwork, NetworkError> {
        self.blocking(move |network| network.attach_blocking(&pod, netns_pid)).await
    }

    /// Releases the pod's address, if any. The link is deleted with the namespace, so call this after the pod's
    /// processes have exited.
    pub async fn detach(self: &Arc<Self>, uid: &str) {
        let uid = uid.to_owned();
        self.blocking(move |network| network.release(&uid)).await;
    }

    /// Releases the addresses of all pods except `uids`, and returns the released leases.
    pub async fn retain(self: &Arc<Self>, uids: HashSet<String>) -> Vec<Lease> {
        self.blocking(move |network| {
            let mut released = network.leases();
            released.retain(|lease| !uids.contains(&lease.pod.uid));
            released.iter().for_each(|lease| network.release(&lease.pod.uid));
            released
        })
        .await
    }

    /// The addresses in use, by uid. May wait some milliseconds for a pod that is being attached.
    pub fn leases(&self) -> Vec<Lease> {
        self.state().leases.iter().cloned().collect()
    }

    /// Replaces all Service rules. Only the difference is sent, in one transaction.
    ///
    /// # Errors
    ///
    /// Fails, changing nothing, if the kernel rejects the transaction.
    pub async fn set_services(self: &Arc<Self>, rules: Vec<ServiceRule>) -> Result<(), NetworkError> {
        self.blocking(move |network| Ok(network.services().set(&network.firewall, rules)?)).await
    }

    /// Updates or removes (`None`) the rules of the given frontends, without examining the others.
    ///
    /// # Errors
    ///
    /// Fails, changing nothing, if the kernel rejects the transaction.
    pub async fn change_services(
        self: &Arc<Self>,
        changes: BTreeMap<Frontend, Option<ServiceRule>>,
    ) -> Result<(), NetworkError> {
        self.blocking(move |network| Ok(network.services().change(&network.firewall, &changes)?)).await
    }

    /// Updates the policy rules of the given pods, by UID; `None` means that the Pod was deleted. A pod that is
    /// attached later gets its rules before it can send. Rules left by a previous process apply until the first call
    /// replaces them.
    ///
    /// Only new connections are filtered. Traffic between a pod and its host is always allowed.
    ///
    /// # Errors
    ///
    /// Fails if no rules can be programmed at all; isolated pods are then disconnected. A single policy that the kernel
    /// rejects allows nothing, and only appears in [`Network::policy_errors`]. A call without changes retries both.
    pub async fn change_policies(
        self: &Arc<Self>,
        changes: BTreeMap<String, Option<PodRules>>,
    ) -> Result<(), NetworkError> {
        let ip_of = |network: &Network, uid: &str| network.state().leases.find(uid).map(|lease| lease.ip);
        self.blocking(move |network| network.policies().change(changes, |uid| ip_of(network, uid))).await
    }

    /// Restores missing firewall, Service and policy rules; see [`Network::watch_rules`].
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects a request.
    pub async fn restore_rules(self: &Arc<Self>) -> Result<(), NetworkError> {
        let restore = |network: &Network| {
            let policies = network.policies().restore();
            network.services().restore(&network.firewall)?;
            policies
        };
        self.blocking(restore).await
    }

    /// Starts watching for firewall changes by other programs.
    ///
    /// # Errors
    ///
    /// Fails if the netlink subscription cannot be created.
    pub fn watch_rules(&self) -> Result<RuleWatch, NetworkError> {
        let own_ports = [self.services().socket.port()?, self.policies().socket.port()?];
        let tables = [self.firewall.table.name.clone(), Table::for_policies(self.bridge()).name];
        Ok(RuleWatch::open(tables, own_ports)?)
    }

    /// Reserves the host ports in `requested`, so that no other process can bind them, and releases `released`. Returns
    /// the bind error of each port that is already in use.
    pub async fn reserve_ports(
        self: &Arc<Self>,
        released: Vec<Frontend>,
        requested: Vec<Frontend>,
    ) -> BTreeMap<Frontend, io::Error> {
        let reserve = move |network: &Network| {
            let mut reservations =
                network.port_reservations.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
            reservations
                .update(&released, &requested)
                .into_iter()
                .map(|(frontend, errno)| (frontend, errno.into()))
                .collect()
        };
        self.blocking(reserve).await
    }

    /// Configures the overlay for exactly these nodes. An empty list removes the overlay.
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects a request or does not support the transport. Problems with individual nodes are
    /// reported in the result.
    pub async fn sync_overlay(
        self: &Arc<Self>,
        transport: Transport,
        nodes: Vec<RemoteNode>,
    ) -> Result<OverlayStatus, NetworkError> {
        self.blocking(move |network| network.sync_overlay_blocking(transport, &nodes)).await
    }

    /// Returns the time of the last WireGuard handshake with each node, in Unix seconds; 0 means never. Connected nodes
    /// handshake every two to three minutes.
    ///
    /// # Errors
    ///
    /// Fails if WireGuard is not in use.
    pub async fn last_handshakes(self: &Arc<Self>) -> Result<HashMap<PublicKey, u64>, NetworkError> {
        self.blocking(|network| network.overlay().last_handshakes()).await
    }

    /// Updates the default route MTU of already attached pods, each identified by one of its PIDs.
    pub async fn update_pod_mtus(self: &Arc<Self>, pids: Vec<u32>) {
        let update = move |network: &Network| {
            for pid in pids {
                // A pod that has exited needs no update.
                if let Err(error) = network.update_pod_mtu(pid) {
                    tracing::debug!(pid, "{error}");
                }
            }
        };
        self.blocking(update).await;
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

    /// Locks the Service rules. Poisoning is ignored, because the state only changes after the kernel accepts an
    /// update.
    fn services(&self) -> MutexGuard<'_, ServiceRules> {
        self.services.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Locks the policies, ignoring poisoning for the same reason as the Service rules.
    fn policies(&self) -> MutexGuard<'_, Policies> {
        self.policies.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Locks the overlay, ignoring poisoning for the same reason as the Service rules.
    fn overlay(&self) -> MutexGuard<'_, Overlay> {
        self.overlay.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Removes the pod's policy rules and frees its address for another pod.
    fn release(&self, uid: &str) {
        let mut policies = self.policies();
        policies.detach(uid);
        self.state().leases.release(uid);
    }

    /// Locks the state. Poisoning is ignored, because the leases are consistent between any two writes.
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    fn sync_overlay_blocking(
        &self,
        transport: Transport,
        nodes: &[RemoteNode],
    ) -> Result<OverlayStatus, NetworkError> {
        let mut overlay = self.overlay();
        let mut status = overlay.sync(&mut self.state().route, transport, nodes)?;
        let remote_nodes = match nodes {
            [] => RemoteNodes::default(),
            nodes => overlay.remote_nodes(transport, nodes, &status),
        };
        self.diagnosis.set_peers(nodes, remote_nodes.port);
        self.firewall.set_remote_nodes(&mut self.services().socket, &remote_nodes)?;
        let mtu = overlay.mtu(transport).filter(|_| !nodes.is_empty());
        status.mtu_changed = std::mem::replace(&mut self.state().mtu, mtu) != mtu;
        Ok(status)
    }

    fn update_pod_mtu(&self, pid: u32) -> Result<(), NetworkError> {
        let (netns, id) = open_namespace(pid)?;
        if id == self.host_netns {
            return Ok(());
        }
        let mut pod_socket = Socket::route_in(netns.as_fd())?;
        let Some(link) = route::link_by_name(&mut pod_socket, POD_INTERFACE)? else { return Ok(()) };
        let route = route::add_default_route(self.cidr.gateway(), link.index, self.state().mtu);
        Ok(pod_socket.request("cannot set the MTU of a pod's default route", vec![route])?)
    }

    fn attach_blocking(&self, pod: &PodRef, pid: u32) -> Result<PodNetwork, NetworkError> {
        let (netns, id) = open_namespace(pid)?;
        if id == self.host_netns {
            return Err(NetworkError::HostNamespace { pid });
        }
        let mut pod_socket = Socket::route_in(netns.as_fd())?;
        let mut state = self.state();
        let ip = match route::link_by_name(&mut pod_socket, POD_INTERFACE)? {
            Some(link) => self.adopt_link(&mut state, pod, &link)?,
            None => self.create_link(&mut state, pod, &netns)?,
        };
        let mtu = state.mtu;
        drop(state);
        sysctls::disable_ipv6(&self.bridge.port_name(ip))?;
        netns::within(netns.as_fd(), || sysctls::disable_ipv6(POD_INTERFACE))??;
        self.policies().attach(&pod.uid, ip)?;
        self.configure(&mut pod_socket, ip, mtu)?;
        let mut link_waiter = self.link_waiter.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        link_waiter.wait(&self.bridge.port_name(ip), &self.bridge.name)?;
        Ok(PodNetwork {
            ip,
            gateway: self.cidr.gateway(),
            prefix_len: self.cidr.prefix_len(),
            interface: POD_INTERFACE.into(),
        })
    }

    /// Creates the pod's link with a new or previously leased address.
    ///
    /// Links are named after their addresses, and a namespace and its link take a while to be destroyed. So the kernel
    /// reports an address that is still in use, regardless of the leases.
    fn create_link(&self, state: &mut State, pod: &PodRef, netns: &File) -> Result<Ipv4Addr, NetworkError> {
        let mut ip = state.leases.allocate(pod)?;
        for _ in 0..MAX_ALLOCATION_ATTEMPTS {
            let host_name = self.bridge.port_name(ip);
            let veth = Veth {
                host_name: &host_name,
                host_mac: mac(HOST_MAC, ip),
                bridge: self.bridge.index,
                pod_name: POD_INTERFACE,
                pod_mac: mac(POD_MAC, ip),
                netns: netns.as_fd(),
                mtu: self.bridge.mtu,
            };
            let label = format!("{}/{}", pod.namespace, pod.name);
            let messages = vec![
                route::add_veth(&veth),
                route::set_hairpin(&host_name),
                route::set_alias(&host_name, &label),
            ];
            let context = || format!("cannot create a link for pod {label}");
            let results =
                state.route.request_each(messages).map_err(|errno| NetlinkError::new(context(), errno))?;
            match results.first() {
                Some(Err(Errno::EXIST)) => ip = state.leases.allocate_next(pod)?,
                _ => {
                    let result = results.into_iter().collect::<Result<(), Errno>>();
                    result.map_err(|errno| NetlinkError::new(context(), errno))?;
                    return Ok(ip);
                }
            }
        }
        Err(LeaseError::Exhausted { cidr: self.cidr, in_use: MAX_ALLOCATION_ATTEMPTS }.into())
    }

    /// Adopts an existing link. If its lease was lost, the IP address is recovered from the MAC address.
    fn adopt_link(&self, state: &mut State, pod: &PodRef, link: &Link) -> Result<Ipv4Addr, NetworkError> {
        if let Some(lease) = state.leases.find(&pod.uid).filter(|lease| self.cidr.contains(lease.ip)) {
            return Ok(lease.ip);
        }
        let ip =
            link.mac.and_then(ip_of).filter(|ip| self.cidr.contains(*ip)).ok_or_else(|| {
                NetworkError::ForeignLink { link: link.name.clone(), pod: pod.name.clone() }
            })?;
        state.leases.adopt(pod, ip)?;
        Ok(ip)
    }

    fn configure(&self, pod_socket: &mut Socket, ip: Ipv4Addr, mtu: Option<u32>) -> Result<(), NetworkError> {
        let link = route::link_by_name(pod_socket, POD_INTERFACE)?
            .ok_or_else(|| NetlinkError::new(format!("cannot find link {POD_INTERFACE}"), Errno::NODEV))?;
        let address = Address { ip, prefix_len: self.cidr.prefix_len(), link: link.index };
        // IPv6 would let pods bypass the IPv4 rules. This request fails harmlessly on a kernel without IPv6.
        let _ = pod_socket.request_each(vec![route::disable_ipv6_autoconf(link.index)]);
        let messages = vec![
            route::set_up(link.index),
            route::add_address(address, self.cidr.broadcast()),
            route::add_default_route(self.cidr.gateway(), link.index, mtu),
        ];
        Ok(pod_socket.request(&format!("cannot assign the address {ip} to a pod"), messages)?)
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
