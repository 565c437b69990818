use std::net::{Ipv4Addr, SocketAddrV4};

use node::Arrivals;
use serde_json::json;

use super::*;

const A: ProbeTarget = target(1, 1450);
const B: ProbeTarget = target(2, 1400);

const fn target(subnet: u8, mtu: u16) -> ProbeTarget {
    ProbeTarget { address: SocketAddrV4::new(Ipv4Addr::new(10, 42, subnet, 254), 4000), mtu }
}

/// The nodes a and b. The tests examine the traffic from a to b.
#[derive(Default)]
struct Pair {
    world: World,
    probes: Probes,
    time: SignedDuration,
}

impl Pair {
    fn new() -> Self {
        let mut pair = Self::default();
        for (name, range) in [("a", "10.42.1.0/24"), ("b", "10.42.2.0/24")] {
            let node = json!({"metadata": {"name": name}, "spec": {"podCIDR": range}});
            assert_eq!(pair.probes.request(&pair.world, name), None, "fewer than two nodes need no probes");
            pair.world.apply(("v1", "Node"), node).unwrap();
        }
        pair
    }

    fn exchange(&mut self, node: &str, own: ProbeTarget, arrivals: Option<Arrivals>) {
        let sent = self.probes.request(&self.world, node).unwrap();
        self.probes.observe(&self.world, node, Some(&ProbeRound { own, sent, arrivals }), self.time);
    }

    /// Runs rounds at an interval of `seconds`, in which b reports `arrivals`.
    fn run(&mut self, rounds: u32, seconds: i64, arrivals: Option<&Arrivals>) -> Option<PodTraffic> {
        for _ in 0..rounds {
            self.time += SignedDuration::from_secs(seconds);
            self.exchange("a", A, None);
            self.exchange("b", B, arrivals.cloned());
        }
        self.traffic()
    }

    fn traffic(&self) -> Option<PodTraffic> {
        self.probes.traffic_to("b").get("a").copied()
    }
}

fn arrivals(has_small: bool, has_full_size: bool) -> Arrivals {
    let senders = |has: bool| has.then_some(*A.address.ip()).into_iter().collect();
    Arrivals { any: senders(has_small), full_size: senders(has_full_size) }
}

#[test]
fn loss_must_last_for_several_rounds_and_seconds() {
    let mut pair = Pair::new();
    let nothing = arrivals(false, false);
    assert_eq!(pair.run(9, 1, Some(&nothing)), Some(PodTraffic::Unknown));
    assert_eq!(pair.run(3, 1, Some(&nothing)), Some(PodTraffic::Lost));
    assert_eq!(pair.run(1, 15, Some(&arrivals(true, true))), Some(PodTraffic::Arrives));
    assert_eq!(pair.run(3, 15, Some(&arrivals(true, false))), Some(PodTraffic::Arrives));
    assert_eq!(pair.run(1, 15, Some(&arrivals(true, false))), Some(PodTraffic::FullSizeLost(1400)));
}

#[test]
fn slow_sender_or_flooded_receiver_proves_no_loss() {
    let mut pair = Pair::new();
    pair.run(2, 15, Some(&arrivals(true, true)));
    assert_eq!(pair.run(9, 15, None), Some(PodTraffic::Arrives));
    for _ in 0..9 {
        pair.time += SignedDuration::from_secs(15);
        pair.exchange("b", B, Some(arrivals(false, false)));
    }
    assert_eq!(pair.traffic(), Some(PodTraffic::Arrives));
}

#[test]
fn receiver_without_the_sender_in_its_overlay_proves_no_loss() {
    let mut pair = Pair::new();
    for _ in 0..9 {
        pair.time += SignedDuration::from_secs(15);
        pair.exchange("a", A, None);
        pair.probes.request(&pair.world, "b");
        let round = ProbeRound { own: B, sent: Vec::new(), arrivals: Some(arrivals(false, false)) };
        pair.probes.observe(&pair.world, "b", Some(&round), pair.time);
    }
    assert_eq!(pair.traffic(), Some(PodTraffic::Unknown));
}

#[test]
fn results_end_with_the_endpoint() {
    let mut pair = Pair::new();
    assert_eq!(pair.run(9, 15, Some(&arrivals(false, false))), Some(PodTraffic::Lost));
    pair.exchange("a", target(1, 1300), None);
    assert_eq!(pair.traffic(), Some(PodTraffic::Unknown));
    // This is the response of a node that is down, or of a witness.
    pair.probes.observe(&pair.world, "a", None, pair.time);
    assert_eq!(pair.traffic(), None);
    assert_eq!(pair.probes.request(&pair.world, "b"), Some(Vec::new()));
}

#[test]
fn node_cannot_direct_probes_outside_its_range() {
    let mut pair = Pair::new();
    pair.exchange("a", B, None);
    assert_eq!(pair.probes.request(&pair.world, "b"), Some(Vec::new()));
}
