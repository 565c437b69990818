//! The MTU towards remote pods on hosts whose default route does not lead to the other nodes.

use std::net::Ipv4Addr;

use network::Transport;

use crate::common::{Namespace, ip};
use crate::{Host, Lan, largest_packet, stream, sync_all_overlays};

/// Creates a node with a default route on one interface, and the other nodes behind a second one.
fn host(lan: &Lan, number: u8, public_mtu: u32, private_mtu: u32) -> Host {
    let namespace = Namespace::new();
    let address = Ipv4Addr::new(192, 168, 0, number);
    lan.connect(&namespace, address);
    namespace.run(move || {
        ip(&format!("link set eth0 mtu {private_mtu}"));
        ip(&format!("link add wan0 up mtu {public_mtu} type veth peer name wan1"));
        ip("link set wan1 up");
        ip("route add default dev wan0");
    });
    Host::open(number, address.into(), namespace)
}

fn assert_largest_packet(transport: Transport, public_mtu: u32, private_mtu: u32, expected: usize) {
    let lan = Lan::new(false);
    let [one, two] = [1, 2].map(|number| host(&lan, number, public_mtu, private_mtu));
    sync_all_overlays(transport, &[&one, &two]);
    let (a, _) = one.pod("a");
    let (b, b_net) = two.pod("b");
    let route = a.run(|| ip("route show default") + &ip("link show eth0"));
    let mtu = route.split(" mtu ").nth(1).and_then(|rest| rest.split(' ').next());
    assert_eq!(mtu, Some(&*expected.to_string()), "{transport}: {route}");
    if expected < public_mtu as usize {
        assert_eq!(largest_packet(&a, &b, b_net.ip), expected);
    }
    stream(&a, &b, b_net.ip);
}

#[test]
#[ignore = "needs root"]
fn mtu_is_that_of_the_interface_towards_the_other_node() {
    assert_largest_packet(Transport::Vxlan, 1500, 1400, 1350);
    assert_largest_packet(Transport::Routes, 1500, 1400, 1400);
    // The private network has room for the tunnel's headers.
    assert_largest_packet(Transport::Vxlan, 1400, 1500, 1400);
}

#[test]
#[ignore = "needs root"]
fn tunnel_follows_the_smallest_mtu_of_the_routes_to_the_nodes() {
    let lan = Lan::new(false);
    let [one, two, three] = [1, 2, 3].map(|number| host(&lan, number, 1500, 1500));
    let peers = [two.remote_node(), three.remote_node()];
    let assert_mtu = |peers, expected: u32| {
        assert!(one.sync_overlay(Transport::Vxlan, peers).unwrap().mtu_changed);
        let device = one.namespace.run(|| ip("link show type vxlan"));
        assert!(device.contains(&format!(" mtu {expected} ")), "{device}");
    };
    assert_mtu(&peers, 1450);
    one.namespace.run(|| ip("route add 192.168.0.3 dev eth0 mtu 1300"));
    assert_mtu(&peers, 1250);
    assert_mtu(&peers[..1], 1450);
}
