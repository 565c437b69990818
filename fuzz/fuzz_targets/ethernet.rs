//! ARP packets and the heartbeats of floating addresses.

#![cfg_attr(fuzzing, no_main)]
#![allow(dead_code, unreachable_pub, reason = "included modules are used only in part")]

#[path = "../../crates/node/network/src/floating/frames.rs"]
mod frames;

use frames::{Arp, Claim, Heartbeat, MacAddress};

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    if let Some(arp) = Arp::parse(input) {
        assert_eq!(Arp::parse(&arp.encode()), Some(arp));
        return Some(());
    }
    let heartbeat = Heartbeat::parse(input)?;
    let parsed = heartbeat.encode().filter_map(|frame| Heartbeat::parse(&frame));
    assert_eq!(parsed.flat_map(|part| part.claims).collect::<Vec<_>>(), heartbeat.claims);
    Some(())
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    let (mac, ip) = (MacAddress([2; 6]), [192, 0, 2, 1].into());
    let heartbeat = Heartbeat { sender: mac, group: 7, claims: vec![(ip, Claim::default()); 201] };
    let arp = Arp { is_request: true, sender: (mac, ip), target: (mac, ip) };
    heartbeat.encode().chain([arp.encode()]).collect::<Vec<_>>()
}
