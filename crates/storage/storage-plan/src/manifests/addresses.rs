//! The cluster IPs and node ports of recreated Services.

use std::collections::BTreeSet;
use std::net::IpAddr;

use apimachinery::cidr;
use apimachinery::meta::ObjectExt;
use planner::World;
use planner::world::to_value;
use serde_json::Value;

use super::{id, items, list, remove};

const HEALTH_CHECK: &str = "healthCheckNodePort";

/// Returns a Service's node ports, including that of its health check.
pub fn node_ports(service: &Value) -> impl Iterator<Item = i64> {
    let ports = list(&service["spec"]["ports"]).map(|port| &port["nodePort"]);
    ports.chain([&service["spec"][HEALTH_CHECK]]).filter_map(Value::as_i64)
}

pub(super) fn remove_node_ports(spec: &mut Value, used: &BTreeSet<i64>) {
    let release = |owner: &mut Value, field: &str| {
        if owner[field].as_i64().is_none_or(|port| used.contains(&port)) {
            remove(owner, &[field]);
        }
    };
    release(spec, HEALTH_CHECK);
    items(spec, "ports").for_each(|port| release(port, "nodePort"));
}

/// Returns an object to create, without the addresses that the cluster cannot allocate to a Service.
pub fn without_unavailable(world: &World, object: &Value) -> Value {
    let mut object = object.clone();
    if object["kind"] != "Service" || object["apiVersion"] != "v1" {
        return object;
    }
    let others: Vec<Value> = world.services.iter().map(|other| to_value(&**other)).collect();
    let spec = &mut object["spec"];
    remove_node_ports(spec, &others.iter().flat_map(node_ports).collect());
    if let Some(address) = spec["clusterIP"].as_str().and_then(|text| text.parse::<IpAddr>().ok()) {
        let ranges = world.service_cidrs.iter().filter_map(|range| range.spec.as_ref()?.cidrs.as_ref());
        let is_in_range =
            ranges.flatten().filter_map(|range| cidr::parse(range)).any(|net| net.contains(&address));
        if !is_in_range || others.iter().any(|other| other["spec"]["clusterIP"] == spec["clusterIP"]) {
            remove(spec, &["clusterIP"]);
        }
    }
    object
}

/// Returns whether a manifest specified the Service's cluster IP. Allocated fields have no manager.
pub(crate) fn has_fixed_ip(service: &Value) -> bool {
    list(&service["metadata"]["managedFields"])
        .any(|entry| entry["fieldsV1"]["f:spec"]["f:clusterIP"].is_object())
}

/// Returns a warning if `recreated` lacks a fixed cluster IP or a node port of `original`.
pub fn warning(original: &Value, recreated: &Value) -> Option<String> {
    let address = original["spec"]["clusterIP"].as_str();
    let address =
        address.filter(|address| has_fixed_ip(original) && recreated["spec"]["clusterIP"] != *address);
    let ports = node_ports(original).filter(|port| node_ports(recreated).all(|kept| kept != *port));
    let mut lost: BTreeSet<String> = ports.map(|port| format!("nodePort {port}")).collect();
    lost.extend(address.map(|address| format!("clusterIP {address}")));
    (!lost.is_empty()).then(|| {
        format!(
            "{} in namespace {} cannot keep {}: its clients must use the new address",
            id(original),
            recreated.namespace(),
            Vec::from_iter(lost).join(" and ")
        )
    })
}
