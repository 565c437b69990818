//! The flags for the cluster's addresses, and their form as annotations.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Result, bail};
use node_plan::service_proxy::{API_ADDRESS_ANNOTATION, AddressRange, RANGE_ANNOTATION};
use rustls::pki_types::DnsName;
use serde_json::{Value, json};

/// The annotation with the values of `--tls-san`, separated by commas.
const TLS_SAN_ANNOTATION: &str = "stead.dev/tls-san";

/// Settings that are given to one server and apply to the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct AddressSettings {
    /// Additional DNS name or IP address for the certificates of all servers; can be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_name)]
    tls_san: Vec<String>,
    /// Floating address for the API: an unused address on the servers' subnet, which one healthy server announces by
    /// ARP
    #[arg(long, value_name = "IP", value_parser = parse_address)]
    pub(super) api_address: Option<Ipv4Addr>,
    /// Floating addresses for LoadBalancer Services: unused addresses on the nodes' subnet (e.g.
    /// 10.0.0.200-10.0.0.220)
    #[arg(long, value_name = "A-B")]
    pub(super) load_balancer_range: Option<AddressRange>,
}

/// Returns a name in the form in which it is read back from a certificate.
fn parse_name(text: &str) -> Result<String, &'static str> {
    let name = text.trim_end_matches('.').to_ascii_lowercase();
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_string()),
        Err(_) if DnsName::try_from(name.strip_prefix("*.").unwrap_or(&name)).is_ok() => Ok(name),
        Err(_) => Err("write a DNS name or an IP address without a port, like api.example.com"),
    }
}

fn parse_address(text: &str) -> Result<Ipv4Addr, &'static str> {
    text.parse().map_err(|_| "write an IPv4 address without a port, like 10.0.0.100")
}

impl AddressSettings {
    /// The names of the flags.
    pub const FLAG_NAMES: [&str; 3] = ["tls-san", "api-address", "load-balancer-range"];

    /// Reads annotations, ignoring invalid values.
    pub(super) fn from_annotations(annotations: &Value) -> Self {
        let text = |key: &str| annotations[key].as_str().unwrap_or_default();
        Self {
            tls_san: text(TLS_SAN_ANNOTATION)
                .split(',')
                .filter_map(|name| parse_name(name.trim()).ok())
                .collect(),
            api_address: text(API_ADDRESS_ANNOTATION).parse().ok(),
            load_balancer_range: text(RANGE_ANNOTATION).parse().ok(),
        }
    }

    /// Returns the annotations as a merge patch.
    pub(super) fn to_annotations(&self) -> Value {
        json!({
            TLS_SAN_ANNOTATION: (!self.tls_san.is_empty()).then(|| self.tls_san.join(",")),
            API_ADDRESS_ANNOTATION: self.api_address,
            RANGE_ANNOTATION: self.load_balancer_range.map(|range| range.to_string()),
        })
    }

    /// Returns the cluster's settings after a server whose flags were `old` has started with `new`. An unchanged flag
    /// does not undo a later change on another server.
    pub(super) fn merge(&self, old: &Self, new: &Self) -> Self {
        fn merge<T: Copy + PartialEq>(cluster: Option<T>, old: Option<T>, new: Option<T>) -> Option<T> {
            if old == new { cluster.or(new) } else { new.or(cluster.filter(|_| cluster != old)) }
        }
        let others = self.tls_san.iter().filter(|name| !old.tls_san.contains(name));
        let names: BTreeSet<&String> = others.chain(&new.tls_san).collect();
        Self {
            tls_san: names.into_iter().cloned().collect(),
            api_address: merge(self.api_address, old.api_address, new.api_address),
            load_balancer_range: merge(
                self.load_balancer_range,
                old.load_balancer_range,
                new.load_balancer_range,
            ),
        }
    }

    /// Returns the names that every serving certificate needs.
    pub(super) fn certificate_names(&self) -> Vec<String> {
        self.tls_san.iter().cloned().chain(self.api_address.map(|address| address.to_string())).collect()
    }

    /// Checks that this host can announce the addresses that differ from those in `old`.
    pub(super) fn check_changes(&self, old: &Self) -> Result<()> {
        let not_on_subnet =
            "is not on the subnet of any Ethernet interface of this machine, so ARP cannot announce it";
        if let Some(address) = self.api_address.filter(|address| old.api_address != Some(*address)) {
            if network::own_addresses()?.contains(&address.into()) {
                bail!(
                    "--api-address {address} is an address of this machine: choose one that no machine uses"
                );
            }
            if !network::is_on_local_subnet(address) {
                bail!(
                    "--api-address {address} {not_on_subnet}: choose an unused address on the servers' subnet, or \
                     pass the address of an external load balancer to --tls-san"
                );
            }
        }
        if let Some(range) = self.load_balancer_range.filter(|range| old.load_balancer_range != Some(*range))
            && ![range.first, range.last].into_iter().all(network::is_on_local_subnet)
        {
            bail!(
                "--load-balancer-range {range} {not_on_subnet}: choose unused addresses on the nodes' subnet"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_flags_override_the_cluster() {
        // Digits are API addresses, and letters are names.
        let settings = |text: &str| AddressSettings {
            tls_san: text.chars().filter(char::is_ascii_lowercase).map(String::from).collect(),
            api_address: text.chars().find_map(|digit| digit.to_digit(10)).map(Ipv4Addr::from_bits),
            load_balancer_range: None,
        };
        for case in [
            ["", "", "1a", "1a"],
            ["1a", "", "", "1a"],
            ["1a", "", "2b", "2ab"],
            ["2ab", "1a", "1a", "2ab"],
            ["2ab", "1a", "", "2b"],
            ["1a", "1a", "", ""],
            ["", "1a", "1a", "1a"],
        ] {
            let [cluster, old, new, expected] = case.map(settings);
            let merged = cluster.merge(&old, &new).to_annotations();
            assert_eq!(AddressSettings::from_annotations(&merged), expected, "{case:?}");
        }
    }

    #[test]
    fn names_are_validated_and_normalized() {
        let valid = ["API.example.com.", "*.example.com", "FD00:0::1"].map(|name| parse_name(name).unwrap());
        assert_eq!(valid, ["api.example.com", "*.example.com", "fd00::1"]);
        for invalid in ["", "https://api", "api:6443", "a b", "10.0.0.256", "büro"] {
            assert!(parse_name(invalid).is_err(), "{invalid}");
        }
    }
}
