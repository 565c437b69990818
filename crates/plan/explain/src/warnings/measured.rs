//! The warnings that come from measurements.

mod certificates;
mod clocks;
mod pod_network;
mod ports;
mod space;
mod stalls;
mod storage;
mod throttling;
mod tracking;

use super::{AlertName, Evaluation, Inputs, key_of};

/// Adds the warnings about volumes, disks, pods, clocks and certificates.
pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    storage::evaluate(inputs, found);
    tracking::evaluate(inputs, found);
    pod_network::evaluate(inputs, found);
    ports::evaluate(inputs, found);
    throttling::evaluate(inputs, found);
    stalls::evaluate(inputs, found);
    let wrong_leader_clock = clocks::evaluate(inputs, found);
    for mut warning in certificates::warnings(inputs) {
        warning.covered_by = wrong_leader_clock.clone().or(warning.covered_by);
        found.warnings.push(warning);
    }
    keep_unmeasured(inputs, found);
}

/// Keeps the alerts firing whose subject exists and has not been measured.
fn keep_unmeasured(inputs: &Inputs<'_>, found: &mut Evaluation) {
    let world = inputs.world;
    let measurements = inputs.measurements;
    for alert in inputs.firing {
        let namespace = plan_core::objects::namespace(&alert.metadata);
        let subject = &alert.spec.subject;
        let node = measurements.nodes.get(&subject.name);
        // A server that runs no node has no Node object.
        let is_node = measurements.nodes.is_empty() || world.nodes.get("", &subject.name).is_some();
        let is_unknown = match AlertName::parse(&alert.spec.alert_name) {
            Some(AlertName::VolumeFilling) => world
                .claims
                .get(namespace, &subject.name)
                .is_some_and(|claim| measurements.of_claim(claim).is_none()),
            Some(AlertName::CertificateExpiring) if subject.kind == "Secret" => {
                measurements.nodes.is_empty() && measurements.secrets.is_empty()
            }
            Some(AlertName::CertificateExpiring) => {
                is_node && node.is_none_or(|node| node.certificates.is_none())
            }
            Some(
                AlertName::PortNotListening
                | AlertName::CpuThrottled
                | AlertName::MemoryStalled
                | AlertName::IoStalled,
            ) => measurements.nodes.is_empty(),
            Some(AlertName::PodNetworkBlocked) => pod_network::is_unknown(inputs, alert),
            Some(AlertName::DiskFilling) => is_node && node.is_none_or(|node| node.is_partial),
            Some(AlertName::ClockWrong) => is_node && node.is_none_or(|node| node.clock.is_none()),
            Some(name @ (AlertName::LongFreeze | AlertName::MissedWrite | AlertName::CopyDamaged)) => {
                tracking::is_unknown(inputs, alert, name)
            }
            _ => false,
        };
        found.unchanged.extend(is_unknown.then(|| key_of(alert)));
    }
}

#[cfg(test)]
mod tests;
