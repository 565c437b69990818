//! Compares a PV with the nodes' disks after a reset. The server that took over may have been off while the volume
//! moved, was promoted, or got another standby copy.
//!
//! Unlike a restore, a reset waits only for the nodes that respond.

use jiff::{SignedDuration, Timestamp};
use plan_core::fencing::is_lost;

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
                Some(write.unwrap_or(Repair::Locate(Transition::Confirm)))
            }
            // The node is not known to be lost, so it may still write to the volume. The doubt stays.
            None => None,
        }
    }

    /// A replica is newer than the volume if it descends from a promotion that the volume's node has missed. The copies
    /// are then compared as in a disaster recovery.
    fn compare_with_replica(&self, at_home: &LocalCopy) -> Option<Repair> {
        if !at_home.has_volume {
            return None;
        }
        let own = at_home.lineage()?.head();
        let (_, replica) = self.newest_replica().filter(|(_, replica)| by_recency(replica, &own).is_gt())?;
        let at = replica.time.checked_add(SignedDuration::from_secs(1)).unwrap_or(Timestamp::MAX);
        let recovered = Recovered { at, generation: self.location.generation, ..Recovered::default() };
        Some(Repair::Locate(Transition::Compare(recovered)))
    }
}
