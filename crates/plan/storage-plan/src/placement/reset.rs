//! Compares a PV with the nodes' disks after a reset. The server that took over may have been off while the volume
//! moved, was promoted, or got another standby copy.
//!
//! Unlike a restore, a reset waits only for the nodes that respond.

use plan_core::fencing::is_lost;
use plan_core::nodes::workload_nodes;
use plan_core::objects::name;

use super::candidates::ranked;
use super::repair::Situation;
use super::{Doubt, Obstacle, Placement, Recovered, Repair, Transition};
use crate::standby;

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
        if self.copies.contains_key(self.home) {
            return self.has_rival_replica().then(|| self.compare());
        }
        // A node that is not known to be lost may still write to the volume, so the doubt stays.
        if !is_lost(self.world, self.home) {
            return None;
        }
        // The StandbyCopy in this server's state may be outdated. It is corrected before the doubt ends, because
        // `failover::decide` would otherwise promote an older replica than the newest one.
        let write = self.point_at_newest_replica().or_else(|| self.record_found_replica());
        // If another node is missing too, it may have been promoted without the knowledge of the PV's node.
        let confirm = match self.missing_node() {
            Some(_) => Transition::ConfirmProvisionally,
            None => Transition::Confirm,
        };
        Some(write.unwrap_or(Repair::Locate(confirm)))
    }

    /// Returns the next step for a provisional location, once the PV's node has returned. That node has no record of
    /// a promotion, so only the other nodes can rule one out.
    pub(super) fn after_return(&self) -> Option<Repair> {
        let at_home = self.copies.get(self.home)?;
        let may_have_standby =
            standby::interval(self.world, self.volume).is_some() || !at_home.history.marks.sent.is_empty();
        let is_decided = self.location.chosen_node.is_some()
            || self.latest_after(self.location.generation).is_some()
            || self.owners().iter().any(|owner| owner.node != self.home)
            || self.has_rival_replica();
        Some(match self.missing_node() {
            Some(node) if at_home.has_volume && may_have_standby && !is_decided => {
                Repair::Wait(Obstacle::MayHaveContinued(node.to_owned()))
            }
            _ => Repair::Locate(Transition::RenewDoubt),
        })
    }

    /// Returns a node other than the PV's that has not reported.
    fn missing_node(&self) -> Option<&str> {
        let mut nodes = workload_nodes(self.world).map(|node| name(&node.metadata));
        nodes.find(|node| *node != self.home && !self.copies.contains_key(*node))
    }

    /// Begins a comparison if several nodes own the volume, and their generations do not settle which one continues.
    /// Two states that do not know of each other count their generations separately.
    pub(super) fn compare_owners(&self) -> Option<Repair> {
        let owners = self.owners();
        let rival = owners.iter().find(|owner| owner.node != self.home)?;
        let latest = owners[0].node;
        let is_tied = self.generation_on(rival.node) == self.generation_on(self.home)
            || owners.get(1).is_some_and(|next| self.generation_on(next.node) == self.generation_on(latest));
        // A promotion that the PV's node has missed may have been interrupted before the pod's other volumes.
        let may_be_partial = self.location.doubt == Some(Doubt::Reset)
            && latest != self.home
            && owners.iter().any(|owner| owner.node == self.home)
            && self.unit().is_some_and(|unit| unit.volumes.len() > 1);
        let is_outranked = ranked(owners).only().is_none_or(|newest| newest.node != latest);
        (is_tied || may_be_partial || is_outranked).then(|| self.compare())
    }

    /// Returns whether a replica may descend from a promotion that the volume's node has missed.
    fn has_rival_replica(&self) -> bool {
        let Some(own) = self.owners().into_iter().find(|owner| owner.node == self.home) else { return false };
        let candidates = std::iter::once(own).chain(self.replicas()).collect();
        ranked(candidates).only().is_none_or(|newest| newest.location != super::Newest::InPlace)
    }

    /// Begins to compare the copies as in a disaster recovery.
    fn compare(&self) -> Repair {
        Repair::Locate(Transition::Compare(self.comparison()))
    }

    /// Returns the record of a comparison without a backup.
    pub(super) fn comparison(&self) -> Recovered {
        // This identifies the comparison. The volumes of a pod are promoted from one instant, so they get the same.
        let lineages = self.copies.values().flat_map(|copy| [&copy.history.volume, &copy.history.replica]);
        let at = lineages.filter_map(|lineage| Some(lineage.0.last()?.from)).max().unwrap_or_default();
        Recovered { at, generation: self.location.generation, is_reset: true, ..Recovered::default() }
    }
}
