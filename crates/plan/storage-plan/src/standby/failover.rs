//! Creates the automatic promotions that [`crate::failover`] allows.

use jiff::Timestamp;
use plan_core::objects::{delete, name};
use plan_core::workload::Workload;
use plan_core::{Action, EventType, Plan, World};
use serde_json::json;

use crate::backup;
use crate::failover::{Decision, Group, Trigger, decide, replication_warning};
use crate::placement::{Location, home};
use crate::volume_move::{MovePhase, Unit, moves_of};

/// The part of a PVC's name that fits into the name of its promotion.
const MAX_PREFIX_LEN: usize = 220;

/// Creates one promotion for each group of volumes on a node that is fenced or declared off.
pub(super) fn do_plan_promotions(world: &World, ns: &str, now: Timestamp, plan: &mut Plan) {
    for copy in world.standby_copies.in_namespace(ns) {
        let Some(volume) = world.volumes.get("", &copy.spec.volume_name) else { continue };
        let claim = name(&copy.metadata);
        let promotion = format!("promote-{claim:.MAX_PREFIX_LEN$}-{}", Location::of(volume).generation);
        let existing = world.volume_moves.get(ns, &promotion);
        // Groups are expensive to find.
        let group =
            plan_core::fencing::is_lost(world, home(world, volume)).then(|| Group::of(world, ns, claim));
        let group = group.flatten();
        let decision =
            group.as_ref().map_or(Decision::Keep, |group| decide(world, group, Trigger::Automatic, now));
        match (existing, group, decision) {
            (None, Some(group), Decision::Promote { .. }) if is_due(world, &group) => {
                do_plan_promotion(world, &group, &promotion, plan);
            }
            // A failed promotion must not block the one after the next loss.
            (Some(failed), _, Decision::Keep) if failed.status.phase == MovePhase::Failed => {
                plan.actions.push(delete(&**failed));
            }
            // The node may have returned and been lost again while the promotion waited.
            (Some(waiting), _, Decision::Refuse(_)) if waiting.status.phase == MovePhase::Pending => {
                plan.actions.push(delete(&**waiting));
            }
            _ => {}
        }
    }
}

/// Returns whether the group's PVC is the one that names its promotion, and none is running.
fn is_due(world: &World, Group { namespace, claim, source, unit }: &Group<'_>) -> bool {
    let mut moves = unit.volumes.values().flat_map(|(claim, _)| moves_of(world, claim));
    let is_decided_alike = |other: &str| match unit.replica {
        Some(_) => Unit::for_failover(world, namespace, other).replica.is_some(),
        None => Workload::of_claim(world, namespace, other).next().is_some(),
    };
    let mut stranded = unit.volumes.iter().filter(|(claim, (_, volume))| {
        home(world, volume) == *source && super::of_volume(world, volume).is_some() && is_decided_alike(claim)
    });
    stranded.next().is_some_and(|(first, _)| first == claim) && !moves.any(|other| other.spec.promote)
}

fn do_plan_promotion(world: &World, group: &Group<'_>, promotion: &str, plan: &mut Plan) {
    let Group { namespace, claim, source, unit } = group;
    plan.actions.push(Action::Create(json!({
        "apiVersion": backup::API_VERSION, "kind": "VolumeMove",
        "metadata": {"name": promotion, "namespace": namespace},
        "spec": {"claimName": claim, "promote": true},
    })));
    let text = format!("node {source} is lost: promoting the standby copy of pvc/{claim}");
    let warning = unit.replica.and_then(|(set, _)| replication_warning(set));
    let text = warning.map_or(text.clone(), |warning| format!("{text}; {warning}"));
    for workload in group.workloads(world) {
        plan.record(&workload.object_ref(), EventType::Warning, "PromotingStandby", text.clone());
    }
}
