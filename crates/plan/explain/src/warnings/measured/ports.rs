//! Warns about Ready pods that do not listen where a Service sends the connections.
//!
//! Charts often declare ports that nothing uses, so a missing listener alone proves no fault. The evidence is a server
//! that listens elsewhere: on loopback, or on another port while none of the Service's ports works. A pod without a
//! reachable listener may be starting, or have no clients, so it is reported late and only as advice.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Service};
use plan_core::objects::{is_terminating, name, namespace};
use plan_core::pods::{self, is_running_and_ready};
use plan_core::world::services::services_of;
use planner::alert::Severity;
use planner::endpoint_slice::find_port;

use crate::measurements::PodMeasurement;
use crate::warnings::{AlertName, Evaluation, Inputs, Subject, Warning};
use crate::{Cause, Fix, Remedy, edit_fix, namespace_flag};

/// The time that a server without a readiness probe may take to open its first port.
const START_TIME: Duration = Duration::from_mins(10);

pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    let mut reported = BTreeSet::new();
    for pod in inputs.world.pods.iter() {
        let Some(measured) = inputs.measurements.of_pod(pod) else { continue };
        let is_undecided = measured.listeners.is_empty() && measured.listeners_age < START_TIME;
        // The last sample may be from its start, when it had opened only some of its ports.
        let ready_for = pods::ready_since(pod).map(|since| inputs.now.duration_since(since));
        let is_newly_ready = ready_for.is_some_and(|time| time.abs() < inputs.delay / 2);
        if is_undecided || is_newly_ready || !is_running_and_ready(pod) || is_terminating(&pod.metadata) {
            continue;
        }
        for key in services_of(inputs.world, pod) {
            if !reported.contains(&key)
                && let Some(service) = inputs.world.services.get(&key.namespace, &key.name)
                && let Some(warning) = check(service, pod, measured)
            {
                found.warnings.push(warning);
                reported.insert(key);
            }
        }
    }
}

/// Returns whether a pod can accept connections without a socket that the node sees: in a sandbox with its own network
/// stack, or through the NAT rules of a service mesh.
fn may_hide_listeners(pod: &Pod) -> bool {
    let Some(spec) = pods::spec(pod) else { return false };
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut contexts = containers.filter_map(|container| container.security_context.as_ref());
    spec.runtime_class_name.is_some()
        || contexts.any(|context| {
            let mut added = context.capabilities.iter().flat_map(|all| all.add.iter().flatten());
            context.privileged == Some(true) || added.any(|name| name.ends_with("NET_ADMIN") || name == "ALL")
        })
}

fn check(service: &Service, pod: &Pod, measured: &PodMeasurement) -> Option<Warning> {
    let spec = service.spec.as_ref()?;
    let tcp = spec.ports.iter().flatten().filter(|port| port.protocol.as_deref().unwrap_or("TCP") == "TCP");
    let targets: Vec<u16> = tcp.filter_map(|port| find_port(pod, port)?.try_into().ok()).collect();
    let (local, reachable): (Vec<SocketAddr>, Vec<_>) =
        measured.listeners.iter().partition(|address| address.ip().to_canonical().is_loopback());
    let is_served = |port: u16| reachable.iter().any(|address| address.port() == port);
    if targets.iter().all(|port| is_served(*port)) || may_hide_listeners(pod) {
        return None;
    }
    let is_partly_served = targets.iter().any(|port| is_served(*port));
    let ns = namespace(&service.metadata);
    let service_name = name(&service.metadata);
    let pod_name = name(&pod.metadata);
    let on_loopback =
        local.iter().find(|address| targets.contains(&address.port()) && !is_served(address.port()));
    // The clients of a headless Service choose the port themselves.
    let has_address = spec.cluster_ip.as_deref() != Some("None");
    let cause = match on_loopback {
        Some(address) => Cause::new(format!(
            "service/{service_name} cannot reach port {} of pod/{pod_name}, which listens only on {address}",
            address.port()
        ))
        .fix("configure the server to listen on 0.0.0.0 or [::]"),
        None if has_address && !is_partly_served && !reachable.is_empty() => {
            let used = BTreeSet::from_iter(reachable.iter().map(SocketAddr::port));
            let used = Vec::from_iter(used.iter().map(ToString::to_string)).join(", ");
            Cause::new(format!(
                "service/{service_name} sends connections to port {} of pod/{pod_name}, which listens only on port {used}",
                targets[0]
            ))
            .fix(edit_fix("unless the server is still starting, correct targetPort", &format!("service {service_name}"), ns))
        }
        None if has_address && reachable.is_empty() && measured.listeners_age >= START_TIME => Cause::new(format!(
            "service/{service_name} sends connections to port {} of pod/{pod_name}, which accepts none on any port",
            targets[0]
        ))
        .fix(Fix::run(Remedy::Logs, "check that its server runs", format!("stead logs {pod_name}{}", namespace_flag(ns)))),
        None => return None,
    };
    let subject = Subject::new("Service", ns, service_name);
    let warning = Warning::new(AlertName::PortNotListening, Severity::Warning, subject, cause);
    let listens_elsewhere = on_loopback.is_some() || !reachable.is_empty();
    Some(Warning { is_advisory: is_partly_served || !listens_elsewhere, ..warning })
}
