//! Ethernet frames: ARP (RFC 826) and the heartbeats of the election.

use std::fmt;
use std::net::Ipv4Addr;

pub(crate) const ETHERTYPE_ARP: u16 = 0x0806;
/// IEEE 802's first EtherType for local use.
pub(crate) const ETHERTYPE_HEARTBEAT: u16 = 0x88b5;
pub(crate) const BROADCAST: MacAddress = MacAddress([0xff; 6]);

/// Ethernet and IPv4, the lengths of their addresses, and the high byte of the operation.
const ARP_PREFIX: &[u8] = &[0, 1, 8, 0, 6, 4, 0];
const ARP_REQUEST: u8 = 1;
const ARP_REPLY: u8 = 2;
/// The protocol and its version.
const HEARTBEAT_PREFIX: &[u8] = b"stead\x01";
/// Keeps a heartbeat below an MTU of 1280 bytes.
const MAX_CLAIMS: usize = 200;

/// A hardware address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MacAddress(pub(crate) [u8; 6]);

impl fmt::Display for MacAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Arp {
    pub(crate) is_request: bool,
    pub(crate) sender: (MacAddress, Ipv4Addr),
    pub(crate) target: (MacAddress, Ipv4Addr),
}

impl Arp {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let (destination, operation) =
            if self.is_request { (BROADCAST, ARP_REQUEST) } else { (self.target.0, ARP_REPLY) };
        let mut frame = header(destination, self.sender.0, ETHERTYPE_ARP);
        frame.extend(ARP_PREFIX);
        frame.push(operation);
        for (mac, ip) in [self.sender, self.target] {
            frame.extend(mac.0);
            frame.extend(ip.octets());
        }
        frame
    }

    pub(crate) fn parse(frame: &[u8]) -> Option<Self> {
        let rest = &mut payload(frame, ETHERTYPE_ARP)?.1.strip_prefix(ARP_PREFIX)?;
        let is_request = take(rest)? == [ARP_REQUEST];
        let mut pair = || Some((MacAddress(take(rest)?), Ipv4Addr::from(take::<4>(rest)?)));
        Some(Self { is_request, sender: pair()?, target: pair()? })
    }
}

/// A machine's candidacy for one address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Claim {
    /// The highest priority wins; zero withdraws the candidacy.
    pub(crate) priority: u8,
    pub(crate) is_holder: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    pub(crate) sender: MacAddress,
    pub(crate) group: u64,
    pub(crate) claims: Vec<(Ipv4Addr, Claim)>,
}

impl Heartbeat {
    /// Returns as many frames as the claims need.
    pub(crate) fn encode(&self) -> impl Iterator<Item = Vec<u8>> {
        self.claims.chunks(MAX_CLAIMS).map(|claims| {
            let mut frame = header(BROADCAST, self.sender, ETHERTYPE_HEARTBEAT);
            frame.extend(HEARTBEAT_PREFIX);
            frame.extend(self.group.to_be_bytes());
            frame.push(u8::try_from(claims.len()).unwrap_or(u8::MAX));
            for (address, claim) in claims {
                frame.extend(address.octets());
                frame.extend([claim.priority, claim.is_holder.into()]);
            }
            frame
        })
    }

    /// Ignores trailing bytes, which are padding or the fields of a newer release.
    pub(crate) fn parse(frame: &[u8]) -> Option<Self> {
        let (sender, rest) = payload(frame, ETHERTYPE_HEARTBEAT)?;
        let rest = &mut rest.strip_prefix(HEARTBEAT_PREFIX)?;
        let group = u64::from_be_bytes(take(rest)?);
        let [count] = take(rest)?;
        let claims = (0..count).map(|_| {
            let address = Ipv4Addr::from(take::<4>(rest)?);
            let [priority, flags] = take(rest)?;
            Some((address, Claim { priority, is_holder: flags & 1 != 0 }))
        });
        Some(Self { sender, group, claims: claims.collect::<Option<_>>()? })
    }
}

fn header(destination: MacAddress, source: MacAddress, ethertype: u16) -> Vec<u8> {
    [&destination.0[..], &source.0, &ethertype.to_be_bytes()].concat()
}

/// Returns the source and the payload of a frame of this type.
fn payload(mut frame: &[u8], ethertype: u16) -> Option<(MacAddress, &[u8])> {
    let [_destination, source] = [take(&mut frame)?, take(&mut frame)?];
    (take(&mut frame)? == ethertype.to_be_bytes()).then_some((MacAddress(source), frame))
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}
