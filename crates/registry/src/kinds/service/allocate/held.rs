//! Which addresses and node ports are taken.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::Hash;
use std::net::Ipv4Addr;

use serde_json::Value;

use apimachinery::labels::{IP_ADDRESS_MANAGED_BY, IP_ALLOCATOR};
use apimachinery::meta::ObjectExt;

use super::ports::node_ports_of;
use crate::bootstrap;
use crate::value::{items, text};

/// The prefixes of the keys whose objects say what can be given, besides those of services: ranges that were added, and
/// addresses that somebody keeps.
const SAY_SO: [&str; 2] = ["/networking.k8s.io/servicecidrs/", "/networking.k8s.io/ipaddresses/"];

/// The addresses and node ports that services have. It is told of one service after the other, so that nobody has to
/// read all of them to make another one.
#[derive(Clone, Debug, Default)]
pub struct Allocations {
    by_service: HashMap<String, Held>,
    /// How many services have an address: more than one, should an older release have given it twice.
    addresses: HashMap<Ipv4Addr, usize>,
    node_ports: HashMap<i64, usize>,
    /// The ranges of each ServiceCIDR that is to stay.
    ranges: BTreeMap<String, Vec<String>>,
    /// The addresses that somebody has made an IPAddress for by hand.
    kept: BTreeSet<Ipv4Addr>,
}

/// What one service has.
#[derive(Clone, Debug, Default)]
struct Held {
    address: Option<Ipv4Addr>,
    node_ports: BTreeSet<i64>,
}

impl Allocations {
    /// The prefixes of the keys of all objects that it is to be told of.
    pub fn prefixes() -> impl Iterator<Item = String> {
        let allocate = crate::KINDS.iter().filter(|kind| kind.semantics.allocates);
        allocate.map(|kind| crate::storage_prefix(kind)).chain(SAY_SO.map(str::to_owned))
    }

    /// Takes over an object as it is now; `None`: it is gone.
    pub fn apply(&mut self, plural: &str, namespace: &str, name: &str, object: Option<&Value>) {
        match plural {
            "servicecidrs" => self.apply_range(name, object),
            "ipaddresses" => self.apply_address(name, object),
            _ => self.apply_service(namespace, name, object),
        }
    }

    /// The first range, which upstream calls after the API's Service, is what the server was started with, whatever an
    /// earlier start has left there.
    fn apply_range(&mut self, name: &str, range: Option<&Value>) {
        if name == bootstrap::API {
            return;
        }
        match range.filter(|range| !range.is_terminating()) {
            Some(range) => {
                let cidrs = items(&range["spec"]["cidrs"]).iter().map(|cidr| text(cidr).to_owned());
                self.ranges.insert(name.to_owned(), cidrs.collect());
            }
            None => drop(self.ranges.remove(name)),
        }
    }

    /// Those that stand for services say nothing that the services do not.
    fn apply_address(&mut self, name: &str, address: Option<&Value>) {
        let Ok(ip) = name.parse() else { return };
        match address.filter(|address| address.label(IP_ADDRESS_MANAGED_BY) != Some(IP_ALLOCATOR)) {
            Some(_) => drop(self.kept.insert(ip)),
            None => drop(self.kept.remove(&ip)),
        }
    }

    fn apply_service(&mut self, namespace: &str, name: &str, service: Option<&Value>) {
        let key = key(namespace, name);
        if let Some(before) = self.by_service.remove(&key) {
            before.address.into_iter().for_each(|address| give_up(&mut self.addresses, &address));
            before.node_ports.iter().for_each(|port| give_up(&mut self.node_ports, port));
        }
        let Some(service) = service else { return };
        let held = Held {
            address: text(&service["spec"]["clusterIP"]).parse().ok(),
            node_ports: node_ports_of(service).collect(),
        };
        held.address.into_iter().for_each(|address| *self.addresses.entry(address).or_default() += 1);
        held.node_ports.iter().for_each(|port| *self.node_ports.entry(*port).or_default() += 1);
        self.by_service.insert(key, held);
    }

    /// What others have than this service.
    pub(super) fn but(&self, namespace: &str, name: &str) -> Others<'_> {
        Others { all: self, own: self.by_service.get(&key(namespace, name)) }
    }
}

fn key(namespace: &str, name: &str) -> String {
    format!("{namespace}/{name}")
}

fn give_up<T: Eq + Hash>(counts: &mut HashMap<T, usize>, what: &T) {
    if let Some(count) = counts.get_mut(what) {
        *count -= 1;
        if *count == 0 {
            counts.remove(what);
        }
    }
}

/// What all services but one have.
#[derive(Clone, Copy)]
pub(super) struct Others<'a> {
    all: &'a Allocations,
    own: Option<&'a Held>,
}

impl Others<'_> {
    pub(super) fn have_address(&self, address: Ipv4Addr) -> bool {
        let own = self.own.is_some_and(|own| own.address == Some(address));
        self.all.kept.contains(&address)
            || self.all.addresses.get(&address).is_some_and(|count| *count > usize::from(own))
    }

    /// The ranges that ServiceCIDRs name, by their names.
    pub(super) fn ranges(&self) -> impl Iterator<Item = &str> {
        self.all.ranges.values().flatten().map(String::as_str)
    }

    pub(super) fn have_port(&self, port: i64) -> bool {
        let own = self.own.is_some_and(|own| own.node_ports.contains(&port));
        self.all.node_ports.get(&port).is_some_and(|count| *count > usize::from(own))
    }
}
