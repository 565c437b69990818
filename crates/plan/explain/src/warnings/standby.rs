//! Standby copies that are stale or cannot be created, and copies that are set aside.

use plan_core::objects::{is_terminating, name, namespace};
use plan_core::{Key, World};
use planner::alert::Severity;
use storage_plan::placement::home;
use storage_plan::standby::{StandbyCopy, StandbyCopyExt, StandbyWait};

use super::{AlertName, Evaluation, Inputs, Subject, Warning, nodes};
use crate::{Cause, Fix, Remedy, namespace_flag, volume_move};

pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    let world = inputs.world;
    for claim in world.claims.iter() {
        let Some(cause) = volume_move::kept_copies(claim) else { continue };
        let subject =
            Subject::new("PersistentVolumeClaim", namespace(&claim.metadata), name(&claim.metadata));
        found.warnings.push(Warning::new(AlertName::VolumeCopyKept, Severity::Warning, subject, cause));
    }
    for copy in world.standby_copies.iter().filter(|copy| !is_terminating(&copy.metadata)) {
        let ns = namespace(&copy.metadata);
        let claim = name(&copy.metadata);
        let subject = Subject::new("StandbyCopy", ns, claim);
        let problem = match copy.problem(world, inputs.now) {
            None | Some(StandbyWait::UnprotectedSibling(_)) => continue,
            Some(StandbyWait::FirstSync { error, .. }) if error.is_empty() => {
                found.unchanged.extend(
                    Some(subject.key(AlertName::StandbyStale, "")).filter(|key| inputs.is_firing(key)),
                );
                continue;
            }
            Some(problem) => problem,
        };
        let text =
            volume_move::standby_sentence(&problem).standalone(&plan_core::identity::object_ref(&**copy));
        let command = format!("stead get standbycopies{}", namespace_flag(ns));
        let cause =
            Cause::new(text).fix(Fix::run(Remedy::Inspect, "list the copies and their nodes", command));
        // The workload is down until a user decides, which the node's alert does not convey.
        let refusal = match problem {
            StandbyWait::TooOld { .. } | StandbyWait::TooOldForFailedDisk { .. } => {
                Some("is too old for an automatic promotion")
            }
            StandbyWait::UnknownAge if lost_node(world, copy).is_none() => None,
            StandbyWait::Unrecorded
            | StandbyWait::UnknownAge
            | StandbyWait::InvalidMaxAge(_)
            | StandbyWait::PredatesRestore
            | StandbyWait::PromotionFailed(_) => Some("needs a manual promotion"),
            _ => None,
        };
        if let Some(refusal) = refusal {
            found.warnings.push(Warning {
                summary: format!("the standby copy of pvc/{claim} {refusal}"),
                ..Warning::new(AlertName::StandbyStale, Severity::Critical, subject, cause)
            });
            continue;
        }
        found.warnings.push(Warning {
            summary: format!("pvc/{claim} has no current standby copy"),
            covered_by: lost_node(world, copy),
            shared_cause: Some(copy.spec.node_name.clone()),
            ..Warning::new(AlertName::StandbyStale, Severity::Warning, subject, cause)
        });
    }
}

/// Returns the warning of a lost node or a failed disk that has the volume or its copy, or that could store a copy that
/// has no node.
fn lost_node(world: &World, copy: &StandbyCopy) -> Option<Key> {
    let warning = |node: &str| nodes::lost(world, node).or_else(|| nodes::failed_disk(world, node));
    if copy.spec.node_name.is_empty() {
        return world.nodes.iter().find_map(|node| warning(name(&node.metadata)));
    }
    warning(&copy.spec.node_name)
        .or_else(|| warning(home(world, world.volumes.get("", &copy.spec.volume_name)?)))
}
