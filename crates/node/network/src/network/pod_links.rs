//! The veth pair and the address of each pod.

use std::collections::HashSet;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd;
use std::sync::Arc;

use apimachinery::cidr::IpNet;
use rustix::io::Errno;

use super::identifiers::{ip_of, mac};
use super::{HOST_MAC, Network, POD_MAC, PodNetwork, State};
use crate::cidr::{gateway, link_local};
use crate::error::NetworkError;
use crate::host::MIN_IPV6_MTU;
use crate::leases::{Lease, LeaseError, PodRef};
use crate::netlink::route::{self, Address, Link, Veth};
use crate::netlink::{Message, NetlinkError, Socket};
use crate::netns::{self, open_namespace};
use crate::sysctls;

/// The interface name inside a pod.
pub(super) const POD_INTERFACE: &str = "eth0";
/// The maximum number of addresses to skip because terminating namespaces still hold them.
const MAX_ALLOCATION_ATTEMPTS: usize = 1024;

impl Network {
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

    /// Removes the pod's policy rules and frees its address for another pod.
    fn release(&self, uid: &str) {
        let mut policies = self.policies();
        policies.detach(uid);
        self.state().leases.release(uid);
    }

    fn update_pod_mtu(&self, pid: u32) -> Result<(), NetworkError> {
        let (netns, id) = open_namespace(pid)?;
        if id == self.host_netns {
            return Ok(());
        }
        let mut pod_socket = Socket::route_in(netns.as_fd())?;
        let Some(link) = route::link_by_name(&mut pod_socket, POD_INTERFACE)? else { return Ok(()) };
        let (has_ipv6, mtu) =
            (netns::within(netns.as_fd(), || sysctls::has_ipv6(POD_INTERFACE))?, self.state().mtu);
        let gateways = self.gateways().into_iter().filter(|gateway| gateway.is_ipv4() || has_ipv6);
        let routes = gateways.map(|gateway| default_route(gateway, link.index, mtu)).collect();
        Ok(pod_socket.request("cannot set the MTU of a pod's default route", routes)?)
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
        sysctls::configure_ipv6(&self.bridge.port_name(ip), false)?;
        let ranges = netns::within(netns.as_fd(), || {
            // IPv6 stays off where an earlier attach or the pod's sysctls disabled it, so no pod's addresses change.
            let ranges = self.ipv6().filter(|_| sysctls::has_ipv6(POD_INTERFACE));
            sysctls::configure_ipv6(POD_INTERFACE, ranges.is_some()).map(|()| ranges)
        })??;
        let settings = PodNetwork {
            ip,
            ipv6: ranges.map(|ranges| ranges.address_of(self.cidr, ip)),
            gateway: self.cidr.gateway(),
            prefix_len: self.cidr.prefix_len(),
            interface: POD_INTERFACE.into(),
        };
        self.policies().attach(&pod.uid, ip)?;
        self.configure(&mut pod_socket, &settings, mtu)?;
        let mut link_waiter = self.link_waiter.lock();
        link_waiter.wait(&self.bridge.port_name(ip), &self.bridge.name)?;
        Ok(settings)
    }

    /// Creates the pod's link with a new or previously leased address.
    ///
    /// Links are named after their addresses, and a namespace and its link take a while to be destroyed. So the kernel
    /// reports an address that is still in use, regardless of the leases.
    fn create_link(&self, state: &mut State, pod: &PodRef, netns: &File) -> Result<Ipv4Addr, NetworkError> {
        let mut ip = state.leases.allocate(pod)?;
        for _ in 0..MAX_ALLOCATION_ATTEMPTS {
            let host_name = self.bridge.port_name(ip);
            let veth = self.veth(&host_name, ip, netns);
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

    /// Describes the veth pair between the bridge and the namespace that gets the address `ip`.
    pub(super) fn veth<'a>(&self, host_name: &'a str, ip: Ipv4Addr, netns: &'a File) -> Veth<'a> {
        Veth {
            host_name,
            host_mac: mac(HOST_MAC, ip),
            bridge: self.bridge.index,
            pod_name: POD_INTERFACE,
            pod_mac: mac(POD_MAC, ip),
            netns: netns.as_fd(),
            mtu: self.bridge.mtu,
        }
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

    pub(super) fn configure(
        &self,
        pod_socket: &mut Socket,
        pod: &PodNetwork,
        mtu: Option<u32>,
    ) -> Result<(), NetworkError> {
        let link = route::link_by_name(pod_socket, POD_INTERFACE)?
            .ok_or_else(|| NetlinkError::new(format!("cannot find link {POD_INTERFACE}"), Errno::NODEV))?;
        // A generated address would need duplicate address detection. This fails harmlessly on a kernel without IPv6.
        let _ = pod_socket.request_each(vec![route::disable_ipv6_autoconf(link.index)]);
        let add_address = |net| route::add_address(Address { net, link: link.index });
        let mut messages = vec![route::set_up(link.index)];
        // The kernel confirms its neighbours from a link-local address.
        messages.extend(pod.ipv6.map(|_| add_address(link_local(pod.ip))));
        for (ip, range) in pod.addresses().into_iter().zip(self.pod_cidrs()) {
            messages.push(add_address(IpNet::new_assert(ip, range.prefix_len())));
            messages.push(default_route(gateway(range), link.index, mtu));
        }
        Ok(pod_socket.request(&format!("cannot assign the address {} to a pod", pod.ip), messages)?)
    }
}

/// A tunnel with too small an MTU carries no IPv6, so it does not limit that family's route.
fn default_route(gateway: IpAddr, link: u32, mtu: Option<u32>) -> Message {
    route::add_default_route(gateway, link, mtu.filter(|mtu| gateway.is_ipv4() || *mtu >= MIN_IPV6_MTU))
}
