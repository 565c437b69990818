//! Allocates cluster IPs and node ports, which a Service keeps until it is deleted.
//!
//! The allocated values are derived from the stored Services ([`Allocations`]), so there is no separate record that
//! could diverge. The choice depends on the Service's name and, for node ports, on the Service CIDR, so the same
//! manifest gets the same values in a fresh cluster.

mod allocations;
mod ports;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use apimachinery::cidr;
use apimachinery::field::{FieldError, Path};
use apimachinery::hash::fnv1a_32;
use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use serde_json::{Map, Value, json};

pub use self::allocations::Allocations;
use self::allocations::OtherAllocations;
use self::ports::{allocate_health_check_port, allocate_node_ports, needs_health_check};
use super::{EXTERNAL_NAME, HEADLESS, LOAD_BALANCER, NODE_PORT, is_external};
use crate::check::ErrorList;
use crate::kind::ClusterView;
use crate::value::{boolean, is_empty, items, number, object, objects_mut, set_or_remove, text};

/// The size bounds of upstream's static band (KEP-3070): the first 16 to 256 addresses, left for Services that request
/// a specific IP, such as the API server and DNS.
const STATIC_BAND: (u32, u32) = (16, 256);

/// Preserves allocated values that an update omits, and drops those that a new Service type cannot have (upstream's
/// `patchAllocatedValues`, `dropTypeDependentFields`).
pub(super) fn preserve_allocations(new: &mut Value, old: &Value) {
    let needs_ip = needs_cluster_ip(new);
    // A LoadBalancer with node port allocation disabled keeps its existing ports.
    let (needed_ports, needs_ports) = (may_have_node_ports(old), may_have_node_ports(new));
    let old_spec = &old["spec"];
    let Some(spec) = object(new, "spec") else { return };
    match (needs_cluster_ip(old), needs_ip) {
        (true, true) => keep_addresses(spec, old_spec),
        (true, false) => drop_addresses(spec, old_spec),
        (false, _) => {}
    }
    match (needed_ports, needs_ports) {
        (true, true) => keep_node_ports(spec, &old_spec["ports"]),
        (true, false) => drop_node_ports(spec, &old_spec["ports"]),
        (false, _) => {}
    }
    let has_health_check = |spec: &Map<String, Value>| {
        let field_equals = |field: &str, value: &str| spec.get(field).is_some_and(|current| current == value);
        field_equals("type", LOAD_BALANCER) && field_equals("externalTrafficPolicy", "Local")
    };
    if needs_health_check(old)
        && has_health_check(spec)
        && spec.get("healthCheckNodePort").is_none_or(is_empty)
    {
        set_or_remove(spec, "healthCheckNodePort", &old_spec["healthCheckNodePort"]);
    }
    let type_dependent: [(&str, bool); 4] = [
        ("healthCheckNodePort", has_health_check(spec)),
        ("externalTrafficPolicy", is_external(spec)),
        ("allocateLoadBalancerNodePorts", spec.get("type").is_some_and(|t| t == LOAD_BALANCER)),
        ("loadBalancerClass", spec.get("type").is_some_and(|t| t == LOAD_BALANCER)),
    ];
    for (field, allowed) in type_dependent {
        if !allowed && spec.get(field) == old_spec.get(field) {
            spec.remove(field);
        }
    }
}

fn keep_addresses(spec: &mut Map<String, Value>, old_spec: &Value) {
    let cluster_ip = spec.get("clusterIP").cloned().unwrap_or_default();
    if is_empty(&cluster_ip) {
        for field in ["clusterIP", "clusterIPs"] {
            set_or_remove(spec, field, &old_spec[field]);
        }
    } else if cluster_ip != old_spec["clusterIP"] && spec.get("clusterIPs") == old_spec.get("clusterIPs") {
        // The client changed only `clusterIP`, so update `clusterIPs` to match.
        spec.insert("clusterIPs".into(), json!([cluster_ip]));
    }
}

/// Releases the cluster IPs of a Service that becomes an ExternalName. Values that the client changed are left for
/// validation to reject.
fn drop_addresses(spec: &mut Map<String, Value>, old_spec: &Value) {
    let is_unchanged = |spec: &Map<String, Value>, field| {
        spec.get(field).is_none_or(|value| is_empty(value) || *value == old_spec[field])
    };
    if is_unchanged(spec, "clusterIP") && is_unchanged(spec, "clusterIPs") {
        spec.remove("clusterIP");
        spec.remove("clusterIPs");
    }
    for field in ["ipFamilies", "ipFamilyPolicy"] {
        if is_unchanged(spec, field) {
            spec.remove(field);
        }
    }
}

/// Preserves node ports by port name, so that external clients are unaffected by other changes to a port.
fn keep_node_ports(spec: &mut Map<String, Value>, old_ports: &Value) {
    let node_port = |port: &Map<String, Value>| port.get("nodePort").map(number).unwrap_or_default();
    let requested: BTreeSet<i64> = objects_mut(spec, "ports").map(|port| node_port(port)).collect();
    for port in objects_mut(spec, "ports") {
        if node_port(port) != 0 {
            continue;
        }
        let name = port.get("name").map(text).unwrap_or_default();
        let old_port = items(old_ports).iter().find(|port| text(&port["name"]) == name);
        let previous = old_port
            .map(|port| number(&port["nodePort"]))
            .filter(|previous| *previous != 0 && !requested.contains(previous));
        if let Some(previous) = previous {
            port.insert("nodePort".into(), previous.into());
        }
    }
}

/// Releases node ports when the new type has none. Newly requested ones are left for validation to reject.
fn drop_node_ports(spec: &mut Map<String, Value>, old_ports: &Value) {
    let old_node_ports: Vec<i64> = items(old_ports).iter().map(|port| number(&port["nodePort"])).collect();
    let current = objects_mut(spec, "ports").filter_map(|port| port.get("nodePort").map(number));
    if current.filter(|port| *port != 0).all(|port| old_node_ports.contains(&port)) {
        objects_mut(spec, "ports").for_each(|port| drop(port.remove("nodePort")));
    }
}

/// Allocates missing cluster IPs and node ports, and rejects those that another Service uses.
pub(super) fn allocate(
    service: &mut Value,
    old: Option<&Value>,
    cluster: &dyn ClusterView,
) -> Result<(), Status> {
    let mut errors = Vec::new();
    let others = cluster.allocations().excluding(service.namespace(), service.name());
    let salt = hash(service.namespace(), service.name());
    if let Some(error) = allocate_cluster_ip(service, old, others, cluster.service_cidr(), salt) {
        errors.add(error);
    }
    // stead instances on one host share its ports but have distinct CIDRs, so include the CIDR in the salt.
    let salt = salt ^ hash("", cluster.service_cidr());
    allocate_node_ports(service, old, others, salt, &mut errors);
    allocate_health_check_port(service, old, others, salt, &mut errors);
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid("Service", service.name(), &errors)) }
}

fn needs_cluster_ip(service: &Value) -> bool {
    service["spec"]["type"] != EXTERNAL_NAME
}

fn may_have_node_ports(service: &Value) -> bool {
    service["spec"]["type"] == NODE_PORT || service["spec"]["type"] == LOAD_BALANCER
}

/// Returns whether node ports are allocated automatically. A LoadBalancer can opt out and use only those it requests.
fn needs_node_ports(service: &Value) -> bool {
    let spec = &service["spec"];
    spec["type"] == NODE_PORT
        || (spec["type"] == LOAD_BALANCER && boolean(&spec["allocateLoadBalancerNodePorts"]))
}

fn allocate_cluster_ip(
    service: &mut Value,
    old: Option<&Value>,
    others: OtherAllocations<'_>,
    cidr: &str,
    salt: u32,
) -> Option<FieldError> {
    let was_external_name = old.is_some_and(|old| !needs_cluster_ip(old));
    if !needs_cluster_ip(service) {
        return None;
    }
    let requested = text(&service["spec"]["clusterIP"]).to_owned();
    // The cluster IP is immutable; validation rejects a change.
    let has_cluster_ip = old.is_some_and(|old| !is_empty(&old["spec"]["clusterIP"]));
    if requested == HEADLESS || (has_cluster_ip && !was_external_name && !requested.is_empty()) {
        return None;
    }
    let path = Path::new("spec").child("clusterIPs");
    let list = &service["spec"]["clusterIPs"];
    if requested.is_empty() && !is_empty(list) {
        let detail = "must be empty when `clusterIP` is not specified";
        return Some(FieldError::invalid(&path, list.clone(), detail));
    }
    let Some(range) = ServiceRange::parse(cidr) else {
        return Some(FieldError::invalid(
            &path,
            requested,
            format!("the service range {cidr:?} is not a valid IPv4 CIDR"),
        ));
    };
    // Additional ServiceCIDRs are used for explicit requests and when the primary range is full.
    let mut ranges = [range].into_iter().chain(others.ranges().filter_map(ServiceRange::parse));
    let address = if requested.is_empty() {
        ranges.find_map(|range| range.pick(salt, |address| others.contains_address(address)))
    } else {
        let reject = |reason: String| {
            let detail = format!("failed to allocate IP {requested}: {reason}");
            Some(FieldError::invalid(&path, json!([requested]), detail))
        };
        // Validation reports malformed addresses.
        let address = requested.parse::<Ipv4Addr>().ok()?;
        if !ranges.any(|range| range.contains(address)) {
            return reject(format!(
                "the provided IP ({requested}) is not in the valid range. The range of valid IPs is {cidr}"
            ));
        }
        if others.contains_address(address) {
            return reject("provided IP is already allocated".to_owned());
        }
        Some(address)
    };
    let Some(address) = address else {
        return Some(FieldError::invalid(
            &path,
            json!([]),
            format!("failed to allocate a serviceIP: range {cidr} is full"),
        ));
    };
    if let Some(spec) = object(service, "spec") {
        spec.insert("clusterIP".into(), address.to_string().into());
        // Validation reports a mismatched `clusterIPs`.
        if spec.get("clusterIPs").is_none_or(is_empty) {
            spec.insert("clusterIPs".into(), json!([address.to_string()]));
        }
    }
    None
}

/// An IPv4 range in CIDR form.
struct ServiceRange {
    first: u32,
    size: u32,
}

impl ServiceRange {
    fn parse(cidr: &str) -> Option<Self> {
        let net = cidr::parse_v4(cidr).filter(|net| (8..=30).contains(&net.prefix_len()))?;
        Some(Self { first: net.network().to_bits(), size: net.hostmask().to_bits() + 1 })
    }

    /// Returns whether the address is in the range and is neither the network nor the broadcast address.
    fn contains(&self, address: Ipv4Addr) -> bool {
        let offset = u32::from(address).wrapping_sub(self.first);
        offset > 0 && offset < self.size - 1
    }

    /// Finds a free address, starting at an offset derived from `salt`. The static band is used last.
    fn pick(&self, salt: u32, is_taken: impl Fn(Ipv4Addr) -> bool) -> Option<Ipv4Addr> {
        let usable = self.size - 2;
        let band = (self.size / 16).clamp(STATIC_BAND.0, STATIC_BAND.1).min(usable);
        let upper =
            (0..usable - band).map(|step| 1 + band + (salt % (usable - band) + step) % (usable - band));
        upper
            .chain(1..=band)
            .map(|offset| Ipv4Addr::from(self.first + offset))
            .find(|address| !is_taken(*address))
    }
}

fn hash(namespace: &str, name: &str) -> u32 {
    fnv1a_32(namespace.bytes().chain([b'/']).chain(name.bytes()))
}
