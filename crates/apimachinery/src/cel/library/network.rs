//! Addresses, networks and URLs (upstream: `pkg/cel/library/{ip,cidr,urls}.go`).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::{Entry, Outcome, no_overload};
use crate::cel::opaque::Opaque;
use crate::cel::value::Key;
use crate::cel::value::Value::{self, Bool, Int, String};
use crate::cel::work::{Fault, Work};
use crate::structural::formats::Url;

pub(super) const FUNCTIONS: &[Entry] = &[
    ("ip(string): ip", |args, work| Ok(ip(read(args, 0, work, address)?))),
    ("isIP(string): bool", |args, work| Ok(Bool(read(args, 0, work, |text| Ok(address(text).is_ok()))?))),
    ("ip.isCanonical(string): bool", |args, work| {
        Ok(Bool(read(args, 0, work, |text| Ok(address(text)?.to_string() == text))?))
    }),
    ("(ip).family(): int", |args, _| Ok(Int(if own(args)?.is_ipv4() { 4 } else { 6 }))),
    ("(ip).isUnspecified(): bool", |args, _| Ok(Bool(own(args)?.is_unspecified()))),
    ("(ip).isLoopback(): bool", |args, _| Ok(Bool(own(args)?.is_loopback()))),
    ("(ip).isLinkLocalMulticast(): bool", |args, _| {
        Ok(Bool(match own(args)? {
            IpAddr::V4(address) => address.octets()[..3] == [224, 0, 0],
            IpAddr::V6(address) => address.segments()[0] & 0xff0f == 0xff02,
        }))
    }),
    ("(ip).isLinkLocalUnicast(): bool", |args, _| Ok(Bool(is_link_local(own(args)?)))),
    ("(ip).isGlobalUnicast(): bool", |args, _| {
        let address = own(args)?;
        let is_broadcast = matches!(address, IpAddr::V4(address) if address.is_broadcast());
        let is_other = address.is_unspecified() || address.is_loopback() || address.is_multicast();
        Ok(Bool(!is_broadcast && !is_other && !is_link_local(address)))
    }),
    ("cidr(string): cidr", |args, work| {
        let (address, bits) = read(args, 0, work, network)?;
        Ok(Value::Opaque(Opaque::Cidr(address, bits)))
    }),
    ("isCIDR(string): bool", |args, work| Ok(Bool(read(args, 0, work, |text| Ok(network(text).is_ok()))?))),
    ("(cidr).containsIP(string): bool", |args, work| {
        let address = read(args, 1, work, address)?;
        Ok(Bool(holds(own_network(args)?, (address, width(address)))))
    }),
    ("(cidr).containsIP(ip): bool", |args, _| match args {
        [_, Value::Opaque(Opaque::Ip(address))] => {
            Ok(Bool(holds(own_network(args)?, (*address, width(*address)))))
        }
        _ => no_overload(),
    }),
    ("(cidr).containsCIDR(string): bool", |args, work| {
        let other = read(args, 1, work, network)?;
        Ok(Bool(holds(own_network(args)?, other)))
    }),
    ("(cidr).containsCIDR(cidr): bool", |args, _| match args {
        [_, Value::Opaque(Opaque::Cidr(address, bits))] => {
            Ok(Bool(holds(own_network(args)?, (*address, *bits))))
        }
        _ => no_overload(),
    }),
    ("(cidr).ip(): ip", |args, _| Ok(ip(own_network(args)?.0))),
    ("(cidr).prefixLength(): int", |args, _| Ok(Int(own_network(args)?.1.into()))),
    ("(cidr).masked(): cidr", |args, _| {
        let (address, bits) = own_network(args)?;
        let masked = match address {
            IpAddr::V4(_) => {
                IpAddr::V4(u32::try_from(masked(address, bits) >> 96).unwrap_or_default().into())
            }
            IpAddr::V6(_) => IpAddr::V6(masked(address, bits).into()),
        };
        Ok(Value::Opaque(Opaque::Cidr(masked, bits)))
    }),
    ("url(string): url", |args, work| Ok(Value::Opaque(Opaque::Url(Arc::new(read(args, 0, work, url)?))))),
    ("isURL(string): bool", |args, work| {
        Ok(Bool(read(args, 0, work, |text| Ok(Url::validate(text).is_ok()))?))
    }),
    ("(url).getScheme(): string", |args, work| part(args, work, |url| &url.scheme)),
    ("(url).getHost(): string", |args, work| part(args, work, |url| &url.host)),
    ("(url).getHostname(): string", |args, work| part(args, work, |url| url.host_and_port().0)),
    ("(url).getPort(): string", |args, work| part(args, work, |url| url.host_and_port().1)),
    ("(url).getEscapedPath(): string", |args, work| part(args, work, |url| &url.path)),
    ("(url).getQuery(): map<string, list<string>>", |args, work| {
        let [Value::Opaque(Opaque::Url(url))] = args else { return no_overload() };
        work.charge(url.query.len() as u64 + 20)?;
        let mut query: BTreeMap<Key, Vec<Value<'_>>> = BTreeMap::new();
        for (name, value) in url.parameters() {
            query.entry(Key::Text(name.into())).or_default().push(Value::text(value));
        }
        Ok(Value::map(query.into_iter().map(|(name, values)| (name, Value::list(values))).collect()))
    }),
];

/// Reads the text among the arguments.
fn read<T>(
    args: &[Value<'_>],
    at: usize,
    work: &mut Work,
    read: impl Fn(&str) -> Result<T, std::string::String>,
) -> Result<T, Fault> {
    let Some(String(text)) = args.get(at) else { return Err(Fault::new("no such overload")) };
    work.letters(text.len())?;
    read(text).map_err(Fault::new)
}

fn ip<'a>(address: IpAddr) -> Value<'a> {
    Value::Opaque(Opaque::Ip(address))
}

/// The address that a function is called on.
fn own(args: &[Value<'_>]) -> Result<IpAddr, Fault> {
    match args.first() {
        Some(Value::Opaque(Opaque::Ip(address))) => Ok(*address),
        _ => Err(Fault::new("no such overload")),
    }
}

fn own_network(args: &[Value<'_>]) -> Result<(IpAddr, u8), Fault> {
    match args.first() {
        Some(Value::Opaque(Opaque::Cidr(address, bits))) => Ok((*address, *bits)),
        _ => Err(Fault::new("no such overload")),
    }
}

fn address(text: &str) -> Result<IpAddr, std::string::String> {
    let address: IpAddr = text
        .parse()
        .map_err(|error| format!("IP Address {text:?} parse error during conversion from string: {error}"))?;
    match address {
        IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some() => {
            Err(format!("IPv4-mapped IPv6 address {text:?} is not allowed"))
        }
        _ => Ok(address),
    }
}

fn network(text: &str) -> Result<(IpAddr, u8), std::string::String> {
    let wrong = || format!("network address parse error during conversion from string: {text:?} is no CIDR");
    let (front, bits) = text.split_once('/').ok_or_else(wrong)?;
    let is_plain = bits == "0" || !bits.starts_with(['0', '+']);
    let bits: u8 = bits.parse().ok().filter(|_| is_plain).ok_or_else(wrong)?;
    let address = address(front).map_err(|_| wrong())?;
    if bits > width(address) { Err(wrong()) } else { Ok((address, bits)) }
}

fn width(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// The first bits of an address; those of version 4 stand at the top.
fn masked(address: IpAddr, bits: u8) -> u128 {
    let whole = match address {
        IpAddr::V4(address) => u128::from(u32::from(address)) << 96,
        IpAddr::V6(address) => address.into(),
    };
    if bits == 0 { 0 } else { whole & (u128::MAX << (128 - u32::from(bits))) }
}

fn holds(all: (IpAddr, u8), part: (IpAddr, u8)) -> bool {
    all.0.is_ipv4() == part.0.is_ipv4() && all.1 <= part.1 && masked(all.0, all.1) == masked(part.0, all.1)
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

fn part<'a>(args: &[Value<'a>], work: &mut Work, part: fn(&Url) -> &str) -> Outcome<'a> {
    match args {
        [Value::Opaque(Opaque::Url(url))] => Value::text(part(url)).charged(work),
        _ => no_overload(),
    }
}

fn url(text: &str) -> Result<Url, std::string::String> {
    Url::parse(text).map_err(|why| format!("URL parse error during conversion from string: {why}"))
}
