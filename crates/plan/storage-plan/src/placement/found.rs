//! Makes the StandbyCopy of an unavailable volume describe the newest complete replica on the nodes' disks.
//!
//! Promotions, `stead why` and `stead node remove` read only that object, which may have been deleted just after the
//! volume was lost, or may be missing from a restored state.

#[cfg(test)]
mod tests;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use plan_core::Action;
use plan_core::fencing::is_lost;
use plan_core::namespaces::is_namespace_terminating;
use plan_core::objects::{guarded_patch, guarded_status_patch, name};
use plan_core::storage::inventory::bound_claim;
use plan_core::storage::matching::volume_of;
use serde_json::json;

use super::Repair;
use super::candidates::{Candidate, ranked};
use super::repair::Situation;
use crate::backup::API_VERSION;
use crate::protection::STANDBY_INTERVAL;
use crate::standby::{self, FOUND, is_found};
use crate::volume_move::moves_of;

impl Situation<'_> {
    /// Returns the next write for a volume whose node has not responded, or lacks its data.
    pub(super) fn record_found_replica(&self) -> Option<Repair> {
        let node = self.newest_replica()?.node;
        let (ns, claim_name) = bound_claim(self.world, name(&self.volume.metadata))?;
        let claim = self.world.claims.get(&ns, &claim_name)?;
        let is_bound = volume_of(self.world, claim)
            .is_some_and(|bound| bound.metadata.name == self.volume.metadata.name);
        // A move's own replica is no standby copy.
        let is_moving = moves_of(self.world, claim).any(|running| !running.spec.promote);
        if !is_bound || is_moving || is_namespace_terminating(self.world, &ns) {
            return None;
        }
        if self.world.standby_copies.get(&ns, &claim_name).is_none() {
            let interval = standby::interval(self.world, self.volume).unwrap_or(STANDBY_INTERVAL);
            return Some(Repair::Write(Action::Create(json!({
                "apiVersion": API_VERSION, "kind": "StandbyCopy",
                "metadata": {"name": claim_name, "namespace": ns, "annotations": {FOUND: "true"}},
                "spec": {"volumeName": name(&self.volume.metadata), "nodeName": node, "intervalSeconds": interval.as_secs()},
            }))));
        }
        let copy = standby::of_volume(self.world, self.volume)?;
        if is_found(copy) {
            return self.point_at_newest_replica();
        }
        // A recorded, complete copy on a remaining node stays as it is. The annotation would forbid its automatic
        // promotion.
        if copy.sync_time().is_some() && !is_lost(self.world, &copy.spec.node_name) {
            return None;
        }
        // The annotation comes first, so that the node's report never causes an automatic promotion.
        Some(Repair::Write(guarded_patch(copy, json!({"metadata": {"annotations": {FOUND: "true"}}}))))
    }

    /// Returns the write that leaves a found copy to the standby planner, once the volume is known to exist.
    pub(super) fn release_found_replica(&self) -> Option<Repair> {
        let copy = standby::of_volume(self.world, self.volume).filter(|copy| is_found(copy))?;
        Some(Repair::Write(guarded_patch(copy, json!({"metadata": {"annotations": {FOUND: null}}}))))
    }

    /// Of replicas that have diverged, this returns any. A promotion then leaves the choice to the user.
    fn newest_replica(&self) -> Option<Candidate<'_>> {
        let mut replicas = self.replicas();
        replicas.retain(|replica| replica.node != self.home);
        ranked(replicas).newest.into_iter().next()
    }

    /// Returns the next write that makes the StandbyCopy describe the newest replica, which a promotion then uses.
    pub(super) fn point_at_newest_replica(&self) -> Option<Repair> {
        let copy = standby::of_volume(self.world, self.volume)?;
        let Candidate { node, version: replica, .. } = self.newest_replica()?;
        // The replica's time has nanoseconds and the status only microseconds. Compared exactly, the same sync would
        // look newer than its own record, and be written again for ever.
        let order = Some(replica.time.as_second()).cmp(&copy.sync_time().map(Timestamp::as_second));
        let set_time =
            || guarded_status_patch(copy, &json!({"syncTime": MicroTime(replica.time), "finalSync": null}));
        // A complete copy on a node that has not reported cannot be ranked.
        let assigned = &copy.spec.node_name;
        let is_awaited = copy.sync_time().is_some()
            && !self.copies.contains_key(assigned)
            && !is_lost(self.world, assigned);
        let write = if node == assigned {
            order.is_gt().then(set_time)
        } else if !is_awaited {
            // The status never promises more than the named node has: the time is lowered before the node changes,
            // and raised after it. Otherwise a promotion in between would understate the lost writes.
            Some(if order.is_lt() {
                set_time()
            } else {
                guarded_patch(copy, json!({"spec": {"nodeName": node}}))
            })
        } else {
            None
        };
        write.map(Repair::Write)
    }
}
