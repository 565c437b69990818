//! Warns about nodes that respond, but whose pods cannot reach each other.

use plan_core::Key;
use plan_core::objects::name;
use planner::alert::{Alert, Severity};

use crate::measurements::PodTraffic;
use crate::warnings::{AlertName, Evaluation, Inputs, Subject, Warning, key_of, nodes};
use crate::{Cause, Fix, Remedy};

pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    for (receiver, measured) in &inputs.measurements.nodes {
        for (sender, traffic) in &measured.pod_traffic {
            found.warnings.extend(check(inputs, sender, receiver, *traffic));
        }
    }
}

/// Returns whether both nodes of an alert exist, and one does not respond or their probes have no result yet.
pub(super) fn is_unknown(inputs: &Inputs<'_>, alert: &Alert) -> bool {
    let receiver = &alert.spec.subject.name;
    let mut names = inputs.world.nodes.iter().map(|node| name(&node.metadata));
    let Some(sender) = names.find(|sender| key(sender, receiver) == key_of(alert)) else { return false };
    let responding = |node: &str| inputs.measurements.nodes.get(node).filter(|node| node.clock.is_some());
    inputs.world.nodes.get("", receiver).is_some()
        && (responding(sender).is_none()
            || responding(receiver)
                .is_none_or(|node| node.pod_traffic.get(sender) == Some(&PodTraffic::Unknown)))
}

fn key(sender: &str, receiver: &str) -> Key {
    Subject::new("Node", "", receiver).key(AlertName::PodNetworkBlocked, sender)
}

fn check(inputs: &Inputs<'_>, sender: &str, receiver: &str, traffic: PodTraffic) -> Option<Warning> {
    let world = inputs.world;
    let cause = match traffic {
        PodTraffic::Unknown | PodTraffic::Arrives => return None,
        PodTraffic::Lost => {
            let inspect =
                |node| Fix::run(Remedy::Inspect, "check the firewall and the routes", "stead check").on_node(world, Some(node));
            Cause::new(format!(
                "pods on node/{sender} cannot reach pods on node/{receiver}: both nodes run, but no probe arrives"
            ))
            .fix(inspect(receiver).then(inspect(sender)).then(
                "if that finds nothing, let the firewalls of both nodes forward between the interfaces stead-* and \
                 links-*, and open the overlay's UDP port in any firewall between them",
            ))
        }
        PodTraffic::FullSizeLost(bytes) => Cause::new(format!(
            "pods on node/{sender} cannot send full-size packets to pods on node/{receiver}: small probes arrive, but \
             not those of {bytes} bytes, so large transfers hang"
        ))
        .fix("on both nodes, give the route to the other node the MTU of the network between them (ip route … mtu)"),
    };
    let subject = Subject::new("Node", "", receiver);
    Some(Warning {
        key: key(sender, receiver),
        covered_by: nodes::lost(world, receiver).or_else(|| nodes::lost(world, sender)),
        // One firewall or link usually blocks both directions, and several pairs.
        shared_cause: Some(if traffic == PodTraffic::Lost { "firewall" } else { "MTU" }.to_owned()),
        ..Warning::new(AlertName::PodNetworkBlocked, Severity::Warning, subject, cause)
    })
}
