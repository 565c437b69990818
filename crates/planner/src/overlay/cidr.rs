//! Ranges of IPv4 addresses.

use std::fmt;
use std::net::Ipv4Addr;

/// An IPv4 CIDR block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ipv4Cidr {
    /// The network address.
    pub network: Ipv4Addr,
    /// The length of the prefix, in bits.
    pub prefix_len: u8,
}

impl Ipv4Cidr {
    /// Returns the block with this prefix length that contains `ip`.
    pub(crate) fn containing(ip: Ipv4Addr, prefix_len: u8) -> Self {
        Self { network: Ipv4Addr::from_bits(ip.to_bits() & mask(prefix_len)), prefix_len }
    }

    /// Parses a CIDR such as `10.42.0.0/16`. Returns `None` for IPv6 or invalid input.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (ip, len) = text.split_once('/')?;
        let len = len.parse().ok().filter(|len| *len <= 32)?;
        Some(Self::containing(ip.parse().ok()?, len))
    }

    /// Returns whether the two blocks share an address.
    pub(crate) fn overlaps(self, other: Self) -> bool {
        let len = self.prefix_len.min(other.prefix_len);
        Self::containing(self.network, len) == Self::containing(other.network, len)
    }

    /// Returns whether the block contains `ip`.
    pub(crate) fn contains(self, ip: Ipv4Addr) -> bool {
        Self::containing(ip, self.prefix_len) == self
    }
}

fn mask(len: u8) -> u32 {
    u32::MAX.checked_shl(32 - u32::from(len)).unwrap_or(0)
}

impl fmt::Display for Ipv4Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.network, self.prefix_len)
    }
}
