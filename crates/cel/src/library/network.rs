//! Addresses, networks and URLs (upstream: `pkg/cel/library/{ip,cidr,urls}.go`).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::formats::Url;

use super::{Declaration, EvalResult, no_overload};
use crate::cost_meter::{CostMeter, EvalError};
use crate::opaque::Opaque;
use crate::value::Key;
use crate::value::Value::{self, Bool, Int, String};

pub(super) const FUNCTIONS: &[Declaration] = &[
    ("ip(string): ip", |args, meter| Ok(ip(parse_arg(args, 0, meter, parse_ip)?))),
    ("isIP(string): bool", |args, meter| {
        Ok(Bool(parse_arg(args, 0, meter, |text| Ok(parse_ip(text).is_ok()))?))
    }),
    ("ip.isCanonical(string): bool", |args, meter| {
        Ok(Bool(parse_arg(args, 0, meter, |text| Ok(parse_ip(text)?.to_string() == text))?))
    }),
    ("(ip).family(): int", |args, _| Ok(Int(if receiver_ip(args)?.is_ipv4() { 4 } else { 6 }))),
    ("(ip).isUnspecified(): bool", |args, _| Ok(Bool(receiver_ip(args)?.is_unspecified()))),
    ("(ip).isLoopback(): bool", |args, _| Ok(Bool(receiver_ip(args)?.is_loopback()))),
    ("(ip).isLinkLocalMulticast(): bool", |args, _| {
        Ok(Bool(match receiver_ip(args)? {
            IpAddr::V4(address) => address.octets()[..3] == [224, 0, 0],
            IpAddr::V6(address) => address.segments()[0] & 0xff0f == 0xff02,
        }))
    }),
    ("(ip).isLinkLocalUnicast(): bool", |args, _| Ok(Bool(is_link_local(receiver_ip(args)?)))),
    ("(ip).isGlobalUnicast(): bool", |args, _| {
        let address = receiver_ip(args)?;
        let is_broadcast = matches!(address, IpAddr::V4(address) if address.is_broadcast());
        let is_other = address.is_unspecified() || address.is_loopback() || address.is_multicast();
        Ok(Bool(!is_broadcast && !is_other && !is_link_local(address)))
    }),
    ("cidr(string): cidr", |args, meter| {
        let (address, bits) = parse_arg(args, 0, meter, parse_cidr)?;
        Ok(Value::Opaque(Opaque::Cidr(address, bits)))
    }),
    ("isCIDR(string): bool", |args, meter| {
        Ok(Bool(parse_arg(args, 0, meter, |text| Ok(parse_cidr(text).is_ok()))?))
    }),
    ("(cidr).containsIP(string): bool", |args, meter| {
        let address = parse_arg(args, 1, meter, parse_ip)?;
        Ok(Bool(cidr_contains(receiver_cidr(args)?, (address, bit_length(address)))))
    }),
    ("(cidr).containsIP(ip): bool", |args, _| match args {
        [_, Value::Opaque(Opaque::Ip(address))] => {
            Ok(Bool(cidr_contains(receiver_cidr(args)?, (*address, bit_length(*address)))))
        }
        _ => no_overload(),
    }),
    ("(cidr).containsCIDR(string): bool", |args, meter| {
        let other = parse_arg(args, 1, meter, parse_cidr)?;
        Ok(Bool(cidr_contains(receiver_cidr(args)?, other)))
    }),
    ("(cidr).containsCIDR(cidr): bool", |args, _| match args {
        [_, Value::Opaque(Opaque::Cidr(address, bits))] => {
            Ok(Bool(cidr_contains(receiver_cidr(args)?, (*address, *bits))))
        }
        _ => no_overload(),
    }),
    ("(cidr).ip(): ip", |args, _| Ok(ip(receiver_cidr(args)?.0))),
    ("(cidr).prefixLength(): int", |args, _| Ok(Int(receiver_cidr(args)?.1.into()))),
    ("(cidr).masked(): cidr", |args, _| {
        let (address, bits) = receiver_cidr(args)?;
        let masked = match address {
            IpAddr::V4(_) => {
                IpAddr::V4(u32::try_from(masked(address, bits) >> 96).unwrap_or_default().into())
            }
            IpAddr::V6(_) => IpAddr::V6(masked(address, bits).into()),
        };
        Ok(Value::Opaque(Opaque::Cidr(masked, bits)))
    }),
    ("url(string): url", |args, meter| {
        Ok(Value::Opaque(Opaque::Url(Arc::new(parse_arg(args, 0, meter, url)?))))
    }),
    ("isURL(string): bool", |args, meter| {
        Ok(Bool(parse_arg(args, 0, meter, |text| Ok(Url::validate(text).is_ok()))?))
    }),
    ("(url).getScheme(): string", |args, meter| url_component(args, meter, |url| &url.scheme)),
    ("(url).getHost(): string", |args, meter| url_component(args, meter, |url| &url.host)),
    ("(url).getHostname(): string", |args, meter| url_component(args, meter, |url| url.host_and_port().0)),
    ("(url).getPort(): string", |args, meter| url_component(args, meter, |url| url.host_and_port().1)),
    ("(url).getEscapedPath(): string", |args, meter| url_component(args, meter, |url| &url.path)),
    ("(url).getQuery(): map<string, list<string>>", |args, meter| {
        let [Value::Opaque(Opaque::Url(url))] = args else { return no_overload() };
        meter.charge(url.query.len() as u64 + 20)?;
        let mut query: BTreeMap<Key, Vec<Value<'_>>> = BTreeMap::new();
        for (name, value) in url.parameters() {
            query.entry(Key::Text(name.into())).or_default().push(Value::text(value));
        }
        Ok(Value::map(query.into_iter().map(|(name, values)| (name, Value::list(values))).collect()))
    }),
];

/// Parses the string argument at the given index.
fn parse_arg<T>(
    args: &[Value<'_>],
    index: usize,
    meter: &mut CostMeter,
    parse: impl Fn(&str) -> Result<T, std::string::String>,
) -> Result<T, EvalError> {
    let Some(String(text)) = args.get(index) else { return Err(EvalError::new("no such overload")) };
    meter.charge_chars(text.len())?;
    parse(text).map_err(EvalError::new)
}

fn ip<'a>(address: IpAddr) -> Value<'a> {
    Value::Opaque(Opaque::Ip(address))
}

/// Returns the receiver as an IP address.
fn receiver_ip(args: &[Value<'_>]) -> Result<IpAddr, EvalError> {
    match args.first() {
        Some(Value::Opaque(Opaque::Ip(address))) => Ok(*address),
        _ => Err(EvalError::new("no such overload")),
    }
}

fn receiver_cidr(args: &[Value<'_>]) -> Result<(IpAddr, u8), EvalError> {
    match args.first() {
        Some(Value::Opaque(Opaque::Cidr(address, bits))) => Ok((*address, *bits)),
        _ => Err(EvalError::new("no such overload")),
    }
}

fn parse_ip(text: &str) -> Result<IpAddr, std::string::String> {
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

fn parse_cidr(text: &str) -> Result<(IpAddr, u8), std::string::String> {
    let error =
        || format!("network address parse error during conversion from string: {text:?} is not a valid CIDR");
    let (ip_text, bits) = text.split_once('/').ok_or_else(error)?;
    let is_canonical = bits == "0" || !bits.starts_with(['0', '+']);
    let bits: u8 = bits.parse().ok().filter(|_| is_canonical).ok_or_else(error)?;
    let address = parse_ip(ip_text).map_err(|_| error())?;
    if bits > bit_length(address) { Err(error()) } else { Ok((address, bits)) }
}

fn bit_length(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// Returns the leading `bits` bits of an address. IPv4 addresses occupy the high 32 bits.
fn masked(address: IpAddr, bits: u8) -> u128 {
    let raw = match address {
        IpAddr::V4(address) => u128::from(u32::from(address)) << 96,
        IpAddr::V6(address) => address.into(),
    };
    if bits == 0 { 0 } else { raw & (u128::MAX << (128 - u32::from(bits))) }
}

fn cidr_contains(outer: (IpAddr, u8), inner: (IpAddr, u8)) -> bool {
    outer.0.is_ipv4() == inner.0.is_ipv4()
        && outer.1 <= inner.1
        && masked(outer.0, outer.1) == masked(inner.0, outer.1)
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

fn url_component<'a>(args: &[Value<'a>], meter: &mut CostMeter, part: fn(&Url) -> &str) -> EvalResult<'a> {
    match args {
        [Value::Opaque(Opaque::Url(url))] => Value::text(part(url)).charged(meter),
        _ => no_overload(),
    }
}

fn url(text: &str) -> Result<Url, std::string::String> {
    Url::parse(text).map_err(|reason| format!("URL parse error during conversion from string: {reason}"))
}
