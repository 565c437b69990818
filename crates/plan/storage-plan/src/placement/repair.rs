//! Brings a PV and the nodes' copies into agreement, one step at a time.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::fencing::is_lost;
use plan_core::nodes::{is_ready, is_silent};
use plan_core::objects::name;
use plan_core::state_restore::unconfirmed_nodes;
use plan_core::storage::disk_failure;
use plan_core::storage::provisioner::{disk, is_provisioned_by_stead};
use plan_core::{Action, World};

use super::newest::{Leftover, hold_moved};
use super::{
    Copies, DiskStep, Doubt, LocalCopy, Location, Obstacle, Placement, Promotion, Transition, home,
    preserve_replica,
};
use crate::copies::{CopyName, from_nanoseconds};
use crate::{standby, volume_move};

/// The next step towards one writable copy and no leftovers.
#[derive(Clone, Debug, PartialEq)]
pub enum Repair {
    /// Execute these steps on this node, in order.
    Disk(String, Vec<DiskStep>),
    /// Point the PV at this owner's copy: [`super::point_at`], or [`super::point_at_lost`] if it has not responded.
    PointAt(Placement),
    /// Change the PV's record of its location.
    Locate(Transition),
    /// Execute this write to the volume's StandbyCopy.
    Write(Action),
    /// No copy can be made writable now.
    Wait(Obstacle),
}

/// Returns the next step for the named volume, or `None` if nothing is left to do on the nodes that responded.
pub fn next_repair(world: &World, volume_name: &str, copies: &Copies) -> Option<Repair> {
    let repair = match world.volumes.get("", volume_name) {
        Some(volume) if is_provisioned_by_stead(volume) => {
            Situation { world, volume, location: Location::of(volume), copies, home: home(world, volume) }
                .next()?
        }
        _ => clean_up_orphan(volume_name, copies)?,
    };
    let checked = refuse_violation(world, volume_name, copies, repair);
    debug_assert!(!matches!(checked, Repair::Wait(Obstacle::Unsafe(_))), "{checked:?}");
    Some(checked)
}

/// Replaces a step that would violate an invariant. Waiting keeps every copy.
pub(super) fn refuse_violation(world: &World, volume: &str, copies: &Copies, repair: Repair) -> Repair {
    match super::check::violations(world, volume, copies, &repair).into_iter().next() {
        Some(violation) => Repair::Wait(Obstacle::Unsafe(violation)),
        None => repair,
    }
}

/// Returns the replicas whose prepared changes must be applied because another replica of the same pod has applied
/// those of the same instant.
pub fn commit_interrupted<'c>(replicas: &[(&'c str, &LocalCopy)]) -> Vec<&'c str> {
    let is_committed = |time| replicas.iter().any(|(_, copy)| copy.replica_time() == Some(time));
    let is_behind =
        |copy: &LocalCopy| copy.replica.and_then(|replica| replica.prepared).is_some_and(is_committed);
    replicas.iter().filter(|(_, copy)| is_behind(copy)).map(|(volume, _)| *volume).collect()
}

/// The copies of a volume without a PV expire only if a node has the volume, or has deleted it. Otherwise they may be
/// the last ones of a volume that is newer than the restored state.
fn clean_up_orphan(volume: &str, copies: &Copies) -> Option<Repair> {
    copies.iter().find_map(|(node, copy)| {
        let lone_replica = if copy.has_volume { None } else { copy.replica_time() };
        let steps = match lone_replica {
            Some(time) if !Leftover::Replica(copy).is_covered(volume, copies) => {
                let kept = CopyName::kept_standby(volume, from_nanoseconds(time));
                vec![DiskStep::ActivateReplica(time), DiskStep::SetAside(kept)]
            }
            Some(time) => {
                vec![DiskStep::ActivateReplica(time), DiskStep::Trash(CopyName::discarded_standby(volume))]
            }
            None if copy.replica_time().is_some() && !Leftover::Replica(copy).is_covered(volume, copies) => {
                return None;
            }
            None if copy.replica.is_some() => vec![DiskStep::DiscardReplica],
            None => vec![hold_moved(copy, |moved| moved.is_covered(volume, copies))?],
        };
        Some(Repair::Disk(node.clone(), steps))
    })
}

pub(super) struct Situation<'a> {
    pub(super) world: &'a World,
    pub(super) volume: &'a PersistentVolume,
    pub(super) location: Location,
    pub(super) copies: &'a Copies,
    /// The node that the PV points at.
    pub(super) home: &'a str,
}

impl Situation<'_> {
    fn next(&self) -> Option<Repair> {
        // The order matters: each step assumes that none of the earlier ones applies. Nothing is decided while a
        // report is missing, because that node's writes would be passed over.
        if let Some(node) = self.awaited_node() {
            return Some(Repair::Wait(Obstacle::NoResponse(node.to_owned())));
        }
        if let Some(promotion) = &self.location.promotion {
            let Promotion::To(handoff) = promotion else {
                return Some(Repair::Locate(Transition::DropInvalidPromotion));
            };
            // A promotion is never taken back, because the pod's other volumes may have completed theirs.
            return self.complete(handoff).or(Some(Repair::Wait(Obstacle::CopyLost(handoff.node.clone()))));
        }
        // After a disaster recovery, the newest data may be a standby copy or in the trash. The records below name
        // only the last owner, so following them could continue from the older backup.
        if self.location.is_comparing() {
            return Some(self.recover());
        }
        if self.location.is_provisional
            && !self.is_unverified()
            && let Some(repair) = self.after_return()
        {
            return Some(repair);
        }
        if self.trusts_others()
            && let Some(repair) = self.compare_owners()
        {
            return Some(repair);
        }
        // The PV must point at the last owner before it is confirmed or anything is cleaned up. Otherwise pods would
        // write to the older copy, and the newer one would count as a leftover.
        if let Some(placement) = self.newer_placement() {
            return Some(self.follow(placement));
        }
        // This precedes the steps that wait for the PV's node. While that node is away, the source of a move may be
        // the only copy, and would otherwise expire.
        if let Some(repair) = self.hold_trash() {
            return Some(repair);
        }
        if let Some(repair) =
            self.location.doubt.filter(|doubt| *doubt == Doubt::Reset).and_then(|_| self.after_reset())
        {
            return Some(repair);
        }
        // Without a report from the PV's node, its disk may be gone. Any other copy may then be the last one, so none
        // is removed.
        let Some(at_home) = self.copies.get(self.home) else {
            return self.later_owner().or_else(|| self.record_found_replica());
        };
        if self.is_unverified() {
            // A newer record here is one that `newer_placement` did not trust. Following it could hand the pods to
            // any node that claims them, and ignoring it could lose that node's writes, so the user decides.
            let later = self.latest_after(self.generation_on(self.home)).map(|claimed| &*claimed.node);
            let rival = self.owners().into_iter().map(|owner| owner.node).find(|node| *node != self.home);
            return Some(match later.or(rival) {
                Some(node) => Repair::Wait(Obstacle::Disputed(node.to_owned())),
                None => Repair::Locate(Transition::Confirm),
            });
        }
        // Other copies are given up only while the current one is known to exist. If its disk is unmounted or was
        // replaced, a replica is all that remains.
        if !at_home.has_volume {
            return self.record_found_replica();
        }
        self.release_found_replica().or_else(|| {
            self.changeable_copies()
                .find_map(|(node, copy)| Some(Repair::Disk(node.clone(), self.clean_up(node, copy)?)))
        })
    }

    /// Returns the copies except those of nodes on which a step would fail, and so hold up all others. The records are
    /// in the data directory.
    fn changeable_copies(&self) -> impl Iterator<Item = (&String, &LocalCopy)> {
        self.copies.iter().filter(|(node, _)| {
            let Some(node) = self.world.nodes.get("", node) else { return true };
            [None, disk(self.volume)].into_iter().all(|path| disk_failure::of_disk(node, path).is_none())
        })
    }

    /// Reports a node that has received the volume of a lost one, but was unreachable when the state was reset.
    fn later_owner(&self) -> Option<Repair> {
        if !is_lost(self.world, self.home) {
            return None;
        }
        let claimed = self.latest_after(self.location.generation)?;
        let copy = self.copies.get(&claimed.node)?;
        let is_owner =
            copy.has_volume && copy.placement.as_ref().is_some_and(|own| own.is_owned_by(&claimed.node));
        is_owner.then(|| Repair::Wait(Obstacle::Disputed(claimed.node.clone())))
    }

    /// The source of a move is the newest copy again if the target is lost.
    fn hold_trash(&self) -> Option<Repair> {
        let live = self.copies.get(self.home);
        // A Ready node that has missed one request is no reason to change what expires.
        if live.is_none() && self.world.nodes.get("", self.home).is_some_and(|node| is_ready(node)) {
            return None;
        }
        self.changeable_copies().find_map(|(node, copy)| {
            let step = hold_moved(copy, |moved| self.is_redundant(moved))?;
            Some(Repair::Disk(node.clone(), vec![step]))
        })
    }

    fn is_redundant(&self, leftover: Leftover<'_>) -> bool {
        self.copies.get(self.home).is_some_and(|live| leftover.is_redundant(self.volume, live))
    }

    fn is_unverified(&self) -> bool {
        self.location.doubt.is_some()
    }

    /// After a restore, any node may have the latest copy, or a pod that still writes to it. That also holds after a
    /// reset, but an unreachable node must not block a takeover.
    fn awaited_node(&self) -> Option<&str> {
        if !self.is_unverified() {
            return None;
        }
        let is_reset = self.location.doubt == Some(Doubt::Reset);
        let nodes = plan_core::nodes::workload_nodes(self.world)
            .filter(|node| !is_reset || (is_ready(node) && !is_silent(node)))
            .map(|node| name(&node.metadata));
        let silent = nodes.filter(|node| !self.copies.contains_key(*node) && !is_lost(self.world, node));
        let has_chosen = matches!(self.location.doubt, Some(Doubt::UseBackup | Doubt::UseNewest));
        // The user's choice gives up the other nodes' copies. It does not cover the PV's own node, on which pods
        // would mount data that has not been compared.
        let silent = silent.filter(|node| !has_chosen || *node == self.home);
        unconfirmed_nodes(self.world).chain(silent).next()
    }

    /// Returns whether the records of other nodes than the PV's count.
    ///
    /// A node that could claim any volume would attract its pods and their Secrets. So they count only after a
    /// restore, if the PV's node has no data or may have missed a promotion.
    fn trusts_others(&self) -> bool {
        let has_data = self.copies.get(self.home).is_some_and(|copy| copy.has_volume);
        let has_moved = self.location.doubt == Some(Doubt::Moved);
        self.is_unverified()
            && (has_moved || !has_data || standby::interval(self.world, self.volume).is_some())
    }

    /// Returns a record that the PV does not reflect yet.
    fn newer_placement(&self) -> Option<&Placement> {
        let at_home = self.copies.get(self.home);
        let has_data = at_home.is_some_and(|copy| copy.has_volume);
        if self.trusts_others()
            && let Some(later) = self.latest_after(self.generation_on(self.home))
        {
            return Some(later);
        }
        let own = at_home?.placement.as_ref()?;
        (!own.is_owned_by(self.home) || (has_data && own.generation > self.location.generation))
            .then_some(own)
    }

    pub(super) fn latest_after(&self, generation: u64) -> Option<&Placement> {
        let records = self.copies.values().filter_map(|copy| copy.placement.as_ref());
        records
            .filter(|record| record.generation > generation)
            .max_by_key(|record| (record.generation, record.replica.is_some()))
    }

    /// Follows a record to the latest copy. Each recursion has a higher generation.
    fn follow(&self, placement: &Placement) -> Repair {
        let later = match self.copies.get(&placement.node) {
            Some(copy) => copy.placement.as_ref().filter(|later| later.generation > placement.generation),
            None => None,
        };
        match later {
            Some(later) => self.follow(later),
            None if self.is_lost_owner(placement) => Repair::PointAt(placement.clone()),
            None => self.complete(placement).unwrap_or_else(|| self.take_back(placement)),
        }
    }

    /// Returns the step that makes the copy on `placement.node` writable, or `None` if that is impossible.
    fn complete(&self, placement: &Placement) -> Option<Repair> {
        let target = &placement.node;
        let Some(copy) = self.copies.get(target) else {
            return (!is_lost(self.world, target))
                .then(|| Repair::Wait(Obstacle::NoResponse(target.clone())));
        };
        let owned = Placement { replica: None, ..placement.clone() };
        // A record without data, as on a replaced disk, must not make the PV point away from the remaining copy.
        if copy.placement.as_ref() == Some(&owned) {
            return copy.has_volume.then_some(Repair::PointAt(owned));
        }
        let has_accepted = copy.placement.as_ref() == Some(placement);
        let mut steps = Vec::new();
        // Only the replica that the handoff names is activated. An earlier one lacks the source's last writes.
        match placement.replica.filter(|time| copy.replica_time() == Some(*time)) {
            Some(time) => {
                // A volume beside the replica is the source of a move between two disks, or a leftover.
                steps.extend(copy.has_volume.then(|| self.retire(copy)));
                steps.extend(self.fork(copy));
                steps.extend([DiskStep::Record(placement.clone()), DiskStep::ActivateReplica(time)]);
            }
            // The node crashed after the activation.
            None if has_accepted && copy.has_volume => {}
            None => return None,
        }
        steps.push(DiskStep::Record(owned));
        Some(Repair::Disk(target.clone(), steps))
    }

    /// A promoted replica continues without the later writes of its source.
    fn fork(&self, copy: &LocalCopy) -> Option<DiskStep> {
        self.location.promotion.as_ref()?;
        let replica = copy.replica_version()?;
        let is_repeated = replica.lineage.0.last().is_some_and(|fork| fork.from == replica.time);
        (!is_repeated)
            .then(|| DiskStep::ForkReplica(replica.fork(self.promoted_at().unwrap_or(replica.time))))
    }

    /// Returns the time of the running promotion, for `--at`.
    fn promoted_at(&self) -> Option<Timestamp> {
        let moves = self.world.volume_moves.iter().filter(|found| found.spec.promote && found.is_running());
        let mut own = moves.filter(|found| {
            found.status.volumes.iter().any(|moved| moved.volume == name(&self.volume.metadata))
        });
        own.find_map(|found| found.phase_start()).or_else(|| Some(self.location.recovered.as_ref()?.at))
    }

    /// Returns a volume to the source of a handoff that cannot be completed. The PV has not pointed at the target, so
    /// the source lacks no writes. After a restore, only the target's own record can prove that.
    fn take_back(&self, handoff: &Placement) -> Repair {
        if self.is_unverified()
            && let Some(later) = self.latest_after(handoff.generation)
        {
            return self.follow(later);
        }
        let target = self.copies.get(&handoff.node);
        // The pod needs that node anyway, and its volumes would be apart once the node has returned.
        if target.is_none() && self.has_sibling_on(&handoff.node) {
            return Repair::Wait(Obstacle::CopyLost(handoff.node.clone()));
        }
        // If the target has ever run the pod, returning to the source would lose the writes there.
        let was_unused =
            !self.is_unverified() || target.is_some_and(|copy| copy.generation() < handoff.generation);
        let is_source = |copy: &LocalCopy| copy.has_volume && copy.placement.as_ref() == Some(handoff);
        let mut nodes = self.copies.iter().filter(|(node, _)| *node == self.home || self.is_unverified());
        match nodes.find(|(_, copy)| was_unused && is_source(copy)) {
            Some((node, _)) => {
                let generation = handoff.generation.saturating_add(1);
                let owned = Placement { generation, node: node.clone(), replica: None };
                Repair::Disk(node.clone(), vec![DiskStep::Record(owned)])
            }
            None => Repair::Wait(Obstacle::CopyLost(handoff.node.clone())),
        }
    }

    /// Returns whether another volume of the pods points at a node that still exists.
    fn has_sibling_on(&self, node: &str) -> bool {
        let unit = self.unit().filter(|_| node != self.home && self.world.nodes.get("", node).is_some());
        unit.is_some_and(|unit| unit.volumes_on(self.world, node).next().is_some())
    }

    /// Returns the steps that remove an outdated copy or an unused replica from a node.
    fn clean_up(&self, node: &str, copy: &LocalCopy) -> Option<Vec<DiskStep>> {
        let current =
            Placement { generation: self.location.generation, node: self.home.to_owned(), replica: None };
        // If the volume has never changed hands, nothing shows that another node's data of this name is outdated.
        let has_changed_hands =
            || current.generation > 0 || copy.placement.is_some() || self.location.recovered.is_some();
        if copy.has_volume && node != self.home && has_changed_hands() {
            return Some(vec![self.retire(copy), DiskStep::Record(current)]);
        }
        let is_used = || {
            standby::node_of(self.world, self.volume) == Some(node)
                || volume_move::is_target(self.world, name(&self.volume.metadata), node)
        };
        // The replica of a standby copy or of a running move is not a leftover.
        if copy.replica.is_none() || is_used() {
            return None;
        }
        // A replica with writes that the volume lacks is set aside instead of discarded.
        let steps = preserve_replica(self.world, self.volume, self.copies, node)?;
        if !steps.is_empty() {
            return Some(steps);
        }
        // The successor of a complete copy may never fit on its disk. Discarding this one first would then leave the
        // volume without any copy on another node.
        let is_last = node != self.home && copy.replica_time().is_some() && self.awaits_standby_copy();
        (!is_last).then(|| vec![DiskStep::DiscardReplica])
    }

    /// Returns whether the volume must have a standby copy, and has no complete one yet.
    fn awaits_standby_copy(&self) -> bool {
        standby::interval(self.world, self.volume).is_some()
            && standby::of_volume(self.world, self.volume).is_none_or(|copy| copy.sync_time().is_none())
    }

    /// A copy that was handed over has no data that its successor lacks. Any other may have, and is kept.
    fn retire(&self, copy: &LocalCopy) -> DiskStep {
        let volume = name(&self.volume.metadata);
        let latest = self.latest_after(0).map_or(0, |latest| latest.generation).max(self.location.generation);
        let is_redundant =
            copy.volume_version().is_some_and(|moved| self.is_redundant(Leftover::Moved(&moved)));
        match &copy.placement {
            Some(Placement { generation, replica: Some(_), .. }) if *generation == latest && is_redundant => {
                DiskStep::Trash(CopyName::moved(volume, *generation))
            }
            _ => DiskStep::SetAside(CopyName::superseded(volume, copy.generation())),
        }
    }
}
