//! Allocates cluster IPs and node ports, which a Service keeps until it is deleted.
//!
//! The allocated values are derived from the stored Services ([`Allocations`]), so there is no separate record that
//! could diverge. The choice depends on the Service's name and, for node ports, on the Service CIDR, so the same
//! manifest gets the same values in a fresh cluster.

mod addresses;
mod allocations;
mod ports;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use apimachinery::hash::fnv1a_32;
use apimachinery::meta::ObjectExt;
use apimachinery::status::Status;
use serde_json::{Map, Value, json};

use self::addresses::allocate_cluster_ips;
pub use self::allocations::Allocations;
use self::ports::{allocate_health_check_port, allocate_node_ports, needs_health_check};
use super::{EXTERNAL_NAME, LOAD_BALANCER, NODE_PORT, is_external};
use crate::bootstrap;
use crate::kind::ClusterView;
use crate::value::{boolean, is_empty, items, number, object, objects_mut, set_or_remove, text};

/// Preserves allocated values that an update omits, and drops those that a new Service type cannot have (upstream's
/// `patchAllocatedValues`, `dropTypeDependentFields`).
pub(super) fn preserve_allocations(new: &mut Value, old: &Value) {
    let needs_ip = needs_cluster_ip(new);
    let needed_ports = may_have_node_ports(old);
    let needs_ports = may_have_node_ports(new);
    // A LoadBalancer with node port allocation disabled keeps only the ports that the update still names.
    let keeps_ports = needs_node_ports(old) && needs_node_ports(new);
    let old_spec = &old["spec"];
    let Some(spec) = object(new, "spec") else { return };
    match (needs_cluster_ip(old), needs_ip) {
        (true, true) => keep_addresses(spec, old_spec),
        (true, false) => drop_addresses(spec, old_spec),
        (false, _) => {}
    }
    match (needed_ports, needs_ports) {
        (true, true) if keeps_ports => keep_node_ports(spec, &old_spec["ports"]),
        (true, false) => drop_node_ports(spec, &old_spec["ports"]),
        _ => {}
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
    for field in ["clusterIP", "clusterIPs"] {
        if spec.get(field).is_none_or(is_empty) {
            set_or_remove(spec, field, &old_spec[field]);
        }
    }
    let cluster_ip = spec.get("clusterIP").cloned().unwrap_or_default();
    if cluster_ip != old_spec["clusterIP"] && spec.get("clusterIPs") == old_spec.get("clusterIPs") {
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
    let ipv4_range = bootstrap::ipv4_range(cluster.service_cidr());
    if needs_cluster_ip(service)
        && let Some(spec) = service.get_mut("spec")
    {
        let old = &old.unwrap_or(&Value::Null)["spec"];
        errors.extend(allocate_cluster_ips(spec, old, others, ipv4_range, salt));
    }
    // stead instances on one host share its ports but have distinct CIDRs, so include the CIDR in the salt.
    let salt = salt ^ hash("", ipv4_range);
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

fn hash(namespace: &str, name: &str) -> u32 {
    fnv1a_32(namespace.bytes().chain(*b"/").chain(name.bytes()))
}
