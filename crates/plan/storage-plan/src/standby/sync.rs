//! Selects the copies that one sync captures in one freeze, and commits as one.
//!
//! They are those of a consistency group whose volumes share a node, and whose copies share another. A pod joins once
//! its first copy is complete, so that a large one does not make the others stale.

use std::time::Duration;

use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::World;
use plan_core::objects::{name, namespace};

use super::shutdown::Source;
use super::{Relocation, RelocationPhase, StandbyCopy, interval, is_relocated, node_of, of_volume};
use crate::failover::stop;
use crate::group::freeze_limit;
use crate::placement::{Location, home};
use crate::restore::held_by;
use crate::volume_move::{Unit, holder, moves_of};

/// The copies that are synced at one instant.
pub struct SyncGroup<'w> {
    /// The node of the volumes.
    pub source: &'w str,
    /// The copies and their PVs.
    pub members: Vec<(&'w StandbyCopy, &'w PersistentVolume)>,
    /// The shortest interval of the members.
    pub interval: Duration,
    /// The PVCs and pods.
    pub unit: Unit<'w>,
    /// The shutdown that has stopped the pods. They then need no freeze, and the sync is the final one.
    pub shutdown: Option<&'w str>,
    /// The relocation of all members.
    pub relocation: Option<Relocation>,
}

impl SyncGroup<'_> {
    /// Returns the lowest limit of a freeze that any of the pods would have by itself.
    ///
    /// # Errors
    ///
    /// Returns a message that names the pod with an invalid annotation.
    pub fn freeze_limit(&self) -> Result<Duration, String> {
        self.unit
            .parts()
            .iter()
            .try_fold(Duration::MAX, |limit, part| Ok(limit.min(freeze_limit(&part.pods)?)))
    }
}

/// The nodes between which a sync runs.
#[derive(Clone, Copy)]
struct Route<'w> {
    world: &'w World,
    source: &'w str,
    target: &'w str,
}

impl<'w> Route<'w> {
    fn members(self, unit: &Unit<'w>) -> Vec<(&'w StandbyCopy, &'w PersistentVolume)> {
        let volumes = unit.volumes_on(self.world, self.source);
        let volumes = volumes.filter(|volume| node_of(self.world, volume) == Some(self.target));
        volumes.filter_map(|volume| Some((of_volume(self.world, volume)?, volume))).collect()
    }

    /// Returns whether a move that changes the class needs one of the replicas for itself.
    fn is_taken(self, unit: &Unit<'w>) -> bool {
        let mut moves = unit.volumes.values().flat_map(|(claim, _)| moves_of(self.world, claim));
        moves.any(|running| {
            running.status.target_node == self.target && running.spec.storage_class_name.is_some()
        })
    }

    /// Returns whether a unit is synced with the rest of its group. One that could delay them for long is not.
    fn can_join(self, unit: &Unit<'w>) -> bool {
        let is_abandoned = unit.volumes.values().filter_map(|(claim, _)| held_by(claim)).any(|key| {
            self.world.restores.get(&key.namespace, &key.name).is_none_or(|restore| !restore.is_running())
        });
        let members = self.members(unit);
        !members.is_empty()
            && members.iter().all(|(copy, _)| copy.sync_time().is_some())
            && !is_abandoned
            && !self.is_taken(unit)
    }

    fn is_blocked(self, unit: &Unit<'w>) -> bool {
        let world = self.world;
        let is_busy = unit.volumes.values().any(|(claim, volume)| {
            let copy = of_volume(world, volume);
            let is_being_created = copy.is_none() && interval(world, volume).is_some();
            is_being_created
                || copy.is_some_and(is_relocated)
                || holder(world, claim).is_some()
                || held_by(claim).is_some()
                || !Location::of(volume).is_confirmed()
        });
        is_busy || self.is_taken(unit) || stop::prevents_sync(world, unit, self.source)
    }
}

/// Returns the route of a copy, and the PVCs that are synced together with it.
fn find<'w>(world: &'w World, copy: &'w StandbyCopy) -> Option<(Route<'w>, Unit<'w>)> {
    let ns = namespace(&copy.metadata);
    let unit = Unit::of(world, ns, name(&copy.metadata));
    let source = home(world, unit.volumes.get(name(&copy.metadata))?.1);
    let route = Route { world, source, target: &copy.spec.node_name };
    if !route.can_join(&unit) {
        return Some((route, unit));
    }
    let next_node = |copy: &'w StandbyCopy| copy.status.relocation.as_ref().map(|next| &next.node_name);
    let member = |claim: &str| {
        let other = world.standby_copies.get(ns, claim)?;
        // Members that are being relocated to different nodes cannot stay together.
        let stays = next_node(other) == next_node(copy) || is_relocated(other);
        Some(Unit::of(world, ns, claim)).filter(|unit| stays && route.can_join(unit))
    };
    Some((route, unit.with_group(world, source, member)))
}

/// Returns the copies that are synced together with `copy`, including that.
pub(super) fn synced_with<'w>(world: &'w World, copy: &'w StandbyCopy) -> Vec<&'w StandbyCopy> {
    let members = find(world, copy).map(|(route, unit)| route.members(&unit));
    members.into_iter().flatten().map(|(member, _)| member).collect()
}

/// Returns the group that is synced together with `copy`. Returns `None` if another member stands for the group, or if
/// the volumes are being moved, restored or promoted, their node is stopping its pods, or one is on a failed disk.
pub fn sync_group<'w>(world: &'w World, copy: &'w StandbyCopy) -> Option<SyncGroup<'w>> {
    let state = Some(Source::of(world, copy)).filter(|state| *state != Source::StoppingPods)?;
    let (route, unit) = find(world, copy)?;
    let members = route.members(&unit);
    // The member that was synced last stands for the group, so that one that has just joined need not wait.
    let (leader, _) = members.iter().rev().max_by_key(|(member, _)| member.sync_time())?;
    if leader.metadata.uid != copy.metadata.uid || route.is_blocked(&unit) {
        return None;
    }
    let interval = members.iter().map(|(member, _)| member.interval()).min()?;
    let relocations: Option<Vec<_>> =
        members.iter().map(|(member, _)| member.status.relocation.as_ref()).collect();
    let relocation = relocations
        .filter(|all| state == Source::Running && all.iter().all(|next| next.node_name == all[0].node_name))
        .and_then(|all| all.into_iter().min_by_key(|next| next.phase != RelocationPhase::Copying).cloned())
        .filter(|next| ![route.source, route.target].contains(&&*next.node_name));
    Some(SyncGroup {
        source: route.source,
        members,
        interval,
        unit,
        shutdown: state.shutdown_id(),
        relocation,
    })
}

/// Returns the PVs that a sync can have committed together with those of these PVCs, in the order of their PVCs.
pub fn commit_group<'w>(world: &'w World, ns: &'w str, claims: &[&str]) -> Vec<&'w str> {
    let mut parts: Vec<Unit<'w>> = Vec::new();
    for claim in claims {
        if parts.iter().any(|part| part.volumes.contains_key(claim)) {
            continue;
        }
        let unit = Unit::of(world, ns, claim);
        let Some(source) = unit.volumes.get(claim).map(|(_, volume)| home(world, volume)) else { continue };
        parts.push(unit.with_group(world, source, |other| Some(Unit::of(world, ns, other))));
    }
    Unit::join(parts).volumes.into_values().map(|(_, volume)| name(&volume.metadata)).collect()
}
