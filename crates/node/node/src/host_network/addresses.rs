//! Chooses the node's address and that of its load balancers as the host's addresses change.

use std::net::Ipv4Addr;

/// The addresses that the node publishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Published {
    /// The Node's `InternalIP`, and the `hostIP` of its pods.
    pub(super) node: Ipv4Addr,
    pub(super) load_balancer: Ipv4Addr,
}

/// Remembers which interfaces the published addresses were on.
pub(super) struct Tracker {
    initial: Ipv4Addr,
    node: Ipv4Addr,
    node_interface: Option<String>,
    uplink: Option<String>,
}

impl Tracker {
    pub(super) fn new(initial: Ipv4Addr) -> Self {
        Self { initial, node: initial, node_interface: None, uplink: None }
    }

    /// Returns the addresses to publish, given all addresses with their interfaces, and the source address of the
    /// default route.
    pub(super) fn update(
        &mut self,
        all: &[(String, Ipv4Addr)],
        default_source: Option<Ipv4Addr>,
    ) -> Published {
        let find = |address: Ipv4Addr| all.iter().find(|(_, candidate)| *candidate == address);
        let first_on = |interface: &Option<String>| {
            all.iter().find(|(name, address)| Some(name) == interface.as_ref() && !address.is_link_local())
        };
        let default_source = default_source.and_then(find);
        // An address that was never local is a --node-ip behind NAT, and is kept.
        let replacement =
            first_on(&self.node_interface).or(default_source.filter(|_| self.node_interface.is_some()));
        let current = find(self.node).filter(|(name, _)| Some(name) == self.node_interface.as_ref());
        if let Some((interface, address)) = find(self.initial).or(current).or(replacement) {
            self.node_interface.get_or_insert_with(|| interface.clone());
            self.node = *address;
        }
        // Deleting an address also deletes the default route, which an isolated network may not get back.
        let uplink = default_source.or(first_on(&self.uplink));
        if let Some((interface, _)) = uplink {
            self.uplink = Some(interface.clone());
        }
        Published { node: self.node, load_balancer: uplink.map_or(self.node, |(_, address)| *address) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Addresses are given by their last byte. Returns those of the node and of load balancers.
    fn update(tracker: &mut Tracker, all: &[(&str, u8)], default_source: Option<u8>) -> [u8; 2] {
        let all: Vec<_> = all.iter().map(|(name, last)| ((*name).to_owned(), ip(*last))).collect();
        let published = tracker.update(&all, default_source.map(ip));
        [published.node, published.load_balancer].map(|address| address.octets()[3])
    }

    fn ip(last: u8) -> Ipv4Addr {
        Ipv4Addr::new(192, 0, 2, last)
    }

    #[test]
    fn each_address_follows_its_interface() {
        let tracker = &mut Tracker::new(ip(1));
        assert_eq!(update(tracker, &[("wan", 10), ("lan", 1)], Some(10)), [1, 10]);
        assert_eq!(update(tracker, &[("wan", 10)], Some(10)), [10, 10]);
        assert_eq!(update(tracker, &[("wan", 10), ("lan", 2)], Some(10)), [2, 10]);
        assert_eq!(update(tracker, &[("wan", 11), ("lan", 3), ("lan", 2)], None), [2, 11]);
        assert_eq!(update(tracker, &[], None), [2, 2]);
    }

    #[test]
    fn a_node_address_behind_nat_is_kept() {
        let tracker = &mut Tracker::new(ip(99));
        assert_eq!(update(tracker, &[("lan", 1)], Some(1)), [99, 1]);
        assert_eq!(update(tracker, &[("lan", 2)], Some(2)), [99, 2]);
    }
}
