//! Peer discovery during a move. Extra EndpointSlices on the StatefulSet's Services make the pods on the other side
//! reachable under their usual names. A cluster does not modify slices that its own controller did not create.

use std::collections::HashSet;
use std::fmt::Display;
use std::ops::Range;

use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};

use crate::state::ANNOTATION;

/// The label that names a slice's Service (KEP-752).
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";
const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";

/// Returns whether an endpoint is a pod of the StatefulSet `set`.
fn is_member(endpoint: &Value, set: &str) -> bool {
    let target = &endpoint["targetRef"];
    target["kind"] == "Pod" && crate::dependencies::is_pod_name_of(&target["name"], set)
}

/// Mirrors `slice` from the other side, so that the Service also routes to the StatefulSet's pods there. Returns `None`
/// if it contains none of them.
pub fn mirror_slice(slice: &Value, set: &str, namespace: &str) -> Option<Value> {
    let service = slice.label(SERVICE_NAME)?;
    if slice.label(ANNOTATION).is_some() {
        return None;
    }
    let members = slice["endpoints"].as_array()?.iter().filter(|endpoint| is_member(endpoint, set));
    // Drop node, zone and pod references, which are meaningless in another cluster.
    let endpoints: Vec<Value> = members
        .map(|member| {
            let mut endpoint = json!({"addresses": member["addresses"], "conditions": member["conditions"]});
            if let Some(hostname) = member.get("hostname") {
                endpoint["hostname"] = hostname.clone();
            }
            endpoint
        })
        .collect();
    if endpoints.is_empty() {
        return None;
    }
    let mut mirrored = json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "name": format!("{}-moving", slice.name()),
            "namespace": namespace,
            "labels": {SERVICE_NAME: service, MANAGED_BY: "stead-move", ANNOTATION: set},
        },
        "addressType": slice["addressType"],
        "endpoints": endpoints,
    });
    if let Some(ports) = slice["ports"].as_array() {
        mirrored["ports"] = ports.clone().into();
    }
    Some(mirrored)
}

/// Returns whether the slice's Service lacks the slice's IP family. DNS would still publish its addresses.
pub fn has_foreign_family(slice: &Value, services: &[Value]) -> bool {
    let service = services.iter().find(|service| slice.label(SERVICE_NAME) == Some(service.name()));
    let families = service.and_then(|service| service["spec"]["ipFamilies"].as_array());
    families.is_some_and(|families| !families.contains(&slice["addressType"]))
}

/// Formats `host:port`, with brackets around an IPv6 address.
pub fn host_and_port(address: &str, port: impl Display) -> String {
    if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") }
}

/// Returns whether an endpoint accepts connections. `ready` is not enough: with `publishNotReadyAddresses` it is always
/// true.
fn is_serving(endpoint: &Value) -> bool {
    let conditions = &endpoint["conditions"];
    conditions["ready"] != false && conditions["serving"] != false && conditions["terminating"] != true
}

/// Returns one `host:port` for each of the StatefulSet's pods in `ordinals`. The range is needed because slices still
/// list a pod for a while after a scale-down.
pub fn addresses(slices: &[Value], set: &str, ordinals: &Range<i64>) -> Vec<String> {
    let is_in_range = |endpoint: &Value| {
        let ordinal = crate::dependencies::parse_ordinal(&endpoint["targetRef"]["name"], set);
        ordinal.is_some_and(|ordinal| ordinals.contains(&ordinal.into()))
    };
    let mut seen = HashSet::new();
    let mut targets = Vec::new();
    let mut slices: Vec<&Value> = slices.iter().filter(|slice| slice.label(ANNOTATION).is_none()).collect();
    // The other cluster may lack IPv6.
    slices.sort_by_key(|slice| slice["addressType"] != "IPv4");
    for slice in slices {
        let ports = slice["ports"].as_array().into_iter().flatten();
        let mut tcp = ports.filter(|port| port["protocol"].as_str().unwrap_or("TCP") == "TCP");
        let Some(port) = tcp.find_map(|port| port["port"].as_i64()) else { continue };
        let members = slice["endpoints"].as_array().into_iter().flatten();
        for member in members.filter(|e| is_member(e, set) && is_in_range(e) && is_serving(e)) {
            let Some(address) = member["addresses"][0].as_str() else { continue };
            if seen.insert(member["targetRef"]["name"].as_str()) {
                targets.push(host_and_port(address, port));
            }
        }
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrored_slice_keeps_member_hostnames() {
        let endpoint = |pod: &str, address: &str| {
            json!({"addresses": [address], "hostname": pod, "nodeName": "n",
            "conditions": {"ready": true}, "targetRef": {"kind": "Pod", "name": pod, "uid": "u"}})
        };
        let slice = json!({"metadata": {"name": "db-x1", "namespace": "old", "labels": {SERVICE_NAME: "db"}},
            "addressType": "IPv4", "ports": [{"name": "", "port": 7, "protocol": "TCP"}],
            "endpoints": [endpoint("db-2", "10.0.0.2"), endpoint("db-web-0", "10.0.0.3"), endpoint("other-1", "10.0.0.4")]});
        let mirror = mirror_slice(&slice, "db", "new").expect("a slice");
        assert_eq!((mirror.name(), mirror.namespace()), ("db-x1-moving", "new"));
        let expected =
            json!([{"addresses": ["10.0.0.2"], "hostname": "db-2", "conditions": {"ready": true}}]);
        assert_eq!(mirror["endpoints"], expected);
        assert_eq!(mirror["ports"], slice["ports"]);
        assert_eq!(addresses(&[slice.clone(), slice.clone(), mirror.clone()], "db", &(0..3)), ["10.0.0.2:7"]);
        let mut ipv6 = slice.clone();
        ipv6["addressType"] = "IPv6".into();
        ipv6["endpoints"] = json!([endpoint("db-2", "fd00::2")]);
        let services = [json!({"metadata": {"name": "db"}, "spec": {"ipFamilies": ["IPv4"]}})];
        assert!(has_foreign_family(&ipv6, &services) && !has_foreign_family(&mirror, &services));
        assert_eq!(addresses(&[ipv6, slice.clone()], "db", &(0..3)), ["10.0.0.2:7"]);
        assert_eq!(mirror_slice(&mirror, "db", "old"), None, "what came from here does not come back");
        assert_eq!(mirror_slice(&slice, "none", "new"), None);
    }

    #[test]
    fn addresses_skip_starting_and_terminating_pods() {
        let endpoint = |ordinal: u8, serving: bool, terminating: bool| {
            json!({"addresses": [format!("10.0.0.{ordinal}")], "targetRef": {"kind": "Pod", "name": format!("db-{ordinal}")},
                "conditions": {"ready": true, "serving": serving, "terminating": terminating}})
        };
        let slice = json!({"ports": [{"port": 7}], "endpoints": [
            endpoint(1, true, false), endpoint(2, false, false), endpoint(3, true, true), endpoint(4, true, false)]});
        assert_eq!(addresses(&[slice], "db", &(1..4)), ["10.0.0.1:7"]);
    }
}
