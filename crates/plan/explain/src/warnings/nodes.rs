//! Lost nodes, failed disks, competing takeovers, and a control plane that tolerates no further failure.

use k8s_openapi::api::core::v1::Node;
use plan_core::nodes::{is_marked_not_ready, is_silent};
use plan_core::objects::name;
use plan_core::servers::Servers;
use plan_core::storage::disk_failure::failed_disks;
use plan_core::{Key, World};
use planner::alert::Severity;

use super::{AlertName, Evaluation, Inputs, Subject, Warning};
use crate::{Cause, Fix, Remedy};

fn is_lost(node: &Node) -> bool {
    is_marked_not_ready(node) || is_silent(node)
}

/// Returns the key of the node's warning if the node is lost.
pub(super) fn lost(world: &World, node: &str) -> Option<Key> {
    is_lost(world.nodes.get("", node)?).then(|| Subject::new("Node", "", node).key(AlertName::NodeLost, ""))
}

/// Returns the key of the warning about the node's failed disks, if it has any.
pub(super) fn failed_disk(world: &World, node: &str) -> Option<Key> {
    let has_failed_disk = !failed_disks(world.nodes.get("", node)?).is_empty();
    has_failed_disk.then(|| Subject::new("Node", "", node).key(AlertName::DiskFailed, ""))
}

fn disk_warning(inputs: &Inputs<'_>, node: &Node) -> Option<Warning> {
    let causes = Some(inputs.explainer("").failed_disks(node)).filter(|causes| !causes.is_empty())?;
    let node = name(&node.metadata);
    let cause = Cause::new(format!("node/{node} has a failed disk")).because(causes);
    let warning =
        Warning::new(AlertName::DiskFailed, Severity::Critical, Subject::new("Node", "", node), cause);
    // The node has already repeated its probe.
    Some(Warning { is_immediate: true, ..warning })
}

pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    let world = inputs.world;
    let servers =
        Servers::from_nodes(world.nodes.iter().map(|node| &**node)).filter(|all| all.ready.len() > 1);
    for node in world.nodes.iter() {
        let Some(cause) = inputs.explainer("").competing_takeover(node) else { continue };
        let subject = Subject::new("Node", "", name(&node.metadata));
        let warning = Warning::new(AlertName::CompetingTakeovers, Severity::Critical, subject, cause);
        found.warnings.push(Warning { is_immediate: true, ..warning });
    }
    for node in world.nodes.iter().filter(|node| is_lost(node)).map(|node| name(&node.metadata)) {
        let explainer = inputs.explainer("");
        let mut warning = Warning::new(
            AlertName::NodeLost,
            Severity::Critical,
            Subject::new("Node", "", node),
            explainer.node(node),
        );
        warning.summary = format!("node/{node} is lost");
        warning.chain.causes.extend(explainer.stranded_pods(node));
        if let Some(servers) = servers.as_ref().filter(|servers| servers.ready.contains_key(node)) {
            if servers.witness.as_deref() != Some(node) {
                warning
                    .chain
                    .causes
                    .push(Cause::new(format!("it is one of the servers: {}", servers.summary())));
            }
            if servers.failure_tolerance == 0 {
                warning.summary += ", and the cluster cannot lose another server";
            }
        }
        found.warnings.push(warning);
    }
    found.warnings.extend(world.nodes.iter().filter_map(|node| disk_warning(inputs, node)));
    // Two servers never tolerate a failure, and are meant to be taken over by hand.
    let is_healthy_pair = |servers: &Servers| servers.is_pair() && servers.is_healthy();
    let at_risk = servers.filter(|servers| servers.failure_tolerance == 0 && !is_healthy_pair(servers));
    found.warnings.extend(at_risk.map(|servers| quorum_at_risk(inputs, &servers)));
}

fn quorum_at_risk(inputs: &Inputs<'_>, servers: &Servers) -> Warning {
    let covered_by = servers.ready.keys().find_map(|server| lost(inputs.world, server));
    let advice = match servers.ready.len() {
        2 if covered_by.is_none() && servers.witness.is_some() => {
            "join a second server, because a witness cannot lead"
        }
        _ => "do not stop a server until all are healthy",
    };
    let cause = Cause::new(format!("the cluster cannot lose another server: {}", servers.summary()))
        .because(servers.lagging.iter().map(|server| inputs.explainer("").node(server)))
        .fix(Fix::from(advice).then(Fix::run(Remedy::Inspect, "list the servers", "stead get nodes")));
    let subject = Subject::new("ControlPlane", "", "servers");
    Warning { covered_by, ..Warning::new(AlertName::QuorumAtRisk, Severity::Warning, subject, cause) }
}
