//! Creates and deletes StandbyCopies, and selects their nodes.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use planner::fencing::is_lost;
use planner::nodes::is_ready;
use planner::objects::{delete, guarded_patch, is_namespace_terminating, name};
use planner::volume_binder::capacity::{self, Unfit};
use planner::volume_binder::matching::volume_name;
use planner::volume_binder::parameters::Parameters;
use planner::volume_binder::volume_of;
use planner::{Action, Plan, World};
use serde_json::json;

use super::{interval, node_of, of_volume};
use crate::backup;
use crate::placement::{home, is_unsettled};
use crate::volume_move::{Unit, check_disk, holder};

/// Plans the writes that give each volume of a namespace the copy that its StorageClass requires.
pub(super) fn do_plan_copies(world: &World, ns: &str, plan: &mut Plan) {
    for copy in world.standby_copies.in_namespace(ns) {
        let claim = world.claims.get(ns, name(&copy.metadata));
        let volume = world.volumes.get("", &copy.spec.volume_name);
        let is_wanted = claim.is_some_and(|claim| volume_name(claim) == Some(&copy.spec.volume_name))
            && volume.is_some_and(|volume| interval(world, volume).is_some());
        if !is_wanted {
            plan.actions.push(delete(&**copy));
        }
    }
    let mut planned = BTreeSet::new();
    for claim in world.claims.in_namespace(ns).filter(|_| !is_namespace_terminating(world, ns)) {
        let needs_copy = volume_of(world, claim).is_some_and(|volume| interval(world, volume).is_some());
        if needs_copy && !planned.contains(name(&claim.metadata)) {
            let unit = Unit::of(world, ns, name(&claim.metadata));
            planned.extend(unit.volumes.keys().copied());
            do_plan_unit(world, ns, &unit, plan);
        }
    }
}

fn do_plan_unit(world: &World, ns: &str, unit: &Unit<'_>, plan: &mut Plan) {
    let is_stable = unit.volumes.values().all(|(claim, volume)| {
        let source = world.nodes.get("", home(world, volume));
        let has_disk = |node| {
            !matches!(
                capacity::check(node, &Parameters::of_volume(volume), 0),
                Err(Unfit::Unavailable { .. })
            )
        };
        source.is_some_and(|node| is_ready(node) && has_disk(node))
            && !is_unsettled(volume)
            && holder(world, claim).is_none()
    });
    let volumes = unit.volumes.values().map(|(_, volume)| *volume);
    let volumes: Vec<&PersistentVolume> =
        volumes.filter(|volume| interval(world, volume).is_some()).collect();
    let node = select_node(world, unit, &volumes);
    for (claim, (_, volume)) in &unit.volumes {
        let Some(seconds) = interval(world, volume).map(|interval| interval.as_secs()) else { continue };
        match of_volume(world, volume) {
            // A new object, so that no status of the old node carries over.
            Some(copy) if is_stable && copy.spec.node_name != node => plan.actions.push(delete(copy)),
            Some(copy) if copy.spec.interval_seconds != seconds => {
                plan.actions.push(guarded_patch(copy, json!({"spec": {"intervalSeconds": seconds}})));
            }
            Some(_) => {}
            None => plan.actions.push(Action::Create(json!({
                "apiVersion": backup::API_VERSION, "kind": "StandbyCopy",
                "metadata": {"name": claim, "namespace": ns},
                "spec": {"volumeName": name(&volume.metadata), "nodeName": node, "intervalSeconds": seconds},
            }))),
        }
    }
}

/// Keeps the current node unless it is lost and another can replace it. A new node is preferably one on which the pods
/// could run. Returns an empty name if there is none.
fn select_node<'w>(world: &'w World, unit: &Unit<'_>, volumes: &[&PersistentVolume]) -> &'w str {
    let is_other = |node: &str| volumes.iter().all(|volume| home(world, volume) != node);
    let mut assigned = volumes.iter().filter_map(|volume| node_of(world, volume));
    let current = assigned.find(|node| is_other(node) && world.nodes.get("", node).is_some());
    if let Some(node) = current.filter(|node| !is_lost(world, node)) {
        return node;
    }
    let fits = |node: &&Node| {
        is_ready(node)
            && is_other(name(&node.metadata))
            && volumes.iter().all(|volume| check_disk(world, volume, node).is_ok())
    };
    let rank = |node: &&Node| {
        let candidate = name(&node.metadata);
        let copies = world.standby_copies.iter().filter(|copy| copy.spec.node_name == candidate).count();
        (unit.check_node(world, node).is_err(), unit.replicas_on(world, candidate), copies)
    };
    let best = world.nodes.iter().map(|node| &**node).filter(fits).min_by_key(rank);
    best.map(|node| name(&node.metadata)).or(current).unwrap_or_default()
}
