//! Finds the Ethernet interface whose subnet contains a floating address.

use std::io;
use std::net::Ipv4Addr;

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::libc::ARPHRD_ETHER;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::LinkAddr;

use super::Shared;
use super::election::TICK;
use crate::host::BRIDGE_PREFIX;
use crate::watch::AddressWatch;

/// An address of the host on an interface that uses ARP.
#[derive(Clone, Copy)]
pub(super) struct Subnet {
    pub(super) link: LinkAddr,
    pub(super) address: Ipv4Addr,
    netmask: Ipv4Addr,
    pub(super) has_carrier: bool,
}

impl Subnet {
    /// Returns whether `address` is in the subnet, and is neither its first nor its broadcast address.
    pub(super) fn contains(&self, address: Ipv4Addr) -> bool {
        (self.address & self.netmask) < address && address < (self.address | !self.netmask)
    }
}

/// Returns whether this host could announce `address`: it is on the subnet of an Ethernet interface.
pub fn is_on_local_subnet(address: Ipv4Addr) -> bool {
    subnets().is_ok_and(|subnets| subnets.iter().any(|subnet| subnet.contains(address)))
}

pub(super) fn subnets() -> io::Result<Vec<Subnet>> {
    let is_eligible = |entry: &InterfaceAddress| {
        !entry.flags.contains(InterfaceFlags::IFF_NOARP) && !entry.interface_name.starts_with(BRIDGE_PREFIX)
    };
    let entries: Vec<InterfaceAddress> = getifaddrs()?.filter(is_eligible).collect();
    let subnet = |entry: &InterfaceAddress| {
        let (address, netmask) =
            (entry.address?.as_sockaddr_in()?.ip(), entry.netmask?.as_sockaddr_in()?.ip());
        // An address may have a label, such as `eth0:1`.
        let name = entry.interface_name.split(':').next()?;
        let mut same_name = entries.iter().filter(|other| other.interface_name == name);
        let link = same_name.find_map(|other| other.address?.as_link_addr().copied())?;
        let has_carrier = entry.flags.contains(InterfaceFlags::IFF_RUNNING);
        (link.hatype() == ARPHRD_ETHER).then_some(Subnet { link, address, netmask, has_carrier })
    };
    Ok(entries.iter().filter_map(subnet).collect())
}

/// Keeps the list of subnets current until the announcer stops.
pub(super) fn follow(mut changes: AddressWatch, shared: &Shared) {
    let mut is_stale = false;
    while !shared.is_stopped() {
        std::thread::sleep(TICK);
        is_stale |= changes.poll_changed();
        if is_stale && let Ok(subnets) = subnets() {
            shared.inputs().subnets = subnets;
            is_stale = false;
        }
    }
}
