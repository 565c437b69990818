//! Derives interface names and MAC addresses.

use std::net::Ipv4Addr;

use super::{Mac, NetworkError, POD_MAC};

/// Returns the first six characters of the instance ID, which is all that fits into interface names.
pub(crate) fn instance_tag(instance: &str) -> Result<String, NetworkError> {
    match instance.get(..6) {
        Some(tag) if tag.bytes().all(|byte| byte.is_ascii_alphanumeric()) => Ok(tag.to_owned()),
        _ => Err(NetworkError::Instance { instance: instance.to_owned() }),
    }
}

/// Derives a MAC address from an IP address. ARP caches then stay valid when the IP is reused, and udev sees no random
/// MAC to replace.
pub(super) fn mac(prefix: [u8; 2], ip: Ipv4Addr) -> Mac {
    let [a, b, c, d] = ip.octets();
    [prefix[0], prefix[1], a, b, c, d]
}

pub(super) fn ip_of(mac: Mac) -> Option<Ipv4Addr> {
    let [first, second, a, b, c, d] = mac;
    ([first, second] == POD_MAC).then(|| Ipv4Addr::new(a, b, c, d))
}
