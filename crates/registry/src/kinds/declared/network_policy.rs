//! Validates NetworkPolicies (upstream: `ValidateNetworkPolicySpec`).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use apimachinery::field::{FieldError, Path};
use serde_json::Value;

use crate::check::{self, ErrorList, Errors};
use crate::value::{items, text};

const TYPES: &[&str] = &["Ingress", "Egress"];
const PROTOCOLS: &[&str] = &["TCP", "UDP", "SCTP"];

/// The field names of each direction's rules and peers.
const DIRECTIONS: [(&str, &str); 2] = [("ingress", "from"), ("egress", "to")];

/// Runs the validation that applies to both existing and new policies.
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
    let (field_path, types) = (path.child("policyTypes"), items(&spec["policyTypes"]));
    if types.len() > TYPES.len() {
        let detail = "may not specify more than two policyTypes";
        errors.add(FieldError::invalid(&field_path, spec["policyTypes"].clone(), detail));
        return;
    }
    for (i, kind) in types.iter().enumerate() {
        if !TYPES.contains(&text(kind)) {
            errors.add(FieldError::not_supported(&field_path.index(i), kind.clone(), TYPES));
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
    let field_path = path.child("endPort");
    if first.is_number() {
        if last.as_i64() < first.as_i64() {
            errors.add(FieldError::invalid(
                &field_path,
                last.clone(),
                "must be greater than or equal to `port`",
            ));
        }
        check::port_number(errors, &field_path, last);
    } else {
        let problem = if first.is_null() { "not specified" } else { "non-numeric" };
        let detail = format!("may not be specified when `port` is {problem}");
        errors.add(FieldError::invalid(&field_path, last.clone(), detail));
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
    let field_path = path.child("cidr");
    if text(&block["cidr"]).is_empty() {
        errors.add(FieldError::required(&field_path, ""));
        return;
    }
    let Some(range) = parse_cidr(errors, &field_path, text(&block["cidr"])) else { return };
    for (i, except) in items(&block["except"]).iter().enumerate() {
        let field_path = path.child("except").index(i);
        let Some(excluded) = parse_cidr(errors, &field_path, text(except)) else { continue };
        if range.prefix_len >= excluded.prefix_len || range.masked(excluded.ip) != range.masked(range.ip) {
            errors.add(FieldError::invalid(&field_path, except.clone(), "must be a strict subset of `cidr`"));
        }
    }
}

fn parse_cidr(errors: &mut Errors, path: &Path, text: &str) -> Option<Cidr> {
    let range = Cidr::parse_cidr(text);
    if range.is_none() {
        let detail = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";
        errors.add(FieldError::invalid(path, text, detail));
    }
    range
}

/// Checks that a CIDR is valid and unambiguous.
pub(super) fn check_strict_cidr(errors: &mut Errors, path: &Path, text: &str) {
    if let Some(detail) = parse_cidr(errors, path, text).and_then(|range| range.ambiguity(text)) {
        errors.add(FieldError::invalid(path, text, detail));
    }
}

/// Strictly validates newly added CIDRs. Existing ones may keep forms that parsers interpret differently
/// (`StrictIPCIDRValidation`).
pub(super) fn check_new_cidrs(errors: &mut Errors, new: &Value, old: &Value) {
    let existing: Vec<&str> = cidrs(old).into_iter().map(|(_, range)| range).collect();
    for (path, range) in cidrs(new).into_iter().filter(|(_, range)| !existing.contains(range)) {
        if let Some(detail) = Cidr::parse_cidr(range).and_then(|parsed| parsed.ambiguity(range)) {
            errors.add(FieldError::invalid(&path, range, detail));
        }
    }
}

/// Returns all CIDRs in a policy with their field paths.
fn cidrs(policy: &Value) -> Vec<(Path, &str)> {
    let mut collected = Vec::new();
    for (direction, peers) in DIRECTIONS {
        for (i, rule) in items(&policy["spec"][direction]).iter().enumerate() {
            for (j, peer) in items(&rule[peers]).iter().enumerate() {
                let path = Path::new("spec").child(direction).index(i).child(peers).index(j).child("ipBlock");
                let block = &peer["ipBlock"];
                collected.push((path.child("cidr"), text(&block["cidr"])));
                let except = items(&block["except"]).iter().enumerate();
                collected.extend(except.map(|(i, range)| (path.child("except").index(i), text(range))));
            }
        }
    }
    collected
}

/// A CIDR parsed leniently as in Go, allowing leading zeros.
struct Cidr {
    ip: IpAddr,
    prefix_len: u8,
}

impl Cidr {
    fn parse_cidr(text: &str) -> Option<Self> {
        let (ip, len) = text.split_once('/')?;
        let number =
            |digits: &str| digits.bytes().all(|digit| digit.is_ascii_digit()).then(|| digits.parse().ok())?;
        let ip = if ip.contains(':') {
            IpAddr::V6(ip.parse().ok()?)
        } else {
            let octets: Option<Vec<u8>> = ip.split('.').map(number).collect();
            IpAddr::V4(<[u8; 4]>::try_from(octets?).ok()?.into())
        };
        let max_len = if ip.is_ipv4() { 32 } else { 128 };
        Some(Self { ip, prefix_len: number(len).filter(|len| *len <= max_len)? })
    }

    /// Masks `ip` to this prefix length.
    fn masked(&self, ip: IpAddr) -> IpAddr {
        match ip {
            IpAddr::V4(ip) => {
                let mask = u32::MAX.checked_shl(32_u32.saturating_sub(self.prefix_len.into())).unwrap_or(0);
                Ipv4Addr::from_bits(ip.to_bits() & mask).into()
            }
            IpAddr::V6(ip) => {
                let mask = u128::MAX.checked_shl(128 - u32::from(self.prefix_len)).unwrap_or(0);
                Ipv6Addr::from_bits(ip.to_bits() & mask).into()
            }
        }
    }

    /// Returns the reason other parsers could interpret the text differently, if any.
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
