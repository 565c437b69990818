//! The values of `--load-balancer-range` and `--api-address`, and their annotations.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use apimachinery::cidr::{Family, to_number};
use plan_core::World;
use plan_core::objects::annotation;

/// The namespace whose annotations hold cluster-wide settings. Every node can read it, and none can change it.
pub const SETTINGS_NAMESPACE: &str = "kube-system";
/// The annotation with the IPv4 value of `--load-balancer-range`.
pub const RANGE_ANNOTATION: &str = "stead.dev/load-balancer-range";
/// The annotation with the IPv4 value of `--api-address`.
pub const API_ADDRESS_ANNOTATION: &str = "stead.dev/api-address";

/// A setting with a value for one IP family or for both, separated by a comma.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PerFamily<T>([Option<T>; 2]);

impl<T: Copy + FromStr + fmt::Display> PerFamily<T> {
    /// Returns the values, IPv4 first.
    pub fn values(self) -> impl Iterator<Item = T> {
        self.0.into_iter().flatten()
    }

    /// Reads a setting with `get`, which looks up an annotation. Invalid values are ignored.
    pub fn from_annotations<'a>(key: &str, get: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let texts = annotation_keys(key).map(|key| get(&key).filter(|text| text.parse::<Self>().is_ok()));
        texts.into_iter().flatten().collect::<Vec<_>>().join(",").parse().ok()
    }

    /// Returns both annotations of a setting, with `None` for one to remove.
    pub fn annotations(key: &str, setting: Option<Self>) -> Vec<(String, Option<String>)> {
        let values = setting.map_or([None; 2], |setting| setting.0);
        annotation_keys(key)
            .into_iter()
            .zip(values.map(|value| value.map(|value| value.to_string())))
            .collect()
    }

    pub(super) fn of_cluster(world: &World, key: &str) -> Option<Self> {
        let namespace = world.namespaces.get("", SETTINGS_NAMESPACE)?;
        Self::from_annotations(key, |key| annotation(&namespace.metadata, key))
    }
}

/// IPv6 has its own annotation.
fn annotation_keys(key: &str) -> [String; 2] {
    [key.to_owned(), format!("{key}-v6")]
}

impl<T: FromStr> FromStr for PerFamily<T> {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut values: [Option<T>; 2] = [None, None];
        for part in text.split(',') {
            let value = part.trim().parse::<T>().map_err(drop)?;
            if values[usize::from(part.contains(':'))].replace(value).is_some() {
                return Err(());
            }
        }
        Ok(Self(values))
    }
}

/// An inclusive range of addresses of one family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange {
    /// The lowest address.
    pub first: IpAddr,
    /// The highest address.
    pub last: IpAddr,
}

impl AddressRange {
    /// Returns the cluster's ranges for load balancers, if it has any.
    pub fn of_cluster(world: &World) -> Option<PerFamily<Self>> {
        PerFamily::of_cluster(world, RANGE_ANNOTATION)
    }

    pub(super) fn family(self) -> Family {
        Family::of(self.first)
    }

    pub(super) fn contains(self, address: IpAddr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    pub(super) fn addresses(self) -> impl Iterator<Item = IpAddr> {
        (to_number(self.first)..=to_number(self.last)).map(move |number| self.family().address(number))
    }
}

impl FromStr for AddressRange {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text.split_once('-').map(|(first, last)| (first.parse::<IpAddr>(), last.parse::<IpAddr>())) {
            Some((Ok(first), Ok(last))) if first <= last && Family::of(first) == Family::of(last) => {
                Ok(Self { first, last })
            }
            _ => Err(()),
        }
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.first, self.last)
    }
}
