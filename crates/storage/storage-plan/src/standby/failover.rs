//! Creates the promotions of StatefulSets with `stead.dev/when-node-lost: promote`.

use apimachinery::annotations::{PROMOTE, WHEN_NODE_LOST};
use k8s_openapi::api::apps::v1::StatefulSet;
use planner::fencing::is_lost;
use planner::objects::{annotation, delete, is_self_or_namespace_terminating, name};
use planner::stateful_set::{Ordinals, replicas};
use planner::world::object_ref;
use planner::{Action, EventType, Plan, World};
use serde_json::json;

use crate::backup;
use crate::placement::{Location, home};
use crate::volume_move::{MovePhase, Unit, moves_of};

/// The part of a PVC's name that fits into the name of its promotion.
const MAX_PREFIX_LEN: usize = 220;

/// Returns the warning for the promotion of one replica, if the set has several.
pub fn replication_warning(set: &StatefulSet) -> Option<String> {
    (replicas(set) > 1).then(|| {
        format!(
            "statefulset/{} has {} replicas: if they replicate their own data, a promoted primary can be behind its \
             replicas; let the application fail over, and rebuild the lost replica instead",
            name(&set.metadata),
            replicas(set)
        )
    })
}

/// Creates one promotion for each replica on a node that is fenced or declared off.
pub(super) fn do_plan_promotions(world: &World, ns: &str, plan: &mut Plan) {
    for copy in world.standby_copies.in_namespace(ns) {
        let Some(volume) = world.volumes.get("", &copy.spec.volume_name) else { continue };
        let claim_name = name(&copy.metadata);
        let source = home(world, volume);
        let promotion = format!("promote-{claim_name:.MAX_PREFIX_LEN$}-{}", Location::of(volume).generation);
        let existing = world.volume_moves.get(ns, &promotion);
        // The deletion of a Node does not prove that its pods have stopped.
        if !is_lost(world, source) || world.nodes.get("", source).is_none() {
            // A failed promotion must not block the one after the next loss.
            let failed = existing.filter(|existing| existing.status.phase == MovePhase::Failed);
            plan.actions.extend(failed.map(|failed| delete(&**failed)));
            continue;
        }
        let unit = Unit::for_failover(world, ns, claim_name);
        let Some((set, ordinal)) = unit.replica else { continue };
        let is_wanted = annotation(&set.metadata, WHEN_NODE_LOST) == Some(PROMOTE)
            && Ordinals::for_set(set).contains(ordinal)
            && !is_self_or_namespace_terminating(world, &set.metadata);
        let is_running = unit
            .volumes
            .values()
            .flat_map(|(claim, _)| moves_of(world, claim))
            .any(|other| other.spec.promote);
        let mut stranded = unit.volumes.iter().filter(|(claim, (_, volume))| {
            home(world, volume) == source
                && super::of_volume(world, volume).is_some()
                && Unit::for_failover(world, ns, claim).replica.is_some()
        });
        let is_first = stranded.next().is_some_and(|(first, _)| *first == claim_name);
        let has_copy = copy.sync_time().is_some() && !is_lost(world, &copy.spec.node_name);
        let mut copies = unit.volumes.values().filter_map(|(_, volume)| super::of_volume(world, volume));
        let is_behind = copies.any(|copy| super::shutdown::lacks_final_sync(world, copy));
        if is_wanted && is_first && has_copy && !is_behind && !is_running && existing.is_none() {
            plan.actions.push(Action::Create(json!({
                "apiVersion": backup::API_VERSION, "kind": "VolumeMove",
                "metadata": {"name": promotion, "namespace": ns},
                "spec": {"claimName": claim_name, "promote": true},
            })));
            let text = format!("node {source} is lost: promoting the standby copy of pvc/{claim_name}");
            let text = replication_warning(set).map_or(text.clone(), |warning| format!("{text}; {warning}"));
            plan.record(&object_ref(set), EventType::Warning, "PromotingStandby", text);
        }
    }
}
