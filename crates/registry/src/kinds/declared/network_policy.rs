//! What a NetworkPolicy may say (upstream: `ValidateNetworkPolicySpec`).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use apimachinery::field::{FieldError, Path};
use serde_json::Value;

use crate::check::{self, ErrorList, Errors};
use crate::value::{items, text};

const TYPES: &[&str] = &["Ingress", "Egress"];
const PROTOCOLS: &[&str] = &["TCP", "UDP", "SCTP"];

/// The lists of a direction's rules, and of their peers.
const DIRECTIONS: [(&str, &str); 2] = [("ingress", "from"), ("egress", "to")];

/// What holds for old and new policies.
pub(super) fn check(errors: &mut Errors, policy: &Value) {
    let (path, spec) = (Path::new("spec"), &policy["spec"]);
    check::label_selector(errors, &path.child("podSelector"), &spec["podSelector"]);
    for (direction, peers) in DIRECTIONS {
        for (i, rule) in items(&spec[direction]).iter().enumerate() {
            let path = path.child(direction).index(i);
            for (i, port) in items(&rule["ports"]).iter().enumerate() {
                check_port(errors, &path.child("ports").index(i), port);
            }
            for (i, peer) in items(&rule[peers]).iter().enumerate() {
                check_peer(errors, &path.child(peers).index(i), peer);
            }
        }
    }
    let (at, types) = (path.child("policyTypes"), items(&spec["policyTypes"]));
    if types.len() > TYPES.len() {
        let words = "may not specify more than two policyTypes";
        errors.add(FieldError::invalid(&at, spec["policyTypes"].clone(), words));
        return;
    }
    for (i, kind) in types.iter().enumerate() {
        if !TYPES.contains(&text(kind)) {
            errors.add(FieldError::not_supported(&at.index(i), kind.clone(), TYPES));
        }
    }
}

fn check_port(errors: &mut Errors, path: &Path, port: &Value) {
    check::one_of_if_set(errors, &path.child("protocol"), &port["protocol"], PROTOCOLS);
    let (first, last) = (&port["port"], &port["endPort"]);
    if !first.is_null() {
        check::port_number_or_name(errors, &path.child("port"), first);
    }
    if last.is_null() {
        return;
    }
    let at = path.child("endPort");
    if first.is_number() {
        if last.as_i64() < first.as_i64() {
            errors.add(FieldError::invalid(&at, last.clone(), "must be greater than or equal to `port`"));
        }
        check::port_number(errors, &at, last);
    } else {
        let what = if first.is_null() { "not specified" } else { "non-numeric" };
        let words = format!("may not be specified when `port` is {what}");
        errors.add(FieldError::invalid(&at, last.clone(), words));
    }
}

fn check_peer(errors: &mut Errors, path: &Path, peer: &Value) {
    let selectors = ["podSelector", "namespaceSelector"].into_iter().filter(|name| !peer[name].is_null());
    let selectors: Vec<&str> = selectors.collect();
    for name in &selectors {
        check::label_selector(errors, &path.child(name), &peer[name]);
    }
    let block = &peer["ipBlock"];
    if block.is_null() {
        if selectors.is_empty() {
            errors.add(FieldError::required(path, "must specify a peer"));
        }
        return;
    }
    check_block(errors, &path.child("ipBlock"), block);
    if !selectors.is_empty() {
        errors.add(FieldError::forbidden(path, "may not specify both ipBlock and another peer"));
    }
}

fn check_block(errors: &mut Errors, path: &Path, block: &Value) {
    let at = path.child("cidr");
    if text(&block["cidr"]).is_empty() {
        errors.add(FieldError::required(&at, ""));
        return;
    }
    let Some(range) = read(errors, &at, text(&block["cidr"])) else { return };
    for (i, except) in items(&block["except"]).iter().enumerate() {
        let at = path.child("except").index(i);
        let Some(part) = read(errors, &at, text(except)) else { continue };
        if range.len >= part.len || range.masked(part.ip) != range.masked(range.ip) {
            errors.add(FieldError::invalid(&at, except.clone(), "must be a strict subset of `cidr`"));
        }
    }
}

fn read(errors: &mut Errors, path: &Path, text: &str) -> Option<Range> {
    let range = Range::read(text);
    if range.is_none() {
        let words = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";
        errors.add(FieldError::invalid(path, text, words));
    }
    range
}

/// What is wrong with a range that must be written in the one way that everybody understands alike.
pub(super) fn check_range(errors: &mut Errors, path: &Path, text: &str) {
    if let Some(words) = read(errors, path, text).and_then(|range| range.ambiguity(text)) {
        errors.add(FieldError::invalid(path, text, words));
    }
}

/// What holds for ranges that are new: which ones those of older policies mean is not everywhere understood alike
/// (`StrictIPCIDRValidation`).
pub(super) fn check_new_ranges(errors: &mut Errors, new: &Value, old: &Value) {
    let known: Vec<&str> = ranges(old).into_iter().map(|(_, range)| range).collect();
    for (path, range) in ranges(new).into_iter().filter(|(_, range)| !known.contains(range)) {
        if let Some(words) = Range::read(range).and_then(|read| read.ambiguity(range)) {
            errors.add(FieldError::invalid(&path, range, words));
        }
    }
}

/// All ranges of a policy, and where they stand.
fn ranges(policy: &Value) -> Vec<(Path, &str)> {
    let mut found = Vec::new();
    for (direction, peers) in DIRECTIONS {
        for (i, rule) in items(&policy["spec"][direction]).iter().enumerate() {
            for (j, peer) in items(&rule[peers]).iter().enumerate() {
                let path = Path::new("spec").child(direction).index(i).child(peers).index(j).child("ipBlock");
                let block = &peer["ipBlock"];
                found.push((path.child("cidr"), text(&block["cidr"])));
                let except = items(&block["except"]).iter().enumerate();
                found.extend(except.map(|(i, range)| (path.child("except").index(i), text(range))));
            }
        }
    }
    found
}

/// A range of addresses, as Go reads it: numbers may begin with zeros.
struct Range {
    ip: IpAddr,
    len: u8,
}

impl Range {
    fn read(text: &str) -> Option<Self> {
        let (ip, len) = text.split_once('/')?;
        let number =
            |digits: &str| digits.bytes().all(|digit| digit.is_ascii_digit()).then(|| digits.parse().ok())?;
        let ip = if ip.contains(':') {
            IpAddr::V6(ip.parse().ok()?)
        } else {
            let octets: Option<Vec<u8>> = ip.split('.').map(number).collect();
            IpAddr::V4(<[u8; 4]>::try_from(octets?).ok()?.into())
        };
        let longest = if ip.is_ipv4() { 32 } else { 128 };
        Some(Self { ip, len: number(len).filter(|len| *len <= longest)? })
    }

    /// The first address of the range of this length that has `ip`.
    fn masked(&self, ip: IpAddr) -> IpAddr {
        match ip {
            IpAddr::V4(ip) => {
                let mask = u32::MAX.checked_shl(32_u32.saturating_sub(self.len.into())).unwrap_or(0);
                Ipv4Addr::from_bits(ip.to_bits() & mask).into()
            }
            IpAddr::V6(ip) => {
                let mask = u128::MAX.checked_shl(128 - u32::from(self.len)).unwrap_or(0);
                Ipv6Addr::from_bits(ip.to_bits() & mask).into()
            }
        }
    }

    /// Why others may read the text in another way.
    fn ambiguity(&self, text: &str) -> Option<&'static str> {
        let (ip, len) = text.split_once('/')?;
        let has_zeros = ip.parse::<IpAddr>().is_err() || (len.len() > 1 && len.starts_with('0'));
        let is_mapped = matches!(self.ip, IpAddr::V6(ip) if ip.to_ipv4_mapped().is_some());
        if has_zeros {
            Some("must not have leading 0s in IP or prefix length")
        } else if is_mapped {
            Some("must not have an IPv4-mapped IPv6 address")
        } else {
            (self.masked(self.ip) != self.ip).then_some("must not have bits set beyond the prefix length")
        }
    }
}
