//! The ports of the node that services have: by which they are reached, and where their health is asked for.

use std::collections::BTreeSet;

use apimachinery::field::{FieldError, Path};
use serde_json::{Map, Value};

use super::held::Others;
use super::{may_have_node_ports, needs_node_ports};
use crate::check::ErrorList;
use crate::kinds::service::LOAD_BALANCER;
use crate::value::{items, number, object, objects_mut};

/// The ports of the node that services may get: upstream's default `--service-node-port-range`.
pub(super) const NODE_PORTS: std::ops::RangeInclusive<i64> = 30_000..=32_767;
/// The first of them are left to those who ask for one by its number (KEP-3668): a 32nd of the range.
const STATIC_PORTS: i64 = 86;

/// Node ports are numbers, whatever their protocol. In a new service the ports of one number over several protocols
/// have one node port (`initNodePorts`).
pub(super) fn allocate_node_ports(
    service: &mut Value,
    old: Option<&Value>,
    others: Others<'_>,
    salt: u32,
    errors: &mut Vec<FieldError>,
) {
    if !may_have_node_ports(service) {
        // A service that no longer has node ports gives them up; of a ClusterIP that asks for one,
        // validation speaks.
        return;
    }
    // What it has, it keeps, also where an older stead gave the number to another one for another protocol.
    let had: BTreeSet<i64> = old.into_iter().flat_map(node_ports_of).collect();
    let path = Path::new("spec").child("ports");
    let needs_all = needs_node_ports(service);
    let Some(spec) = object(service, "spec") else { return };
    let of =
        |port: &Map<String, Value>, field: &str| port.get(field).and_then(Value::as_i64).unwrap_or_default();
    let mut given = Vec::new();
    for (i, port) in objects_mut(spec, "ports").enumerate() {
        let (number, at) = (of(port, "nodePort"), path.index(i).child("nodePort"));
        if number == 0 {
            continue;
        }
        if let Some(why) = refusal(number, others, &BTreeSet::new()).filter(|_| !had.contains(&number)) {
            errors.add(FieldError::invalid(&at, number, why));
        }
        given.push((of(port, "port"), number));
    }
    let mut own: BTreeSet<i64> = given.iter().map(|(_, number)| *number).collect();
    for (i, port) in objects_mut(spec, "ports").enumerate() {
        if of(port, "nodePort") != 0 || !needs_all {
            continue;
        }
        let same = given
            .iter()
            .find(|(own, _)| old.is_none() && *own == of(port, "port"))
            .map(|(_, number)| *number);
        let start = i64::from(salt) + i64::try_from(i).unwrap_or_default();
        match same.or_else(|| free_node_port(start, others, &own)) {
            Some(number) => {
                own.insert(number);
                given.push((of(port, "port"), number));
                port.insert("nodePort".into(), number.into());
            }
            None => errors.add(FieldError::invalid(
                &path.index(i).child("nodePort"),
                0,
                "failed to allocate a nodePort: range is full",
            )),
        }
    }
}

/// Why a port that is asked for cannot be had.
fn refusal(number: i64, others: Others<'_>, own: &BTreeSet<i64>) -> Option<String> {
    let (first, last) = (NODE_PORTS.start(), NODE_PORTS.end());
    if !NODE_PORTS.contains(&number) {
        let range = format!("The range of valid ports is {first}-{last}");
        return Some(format!("provided port is not in the valid range. {range}"));
    }
    (others.have_port(number) || own.contains(&number))
        .then(|| "provided port is already allocated".to_owned())
}

/// The ports of the node that a service has, that of its health check among them.
pub(super) fn node_ports_of(service: &Value) -> impl Iterator<Item = i64> {
    let ports = items(&service["spec"]["ports"]).iter().map(|port| number(&port["nodePort"]));
    ports.chain([number(&service["spec"]["healthCheckNodePort"])]).filter(|number| *number != 0)
}

/// A free one, searched from where `start` points, first above the static band and then in it.
fn free_node_port(start: i64, others: Others<'_>, own: &BTreeSet<i64>) -> Option<i64> {
    let band = NODE_PORTS.start() + STATIC_PORTS;
    let size = NODE_PORTS.end() - band + 1;
    let upper = (0..size).map(|step| band + (start + step) % size);
    upper.chain(*NODE_PORTS.start()..band).find(|number| !others.have_port(*number) && !own.contains(number))
}

/// A port where other machines may ask whether there is an endpoint on this node: a load balancer that sends
/// traffic only to nodes with one (`allocHealthCheckNodePort`).
pub(super) fn allocate_health_check_port(
    service: &mut Value,
    old: Option<&Value>,
    others: Others<'_>,
    salt: u32,
    errors: &mut Vec<FieldError>,
) {
    let needs = needs_health_check(service);
    let had = number(&old.unwrap_or(&Value::Null)["spec"]["healthCheckNodePort"]);
    let own = items(&service["spec"]["ports"]).iter().map(|port| number(&port["nodePort"])).collect();
    let at = Path::new("spec").child("healthCheckNodePort");
    let Some(spec) = object(service, "spec") else { return };
    let wanted = spec.get("healthCheckNodePort").map(number).unwrap_or_default();
    if !needs || errors.iter().any(|error| error.field.to_string().starts_with("spec.ports")) {
        return;
    }
    if wanted == 0 {
        match free_node_port(i64::from(salt), others, &own) {
            Some(free) => drop(spec.insert("healthCheckNodePort".into(), free.into())),
            None => errors.add(FieldError::invalid(&at, 0, "failed to allocate a nodePort: range is full")),
        }
    } else if let Some(why) = refusal(wanted, others, &own).filter(|_| wanted != had) {
        let words = format!("failed to allocate requested HealthCheck NodePort {wanted}: {why}");
        errors.add(FieldError::invalid(&at, wanted, words));
    }
}

/// Upstream's `NeedsHealthCheck`.
pub(super) fn needs_health_check(service: &Value) -> bool {
    service["spec"]["type"] == LOAD_BALANCER && service["spec"]["externalTrafficPolicy"] == "Local"
}
