//! Creates and deletes StandbyCopies, and selects their nodes.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::fencing::is_lost;
use plan_core::namespaces::is_namespace_terminating;
use plan_core::nodes::{is_ready, is_rebooting};
use plan_core::objects::{delete, guarded_patch, guarded_status_patch, name, namespace};
use plan_core::storage::capacity::{self, Unfit};
use plan_core::storage::matching::{volume_name, volume_of};
use plan_core::storage::parameters::Parameters;
use plan_core::{Action, Plan, World};
use serde_json::json;

use super::sync::synced_with;
use super::{
    Relocation, RelocationPhase, StandbyCopy, interval, is_found, is_relocated, next_node_of, of_volume,
};
use crate::backup;
use crate::placement::{Location, home};
use crate::volume_move::{Obstacle, Selection, Unit, holder, moves_of};

/// The time after which a node that lacked space is considered again.
const REJECTION_TTL: SignedDuration = SignedDuration::from_mins(30);

/// Plans the writes that give each volume of a namespace the copy that its StorageClass requires.
pub(super) fn do_plan_copies(world: &World, ns: &str, now: Timestamp, plan: &mut Plan) {
    for copy in world.standby_copies.in_namespace(ns) {
        let claim = world.claims.get(ns, name(&copy.metadata));
        let volume = world.volumes.get("", &copy.spec.volume_name);
        let is_wanted = claim.is_some_and(|claim| volume_name(claim) == Some(&copy.spec.volume_name))
            && volume
                .is_some_and(|volume| interval(world, volume).is_some() || may_be_last(world, copy, volume));
        if !is_wanted {
            plan.actions.push(delete(&**copy));
        }
    }
    let mut planned = BTreeSet::new();
    if !is_namespace_terminating(world, ns) {
        for claim in world.claims.in_namespace(ns) {
            let volume = volume_of(world, claim).filter(|volume| interval(world, volume).is_some());
            if let Some(volume) = volume
                && !planned.contains(name(&claim.metadata))
            {
                let group =
                    with_protected_group(world, ns, Unit::of(world, ns, name(&claim.metadata)), volume);
                planned.extend(group.volumes.keys().copied());
                do_plan_group(world, ns, &group, now, plan);
            }
        }
    }
}

/// Joins a unit with the members of its consistency group that need copies, and are on the node of `volume`.
fn with_protected_group<'w>(
    world: &'w World,
    ns: &'w str,
    unit: Unit<'w>,
    volume: &PersistentVolume,
) -> Unit<'w> {
    unit.with_group(world, home(world, volume), |claim| {
        interval(world, volume_of(world, world.claims.get(ns, claim)?)?)?;
        Some(Unit::of(world, ns, claim))
    })
}

/// Gives all members of a group one node, unless none suits them all.
fn do_plan_group(world: &World, ns: &str, group: &Unit<'_>, now: Timestamp, plan: &mut Plan) {
    let copies = copies_of(world, group);
    if let Some(relocated) = copies.iter().find(|copy| is_relocated(copy)) {
        plan.actions.extend(complete_relocation(world, relocated, &copies));
        return;
    }
    let select = |unit| select_node(world, unit, protected_volumes(world, unit), copies_of(world, unit), now);
    match select(group) {
        Choice { node, is_suitable } if is_suitable || group.parts().len() == 1 => {
            do_plan_unit(world, ns, group, node, plan);
        }
        _ => group.parts().iter().for_each(|part| do_plan_unit(world, ns, part, select(part).node, plan)),
    }
}

fn copies_of<'w>(world: &'w World, unit: &Unit<'w>) -> Vec<&'w StandbyCopy> {
    unit.volumes.values().filter_map(|(_, volume)| of_volume(world, volume)).collect()
}

fn protected_volumes<'w>(world: &World, unit: &Unit<'w>) -> Vec<&'w PersistentVolume> {
    unit.volumes
        .values()
        .map(|(_, volume)| *volume)
        .filter(|volume| interval(world, volume).is_some())
        .collect()
}

/// Returns whether a copy may be all that is left of its volume. A node that has just died is still Ready.
fn may_be_last(world: &World, copy: &StandbyCopy, volume: &PersistentVolume) -> bool {
    is_found(copy) || (copy.sync_time().is_some() && !is_available(world, volume))
}

/// Returns whether a volume's node and disk work, so that its standby copy is not the only one.
pub fn is_available(world: &World, volume: &PersistentVolume) -> bool {
    let has_disk = |node| {
        !matches!(capacity::check(node, &Parameters::of_volume(volume), 0), Err(Unfit::Unavailable { .. }))
    };
    world.nodes.get("", home(world, volume)).is_some_and(|node| is_ready(node) && has_disk(node))
        && !Location::of(volume).is_unsettled()
}

fn do_plan_unit(world: &World, ns: &str, unit: &Unit<'_>, node: &str, plan: &mut Plan) {
    let is_stable = unit
        .volumes
        .values()
        .all(|(claim, volume)| is_available(world, volume) && holder(world, claim).is_none())
        && !copies_of(world, unit).into_iter().any(is_found);
    let is_moving = unit.volumes.values().any(|(claim, _)| moves_of(world, claim).next().is_some());
    for (claim, (_, volume)) in &unit.volumes {
        let Some(seconds) = interval(world, volume).map(|interval| interval.as_secs()) else { continue };
        let is_gone = |node: &str| is_lost(world, node) || node == home(world, volume);
        match of_volume(world, volume) {
            // A new object, so that no status of the old node carries over.
            Some(copy) if is_stable && copy.spec.node_name != node && is_gone(&copy.spec.node_name) => {
                plan.actions.push(delete(copy));
            }
            Some(copy) if copy.spec.interval_seconds != seconds => {
                plan.actions.push(guarded_patch(copy, json!({"spec": {"intervalSeconds": seconds}})));
            }
            Some(copy) if is_stable => {
                let next = Some(node).filter(|node| !is_moving && !["", &copy.spec.node_name].contains(node));
                if next != copy.status.relocation.as_ref().map(|next| &*next.node_name) {
                    let next =
                        next.map(|node| Relocation { node_name: node.to_owned(), ..Relocation::default() });
                    plan.actions.push(guarded_status_patch(copy, &json!({"relocation": next})));
                }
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

/// Points the copies that were synced together with `relocated` at their new node, and only then ends the relocation.
fn complete_relocation(world: &World, relocated: &StandbyCopy, copies: &[&StandbyCopy]) -> Vec<Action> {
    let node = relocated.status.relocation.as_ref().map_or("", |next| &next.node_name);
    let together = synced_with(world, relocated);
    let members = copies.iter().copied().filter(|copy| {
        let next = copy.status.relocation.as_ref().filter(|next| next.node_name == node);
        next.is_some_and(|next| match next.phase {
            RelocationPhase::Synced => true,
            RelocationPhase::Copied => together.iter().any(|member| std::ptr::eq(*member, *copy)),
            RelocationPhase::Copying => false,
        })
    });
    let (synced, unmarked): (Vec<_>, Vec<_>) = members.partition(|copy| is_relocated(copy));
    if !unmarked.is_empty() {
        let status = json!({"relocation": relocated.status.relocation});
        return unmarked.into_iter().map(|copy| guarded_status_patch(copy, &status)).collect();
    }
    if is_lost(world, node) || synced.iter().all(|copy| copy.spec.node_name == node) {
        return synced
            .into_iter()
            .map(|copy| guarded_status_patch(copy, &json!({"relocation": null})))
            .collect();
    }
    let remaining = synced.into_iter().filter(|copy| copy.spec.node_name != node);
    remaining.map(|copy| guarded_patch(copy, json!({"spec": {"nodeName": node}}))).collect()
}

/// Returns the node that has the copies of a unit, or that would get them.
pub(crate) fn preferred_node<'w>(world: &'w World, unit: &Unit<'w>, now: Timestamp) -> Option<&'w str> {
    let volumes: Vec<_> = unit.volumes.values().map(|(_, volume)| *volume).collect();
    let (claim, volume) = unit.volumes.values().next()?;
    let group = with_protected_group(world, namespace(&claim.metadata), unit.clone(), volume);
    let copies = [copies_of(world, unit), copies_of(world, &group)].concat();
    Some(select_node(world, unit, volumes, copies, now).node).filter(|node| !node.is_empty())
}

/// The node for the copies of a unit.
struct Choice<'w> {
    /// Its name, which is empty if no node can store them.
    node: &'w str,
    /// Whether it can store them and run the pods now.
    is_suitable: bool,
}

/// Keeps the current node unless another is more suitable.
fn select_node<'w>(
    world: &'w World,
    unit: &Unit<'w>,
    volumes: Vec<&'w PersistentVolume>,
    mut copies: Vec<&'w StandbyCopy>,
    now: Timestamp,
) -> Choice<'w> {
    let sources: Vec<&str> = volumes.iter().map(|volume| home(world, volume)).collect();
    copies.sort_by_key(|copy| copy.sync_time().is_none());
    let assigned = copies.iter().map(|copy| &*copy.spec.node_name).filter(|node| !sources.contains(node));
    let current = assigned.clone().find_map(|node| world.nodes.get("", node));
    let preferred = assigned.chain(volumes.iter().filter_map(|volume| next_node_of(world, volume))).collect();
    let rejected = copies.iter().flat_map(|copy| &copy.status.rejected_nodes).filter(|rejected| {
        rejected.time.as_ref().is_some_and(|time| now.duration_since(time.0) < REJECTION_TTL)
    });
    let selection = Selection { unit, volumes, preferred, rejected: rejected.collect() };
    let current_name = current.map_or("", |node| name(&node.metadata));
    if let Some(node) = current.filter(|_| !is_lost(world, current_name)) {
        let checked = selection.check(world, node);
        // A node that is only restarting keeps its copies.
        if is_rebooting(node) || matches!(checked, Ok(()) | Err(Obstacle::NotReady)) {
            return Choice { node: current_name, is_suitable: checked.is_ok() };
        }
    }
    match selection.rank(world, &sources).into_iter().next() {
        Some((node, obstacle)) if !obstacle.as_ref().is_some_and(Obstacle::prevents_copy) => {
            Choice { node, is_suitable: obstacle.is_none() }
        }
        _ => Choice { node: current_name, is_suitable: false },
    }
}
