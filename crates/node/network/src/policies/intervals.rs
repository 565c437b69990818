//! Sets of addresses or ports as sorted, disjoint intervals.

use std::net::Ipv4Addr;

/// The first and the last value, inclusive.
pub(super) type Interval = (u32, u32);

/// Sorts the intervals, and joins those that overlap or are adjacent. Empty ones are dropped.
pub(super) fn merge(mut intervals: Vec<Interval>) -> Vec<Interval> {
    intervals.sort_unstable();
    let mut merged: Vec<Interval> = Vec::new();
    for (first, last) in intervals.into_iter().filter(|(first, last)| first <= last) {
        match merged.last_mut().filter(|previous| first <= previous.1.saturating_add(1)) {
            Some(previous) => previous.1 = previous.1.max(last),
            None => merged.push((first, last)),
        }
    }
    merged
}

/// Returns the addresses of `cidr` that are in none of `except`.
pub(super) fn from_ip_block(cidr: (Ipv4Addr, u8), except: &[(Ipv4Addr, u8)]) -> Vec<Interval> {
    let (mut next, last) = from_cidr(cidr);
    let mut remaining = Vec::new();
    for (start, end) in merge(except.iter().copied().map(from_cidr).collect()) {
        if end < next || start > last {
            continue;
        }
        if start > next {
            remaining.push((next, start - 1));
        }
        if end >= last {
            return remaining;
        }
        next = end + 1;
    }
    remaining.push((next, last));
    remaining
}

fn from_cidr((network, prefix_len): (Ipv4Addr, u8)) -> Interval {
    let host_bits = u32::MAX.checked_shr(prefix_len.into()).unwrap_or(0);
    (network.to_bits() & !host_bits, network.to_bits() | host_bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_block_with_two_exceptions_is_exact_at_both_ends_of_the_address_space() {
        for base in [0, u32::MAX - 7] {
            let addresses = || base..=base + 7;
            let cidrs = addresses().flat_map(|ip| [0, 30, 31, 32].map(|len| (Ipv4Addr::from_bits(ip), len)));
            let cidrs: Vec<(Ipv4Addr, u8)> = cidrs.collect();
            let pairs = cidrs.iter().flat_map(|a| cidrs.iter().map(move |b| [*a, *b]));
            for (cidr, except) in pairs.flat_map(|pair| cidrs.iter().map(move |cidr| (*cidr, pair))) {
                let intervals = from_ip_block(cidr, &except);
                for ip in addresses() {
                    let has =
                        |(net, len): (Ipv4Addr, u8)| (net.to_bits() ^ ip).leading_zeros() >= u32::from(len);
                    let found = intervals.iter().any(|(first, last)| (*first..=*last).contains(&ip));
                    assert_eq!(found, has(cidr) && !except.into_iter().any(has), "{cidr:?} {except:?} {ip}");
                }
            }
        }
    }
}
