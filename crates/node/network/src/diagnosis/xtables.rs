//! Reads the `filter` table of iptables-legacy, and evaluates it for a hypothetical packet.
//!
//! Offsets are those of `include/uapi/linux/netfilter_ipv4/ip_tables.h` and `netfilter/xt_*.h` on 64-bit systems.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;

use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};

use super::sys::{self, Request};
use crate::netlink::nft::Hook;
use crate::services::Protocol;

/// `struct ipt_getinfo`: its size, and the offsets of `hook_entry`, `underflow` and `size`.
const INFO_LEN: usize = 84;
const INFO_ENTRY: usize = 36;
const INFO_POLICY: usize = 56;
const INFO_SIZE: usize = 80;
/// The size of `struct ipt_get_entries` before the entries.
const ENTRIES_HEADER_LEN: usize = 40;
/// `struct ipt_entry`: its size before the matches, and the offsets of its fields.
const ENTRY_LEN: usize = 112;
const SOURCE: usize = 0;
const DESTINATION: usize = 4;
const INPUT: usize = 16;
const OUTPUT: usize = 32;
const PROTOCOL: usize = 80;
const FLAGS: usize = 82;
const INVERSIONS: usize = 83;
const TARGET_OFFSET: usize = 88;
const NEXT_OFFSET: usize = 90;
const IPT_F_FRAG: u8 = 1;
const IPT_F_GOTO: u8 = 2;
/// The size of `struct xt_entry_match` and `struct xt_entry_target` before their data.
const EXTENSION_HEADER_LEN: usize = 32;
/// Verdicts of the standard target. A non-negative one is the offset to continue at.
const DROP: i32 = -1;
const ACCEPT: i32 = -2;
const RETURN: i32 = -5;
/// The number of rules after which an evaluation is abandoned.
const MAX_STEPS: usize = 1_000_000;

/// Bits of `--ctstate`.
pub(super) const ESTABLISHED: u16 = 1 << 1;
pub(super) const NEW: u16 = 1 << 3;
pub(super) const DNAT: u16 = 1 << 7;

/// A hypothetical packet. `from` and `to` are an interface name and an address.
pub(super) struct Packet<'a> {
    pub(super) hook: Hook,
    pub(super) from: (&'a str, Ipv4Addr),
    pub(super) to: (&'a str, Ipv4Addr),
    pub(super) port: (Protocol, u16),
    pub(super) state: u16,
}

/// A copy of the `filter` table.
pub(super) struct Filter {
    info: Vec<u8>,
    entries: Vec<u8>,
}

impl Filter {
    /// Returns `None` if the table is not in use. Requesting it in that case would create it.
    pub(super) fn read() -> io::Result<Option<Filter>> {
        let tables = std::fs::read_to_string("/proc/thread-self/net/ip_tables_names").unwrap_or_default();
        if !tables.lines().any(|name| name == "filter") {
            return Ok(None);
        }
        let socket = socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
        let request = |len| {
            let mut buffer = b"filter".to_vec();
            buffer.resize(len, 0);
            buffer
        };
        let mut info = request(INFO_LEN);
        sys::get(socket.as_fd(), Request::Info, &mut info)?;
        let size = u32_at(&info, INFO_SIZE).unwrap_or_default();
        let mut entries = request(ENTRIES_HEADER_LEN + size as usize);
        entries[32..36].copy_from_slice(&size.to_ne_bytes());
        sys::get(socket.as_fd(), Request::Entries, &mut entries)?;
        entries.drain(..ENTRIES_HEADER_LEN);
        Ok(Some(Filter { info, entries }))
    }

    /// Returns whether the table drops or rejects the packet, or `None` if that cannot be determined.
    ///
    /// A rule with an unsupported match is skipped, unless it accepts and names an interface or an address of the
    /// packet: such a rule was written for this traffic.
    pub(super) fn drops(&self, packet: &Packet<'_>) -> Option<bool> {
        let hook_offset = |field| u32_at(&self.info, field + 4 * packet.hook as usize).map(|at| at as usize);
        let (mut next, mut callers) = (hook_offset(INFO_ENTRY)?, Vec::new());
        for _ in 0..MAX_STEPS {
            let entry = self.entries.get(next..)?;
            next += usize::from(u16_at(entry, NEXT_OFFSET)?);
            if !header_matches(entry, packet)? {
                continue;
            }
            let (head, target) = entry.split_at_checked(u16_at(entry, TARGET_OFFSET)?.into())?;
            let verdict = match extension(target)? {
                (b"", data, _) => u32_at(data, 0)?.cast_signed(),
                (b"REJECT", ..) => DROP,
                _ => continue,
            };
            let is_specific = head.get(..PROTOCOL)?.iter().any(|byte| *byte != 0) && entry[INVERSIONS] == 0;
            if !extensions_match(head.get(ENTRY_LEN..)?, packet, verdict == ACCEPT && is_specific)? {
                continue;
            }
            match verdict {
                DROP | ACCEPT => return Some(verdict == DROP),
                RETURN => next = callers.pop().or(hook_offset(INFO_POLICY))?,
                offset => {
                    let offset = usize::try_from(offset).ok()?;
                    if offset != next && entry[FLAGS] & IPT_F_GOTO == 0 {
                        callers.push(next);
                    }
                    next = offset;
                }
            }
        }
        None
    }
}

/// Evaluates `-i`, `-o`, `-s`, `-d`, `-f` and `-p`.
fn header_matches(entry: &[u8], packet: &Packet<'_>) -> Option<bool> {
    let entry = entry.get(..ENTRY_LEN)?;
    // Each mask follows its value at a fixed distance.
    let masked = |at: usize, len: usize, value: &[u8]| {
        (0..len).all(|i| (entry[at + i] ^ value.get(i).unwrap_or(&0)) & entry[at + 2 * len + i] == 0)
    };
    // Each test with its `IPT_INV_*` bit.
    let tests = [
        (masked(INPUT, 16, packet.from.0.as_bytes()), 0x01),
        (masked(OUTPUT, 16, packet.to.0.as_bytes()), 0x02),
        (masked(SOURCE, 4, &packet.from.1.octets()), 0x08),
        (masked(DESTINATION, 4, &packet.to.1.octets()), 0x10),
        (entry[FLAGS] & IPT_F_FRAG == 0, 0x20),
        ([0, packet.port.0 as u16].contains(&u16_at(entry, PROTOCOL)?), 0x40),
    ];
    Some(tests.into_iter().all(|(is_match, bit)| is_match != (entry[INVERSIONS] & bit != 0)))
}

/// Evaluates a rule's `-m` matches; an unsupported one counts as `unsupported`.
fn extensions_match(mut matches: &[u8], packet: &Packet<'_>, unsupported: bool) -> Option<bool> {
    while !matches.is_empty() {
        let (name, data, rest) = extension(matches)?;
        if !extension_matches(name, data, packet).unwrap_or(unsupported) {
            return Some(false);
        }
        matches = rest;
    }
    Some(true)
}

fn extension_matches(name: &[u8], data: &[u8], packet: &Packet<'_>) -> Option<bool> {
    let has_port = |first, last| Some((u16_at(data, first)?..=u16_at(data, last)?).contains(&packet.port.1));
    match name {
        b"comment" => Some(true),
        b"state" => Some(u32_at(data, 0)? & u32::from(packet.state) != 0),
        // `struct xt_conntrack_mtinfo3` with `--ctstate` alone: `match_flags`, `invert_flags`, `state_mask`.
        b"conntrack" if u16_at(data, 146)? & !(1 << 13) == 1 => {
            Some((u16_at(data, 150)? & packet.state != 0) != (u16_at(data, 148)? & 1 != 0))
        }
        // `struct xt_tcp` and `struct xt_udp` with `--dport` alone.
        b"tcp" | b"udp" if data.starts_with(&[0, 0, 0xff, 0xff]) && u32_at(data, 8)? == 0 => has_port(4, 6),
        // `struct xt_multiport_v1` with `--dports`: `count`, `ports`, `pflags` (a range starts here), `invert`.
        b"multiport" if data.len() >= 48 && data[0] == 1 => {
            let is_listed =
                |i: usize| has_port(2 + 2 * i, 2 + 2 * (i + usize::from(data[32 + i]))) == Some(true);
            Some((0..usize::from(data[1].min(15))).any(is_listed) != (data[47] != 0))
        }
        _ => None,
    }
}

/// Splits off a match or target: its name, its data, and the bytes after it.
fn extension(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (current, rest) = bytes.split_at_checked(u16_at(bytes, 0)?.into())?;
    let (header, data) = current.split_at_checked(EXTENSION_HEADER_LEN)?;
    Some((header[2..].split(|byte| *byte == 0).next()?, data, rest))
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}
