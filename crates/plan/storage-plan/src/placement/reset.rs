//! Compares a PV with the nodes' disks after a reset. The server that took over may have been off while the volume
//! moved, was promoted, or got another standby copy.
//!
//! Unlike a restore, a reset waits only for the nodes that respond.

use jiff::{SignedDuration, Timestamp};
use plan_core::fencing::is_lost;
use plan_core::nodes::workload_nodes;
use plan_core::objects::name;

use super::repair::Situation;
use super::{Doubt, LocalCopy, Placement, Recovered, Repair, Transition};
use crate::copies::by_recency;

impl Situation<'_> {
    /// Returns whether a record names a lost node as the owner, after a move that the surviving server has missed.
    ///
    /// A node records another owner only once the PV has pointed at that. Until this PV does too, a takeover could not
    /// promote the standby copy, and would wait for the lost node.
    pub(super) fn is_lost_owner(&self, record: &Placement) -> bool {
        self.location.doubt == Some(Doubt::Reset)
            && record.replica.is_none()
            && record.generation > self.location.generation
            && !self.copies.contains_key(&record.node)
            && self.world.nodes.get("", &record.node).is_some()
            && is_lost(self.world, &record.node)
    }

    /// Returns the next step for a PV with [`Doubt::Reset`], once no node has a newer record.
    pub(super) fn after_reset(&self) -> Option<Repair> {
        match self.copies.get(self.home) {
            Some(at_home) => self.compare_with_replica(at_home),
            // The StandbyCopy in this server's state may be outdated. It is corrected before the doubt ends, because
            // `failover::decide` would otherwise promote an older replica than the newest one.
            None if is_lost(self.world, self.home) => {
                let write = self.point_at_newest_replica().or_else(|| self.record_found_replica());
                Some(write.unwrap_or(Repair::Locate(self.confirm_without_home())))
            }
            // The node is not known to be lost, so it may still write to the volume. The doubt stays.
            None => None,
        }
    }

    /// If another node is missing too, it may have been promoted without the knowledge of the PV's node.
    fn confirm_without_home(&self) -> Transition {
        let mut nodes = workload_nodes(self.world).map(|node| name(&node.metadata));
        if nodes.any(|node| node != self.home && !self.copies.contains_key(node)) {
            Transition::ConfirmProvisionally
        } else {
            Transition::Confirm
        }
    }

    /// Begins a comparison if `record` is from a promotion that the PV's node missed, and the pod has other volumes.
    /// That promotion may have been interrupted before it reached those.
    pub(super) fn compare_with_promoted(&self, record: &Placement) -> Option<Repair> {
        let is_owner = |node: &str| {
            let copy = self.copies.get(node).filter(|copy| copy.has_volume);
            copy.is_some_and(|copy| copy.placement.as_ref().is_none_or(|own| own.is_owned_by(node)))
        };
        let has_two_owners = record.node != self.home && is_owner(self.home) && is_owner(&record.node);
        if self.location.doubt != Some(Doubt::Reset) || !has_two_owners || self.unit()?.volumes.len() < 2 {
            return None;
        }
        // The generation is the promotion's time.
        Some(self.compare(Timestamp::from_second(record.generation.try_into().ok()?).ok()?))
    }

    /// A replica is newer than the volume if it descends from a promotion that the volume's node has missed. The copies
    /// are then compared as in a disaster recovery.
    fn compare_with_replica(&self, at_home: &LocalCopy) -> Option<Repair> {
        if !at_home.has_volume {
            return None;
        }
        let own = at_home.lineage()?.head();
        let (_, replica) = self.newest_replica().filter(|(_, replica)| by_recency(replica, &own).is_gt())?;
        Some(self.compare(replica.time.checked_add(SignedDuration::from_secs(1)).unwrap_or(Timestamp::MAX)))
    }

    fn compare(&self, at: Timestamp) -> Repair {
        let generation = self.location.generation;
        Repair::Locate(Transition::Compare(Recovered {
            at,
            generation,
            is_reset: true,
            ..Recovered::default()
        }))
    }
}
