//! The decision about the volumes of a lost node or a failed disk. The standby planner, `stead takeover`,
//! `stead risks` and each promotion all call [`decide`].
//!
//! The PVs and StandbyCopies that it reads follow the nodes' disks ([`crate::placement`]): a complete copy of a lost
//! volume gets a StandbyCopy even if it had none. The promotion reads the disks once more. **Invariant: nothing is
//! promoted while its source may write, or before the nodes that respond have reported their copies after a reset.**

mod policy;
pub mod stop;
pub mod takeover;

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use plan_core::World;
use plan_core::fencing::{
    LEASE_NAMESPACE, failover_timeout, fence_timeout_of, has_later_contact, is_lost, last_seen,
};
use plan_core::nodes::{is_out_of_service, is_ready};
use plan_core::objects::{name, namespace};
use plan_core::pods::node_name;
use plan_core::storage::inventory::pods_using_claim;
use plan_core::workload::Workload;

use crate::backup::missed;
use crate::placement::{Doubt, Location, home};
use crate::restore::held_by;
use crate::standby::{self, StandbyCopy, shutdown};
use crate::volume_move::{Obstacle, Unit};
pub(crate) use policy::follows_group;
pub use policy::{promotes, replication_warning};

/// The time that a node which reaches only the witness needs to lose its backing, beyond the failover timeout.
const BACKING_MARGIN: SignedDuration = SignedDuration::from_secs(15);

/// The time by which a sync can follow the last sign of life of its source, which renews its Lease only periodically.
const MAX_SYNC_AFTER_LAST_WRITE: SignedDuration = SignedDuration::from_secs(60);

/// The origin of a request to fail over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// A node was fenced or declared off, or a disk has failed. No user sees the age of the copy.
    Automatic,
    /// `stead takeover`, which shows the age and asks.
    Takeover,
    /// A VolumeMove requests the promotion. Its creator has accepted the age of the copy.
    Manual,
}

/// The volumes that fail over together ([`Unit::for_failover`]).
pub struct Group<'w> {
    /// The namespace.
    pub namespace: &'w str,
    /// The PVC that stands for the group.
    pub claim: &'w str,
    /// The node of that PVC's volume.
    pub source: &'w str,
    /// The PVCs and pods.
    pub unit: Unit<'w>,
}

/// The outcome for a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision<'w> {
    /// The volumes' node is not lost, and may still write.
    Keep,
    /// Nodes that may have newer copies have not reported them yet.
    AwaitNodes,
    /// A disk has failed, and the copies are promoted once its node has [stopped](stop) the pods.
    StopPods {
        /// The reason why the pods could not start on the copies' node. They are not stopped while it holds.
        obstacle: Option<Obstacle>,
    },
    /// Continue with the standby copies.
    Promote {
        /// Their node.
        node: &'w str,
        /// The time of their last sync.
        synced: Timestamp,
        /// The reason why the pods could not start there yet. The promotion waits for as long as it holds.
        obstacle: Option<Obstacle>,
    },
    /// The volumes stay where they are.
    Refuse(Refusal),
}

/// The reason why a group is not promoted. All but the first allow `stead volume promote`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// This PVC has no complete standby copy on the node of the others.
    NoCopy(String),
    /// The members of the set may replicate by themselves, as this warning explains.
    Replicated(String),
    /// The workload does not allow automatic promotions.
    NotEnabled,
    /// Only a node's own report names a copy, and nothing records whether it missed a final sync.
    Unrecorded,
    /// The node was shut down with writes that the copies may lack.
    MissedFinalSync,
    /// A restore has begun since the last sync, and a promotion would revert it.
    PredatesRestore,
    /// A clock has stepped, so that the last sync appears to follow the failure or the present.
    UnknownAge,
    /// A workload has this value for its age limit, which is no positive duration.
    InvalidMaxAge(String),
    /// The copies may lack the writes of too long a time.
    TooOld {
        /// The time from the last sync until the last possible write.
        age: Duration,
        /// The allowed age.
        limit: Duration,
    },
}

impl<'w> Group<'w> {
    /// Returns the group of a PVC, if stead provisioned its volume.
    pub fn of(world: &'w World, namespace: &'w str, claim: &str) -> Option<Self> {
        let unit = Unit::for_failover(world, namespace, claim);
        let (claim, (_, volume)) = unit.volumes.get_key_value(claim)?;
        Some(Self { namespace, claim, source: home(world, volume), unit })
    }

    /// Returns the groups with a volume on one of the `nodes`.
    pub fn all_on(world: &'w World, nodes: &BTreeSet<String>) -> Vec<Self> {
        let mut groups: Vec<Self> = Vec::new();
        for claim in world.claims.iter() {
            let ns = namespace(&claim.metadata);
            let claim = name(&claim.metadata);
            let is_covered =
                groups.iter().any(|group| group.namespace == ns && group.unit.volumes.contains_key(claim));
            if !is_covered {
                groups.extend(Self::of(world, ns, claim).filter(|group| nodes.contains(group.source)));
            }
        }
        groups
    }

    /// Returns the StatefulSets and Deployments that mount any of the volumes, that of the replica first.
    pub fn workloads(&self, world: &'w World) -> Vec<Workload<'w>> {
        policy::workloads(world, self.namespace, &self.unit)
    }

    /// Returns whether the volumes need a failed disk of the source.
    pub fn has_failed_disk(&self, world: &World) -> bool {
        stop::has_failed_disk(world, &self.unit, self.source)
    }

    /// Returns whether a pod with a volume of the source has been started on another node, which is not lost.
    fn has_unfenced_pod(&self, world: &World) -> bool {
        let stranded = self.unit.volumes.iter().filter(|(_, (_, volume))| home(world, volume) == self.source);
        let mut pods = stranded.flat_map(|(claim, _)| pods_using_claim(world, self.namespace, claim));
        pods.any(|pod| {
            plan_core::pods::phase(pod) == "Running"
                && node_name(pod).is_some_and(|node| node != self.source && !is_lost(world, node))
        })
    }

    /// Returns whether the source may still write. It would diverge from the promoted copies, and lose those writes.
    fn may_write(&self, world: &World, trigger: Trigger) -> bool {
        let is_source_lost = is_lost(world, self.source);
        let source = world.nodes.get("", self.source);
        if trigger == Trigger::Manual {
            // The promotion requires of a Ready node that a volume is missing, or that a disk has failed.
            let responds = source.is_some_and(|node| is_ready(node) && !is_out_of_service(node));
            return !(is_source_lost || responds || stop::is_complete(world, &self.unit, self.source));
        }
        let has_failed = is_source_lost || (trigger == Trigger::Automatic && self.has_failed_disk(world));
        // The deletion of a Node does not prove that its pods have stopped.
        !has_failed || source.is_none() || self.has_unfenced_pod(world)
    }

    /// Returns the time after which none of the volumes can have been written.
    fn last_write(&self, world: &World, now: Timestamp) -> Timestamp {
        // The time that the whole site was down loses no writes.
        let seen =
            if is_lost(world, self.source) { last_seen(world, self.source).unwrap_or(now) } else { now };
        let volumes = self.unit.volumes_on(world, self.source);
        volumes.map(|volume| stop::last_write(world, volume).unwrap_or(seen)).max().unwrap_or(seen).min(seen)
    }

    fn copies(&self, world: &'w World) -> impl Iterator<Item = &'w StandbyCopy> {
        self.unit.volumes.values().filter_map(|(_, volume)| standby::of_volume(world, volume))
    }
}

/// Decides whether a group continues with its standby copies.
pub fn decide<'w>(world: &'w World, group: &Group<'w>, trigger: Trigger, now: Timestamp) -> Decision<'w> {
    let Group { claim, source, unit, .. } = group;
    if group.may_write(world, trigger) {
        return Decision::Keep;
    }
    // The surviving server may have missed a move or a later sync. Its StandbyCopy would then name an older copy than
    // the newest.
    if unit.volumes.values().any(|(_, volume)| Location::of(volume).doubt == Some(Doubt::Reset)) {
        return Decision::AwaitNodes;
    }
    // A promoted copy would outrank the backups with which a takeover has yet to compare it.
    if trigger == Trigger::Automatic && unit.volumes.values().any(|(claim, _)| missed::is_uncompared(claim)) {
        return Decision::AwaitNodes;
    }
    let copy =
        standby::of_volume(world, unit.volumes[claim].1).filter(|copy| !is_lost(world, &copy.spec.node_name));
    // A replica without a sync time is an incomplete first copy.
    let Some((copy, synced)) = copy.and_then(|copy| Some((copy, copy.sync_time()?))) else {
        return Decision::Refuse(Refusal::NoCopy((*claim).to_owned()));
    };
    let node = &*copy.spec.node_name;
    // A promotion is never taken back. Promoting only some volumes would leave the pod's data on two nodes.
    if let Some(claim) = unit.claim_without_copy_on(world, node) {
        return Decision::Refuse(Refusal::NoCopy(claim.to_owned()));
    }
    let synced = group.copies(world).filter_map(StandbyCopy::sync_time).fold(synced, Timestamp::min);
    let refusal = match trigger {
        Trigger::Manual => None,
        Trigger::Automatic => refuse_automatic(world, group, synced, now),
        // A promoted primary can be behind its replicas, which have the newer writes.
        Trigger::Takeover => {
            let set =
                unit.replica.map(|(set, _)| set).filter(|set| !promotes(world, Workload::StatefulSet(set)));
            set.and_then(replication_warning).map(Refusal::Replicated)
        }
    };
    match refusal {
        Some(refusal) => Decision::Refuse(refusal),
        None => {
            let obstacle = world.nodes.get("", node).and_then(|node| unit.check_promotion(world, node).err());
            // A failed disk may work again at any moment, and the pods may have volumes on other disks.
            if is_lost(world, source)
                || !group.has_failed_disk(world)
                || stop::is_complete(world, unit, source)
            {
                Decision::Promote { node, synced, obstacle }
            } else {
                Decision::StopPods { obstacle }
            }
        }
    }
}

fn refuse_automatic(world: &World, group: &Group<'_>, synced: Timestamp, now: Timestamp) -> Option<Refusal> {
    if !policy::is_enabled(world, group) {
        return Some(Refusal::NotEnabled);
    }
    // A node that could name itself would attract the pods and their Secrets.
    if group.copies(world).any(standby::is_found) {
        return Some(Refusal::Unrecorded);
    }
    // The restore continues when the node returns, and the copies have the data that the user wanted to replace.
    if group.copies(world).any(|copy| copy.status.predates_restore)
        || group.unit.volumes.values().any(|(claim, _)| held_by(claim).is_some())
    {
        return Some(Refusal::PredatesRestore);
    }
    // After an orderly shutdown, the last writes are intact on a node that is likely to return. Only the user may
    // give them up. A failed disk gets no final sync, and its writes may not be intact.
    if !group.has_failed_disk(world)
        && group.copies(world).any(|copy| shutdown::lacks_final_sync(world, copy))
    {
        return Some(Refusal::MissedFinalSync);
    }
    // After a final sync the copies lack nothing, however old they are, unless the node has run again since.
    let may_have_run =
        world.leases.get(LEASE_NAMESPACE, group.source).is_some_and(|lease| has_later_contact(lease));
    if !may_have_run && group.copies(world).all(|copy| copy.status.final_sync.is_some()) {
        return None;
    }
    let last_write = group.last_write(world, now);
    let is_impossible = |time: Timestamp| {
        standby::age(time, now).is_none() || time.duration_since(last_write) > MAX_SYNC_AFTER_LAST_WRITE
    };
    if group.copies(world).filter_map(StandbyCopy::sync_time).any(is_impossible) {
        return Some(Refusal::UnknownAge);
    }
    let age = last_write.duration_since(synced).max(SignedDuration::ZERO).unsigned_abs();
    let interval = group.copies(world).map(StandbyCopy::interval).min().unwrap_or_default();
    let limit = match policy::max_age(&group.workloads(world)) {
        Ok(limit) => {
            limit.unwrap_or_else(|| default_max_age(interval, fence_timeout_of(world, group.source)))
        }
        Err(invalid) => return Some(Refusal::InvalidMaxAge(invalid.to_owned())),
    };
    // Syncs may have been failing for days. Promoting then would silently lose all writes of that time.
    (age > limit).then_some(Refusal::TooOld { age, limit })
}

/// Returns the age up to which copies are promoted automatically by default. That is the age at which they count as
/// stale, unless a node that is cut off can keep writing for longer.
fn default_max_age(interval: Duration, fence_timeout: Option<SignedDuration>) -> Duration {
    let backed = fence_timeout.map(|timeout| failover_timeout(timeout) + BACKING_MARGIN).unwrap_or_default();
    interval * 2 + backed.max(standby::STALE_MARGIN).unsigned_abs()
}

#[cfg(test)]
mod tests;
