//! Ranges of IPv4 addresses.

use std::fmt;
use std::net::Ipv4Addr;

use apimachinery::cidr::{Ipv4Net, parse_v4};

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
        Self { network: Ipv4Net::new(ip, prefix_len).map_or(ip, |net| net.network()), prefix_len }
    }

    /// Parses a CIDR such as `10.42.0.0/16`. Returns `None` for IPv6 or invalid input.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        parse_v4(text).map(|net| Self { network: net.network(), prefix_len: net.prefix_len() })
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

impl fmt::Display for Ipv4Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.network, self.prefix_len)
    }
}
