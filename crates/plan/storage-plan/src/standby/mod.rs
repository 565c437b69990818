//! Standby copies: crash-consistent, asynchronous copies of volumes on another node.
//!
//! This planner selects the nodes, and creates the automatic promotions. The leader runs
//! the syncs ([`sync_group`]). **Invariant: a copy keeps its node while the volume's own node is not Ready**, because
//! it may then be the only one. A copy that can still be reached is replaced only by a complete and newer one, and is
//! never given up for space.

mod assignment;
mod failover;
pub mod schedule;
pub mod shutdown;
mod sync;
#[cfg(test)]
mod tests;

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolume;
pub use plan_core::cause::StandbyWait;
use plan_core::cause::WaitCause;
use plan_core::objects::{annotation, name, namespace};
use plan_core::storage::parameters::Parameters;
use plan_core::storage::provisioner::PROVISIONER;
use plan_core::{Key, KindName, Object, Plan, Planner, World, fencing};
pub use stead_api::standby::*;

pub use self::assignment::is_available;
pub(crate) use self::assignment::preferred_node;
pub use self::sync::{SyncGroup, commit_group, sync_group};
use crate::backup;
use crate::failover::Group;
use crate::placement::{self, home};
use crate::volume_move::Unit;

/// A copy is stale once it is older than two intervals plus this time.
pub(crate) const STALE_MARGIN: SignedDuration = SignedDuration::from_secs(60);

/// The difference between the clocks of two machines that is not taken for a step.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_secs(2);

/// The annotation of a StandbyCopy that describes a disk's report instead of a sync. It lasts until the volume's node
/// reports the volume again.
pub const FOUND: &str = "stead.dev/found-on-disk";

/// The message of a StandbyCopy that is not synced because a disk has failed.
pub const DISK_FAILED: &str = "a disk of its pod has failed";

/// The `waiting_on` reasons for StandbyCopies.
pub mod reasons {
    /// A standby copy has no node, is not complete yet, or lacks another volume of its pod.
    pub const MISSING: &str = "StandbyCopyMissing";
    /// The last sync failed or did not fit, the copy missed the final sync of a shutdown or has no record of its syncs,
    /// or it is older than two intervals plus a minute or than its limit.
    pub const STALE: &str = "StandbyCopyStale";
}

/// Returns the StandbyCopy of a PV.
pub fn of_volume<'w>(world: &'w World, volume: &PersistentVolume) -> Option<&'w StandbyCopy> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let copy = world.standby_copies.get(claim.namespace.as_ref()?, claim.name.as_ref()?)?;
    (copy.spec.volume_name == name(&volume.metadata)).then_some(&**copy)
}

/// Returns whether a copy has the annotation [`FOUND`].
pub fn is_found(copy: &StandbyCopy) -> bool {
    annotation(&copy.metadata, FOUND).is_some()
}

/// Returns whether the last sync failed because its changes did not fit.
fn is_paused(copy: &StandbyCopy) -> bool {
    let mut rejected = copy.status.rejected_nodes.iter();
    !copy.status.message.is_empty() && rejected.any(|node| node.name == copy.spec.node_name)
}

/// Returns the node that is assigned to store a PV's standby copy.
pub fn node_of<'w>(world: &'w World, volume: &PersistentVolume) -> Option<&'w str> {
    let node = &*of_volume(world, volume)?.spec.node_name;
    (!node.is_empty() && node != home(world, volume)).then_some(node)
}

/// Returns the node to which a PV's standby copy is being relocated.
pub fn next_node_of<'w>(world: &'w World, volume: &PersistentVolume) -> Option<&'w str> {
    let node = &*of_volume(world, volume)?.status.relocation.as_ref()?.node_name;
    (node != home(world, volume)).then_some(node)
}

/// Returns whether the copy on the next node is the newer one, so that the current one must not be synced again.
fn is_relocated(copy: &StandbyCopy) -> bool {
    copy.status.relocation.as_ref().is_some_and(|next| next.phase == RelocationPhase::Synced)
}

/// Returns the sync interval if the volume must have a standby copy. A copy outlives its StorageClass, which is deleted
/// and recreated to change a parameter.
pub fn interval(world: &World, volume: &PersistentVolume) -> Option<Duration> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref().and_then(|claim| claim.namespace.as_deref());
    if claim.is_some_and(|namespace| plan_core::namespaces::is_branch(world, namespace)) {
        return None;
    }
    let class = world.storage_classes.get("", volume.spec.as_ref()?.storage_class_name.as_ref()?);
    match class.filter(|class| class.provisioner == PROVISIONER).map(|class| Parameters::from_class(class)) {
        Some(Ok(parameters)) => {
            parameters.standby_interval.or_else(|| crate::protection::standby_interval(volume))
        }
        _ => of_volume(world, volume)
            .map(StandbyCopy::interval)
            .or_else(|| crate::protection::standby_interval(volume)),
    }
}

/// Returns the age of a sync, or `None` if its time is in the future, because a clock has stepped.
pub fn age(synced: Timestamp, now: Timestamp) -> Option<Duration> {
    let age = now.duration_since(synced);
    (age >= -CLOCK_TOLERANCE).then(|| age.max(SignedDuration::ZERO).unsigned_abs())
}

/// Describes the age of a sync, such as `5s old`.
pub fn describe_age(synced: Timestamp, now: Timestamp) -> String {
    match age(synced, now) {
        Some(_) => format!("{} old", apimachinery::time::human_age(synced.min(now), now)),
        None => "of unknown age, because a clock has been set back".to_owned(),
    }
}

/// Manages the StandbyCopies of a namespace. One plan covers all, so that the volumes of a group get the same node.
pub struct StandbyPlanner;

impl Planner for StandbyPlanner {
    fn name(&self) -> &'static str {
        "standby-copy-controller"
    }

    fn user(&self) -> &'static str {
        placement::USER
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[(backup::API_VERSION, "StandbyCopy")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let needing_copy = |volume: &PersistentVolume| {
            let ns = volume.spec.as_ref()?.claim_ref.as_ref()?.namespace.as_ref()?;
            let is_stopped = placement::Location::of(volume).stop_request.is_some();
            (is_stopped || of_volume(world, volume).is_some() || interval(world, volume).is_some())
                .then(|| Key::new(ns, ""))
        };
        let with_copies =
            || world.standby_copies.iter().map(|copy| Key::new(namespace(&copy.metadata), "")).collect();
        let ns = namespace(object.metadata());
        let mut keys: Vec<Key> = match object {
            Object::StandbyCopy(_) => vec![Key::new(ns, "")],
            Object::VolumeMove(found) if found.spec.promote => vec![Key::new(ns, "")],
            Object::StatefulSet(_)
            | Object::CronJob(_)
            | Object::Deployment(_)
            | Object::VolumeMove(_)
            | Object::PersistentVolumeClaim(_)
                if world.standby_copies.in_namespace(ns).next().is_some() =>
            {
                vec![Key::new(ns, "")]
            }
            Object::PersistentVolumeClaim(claim) => plan_core::storage::matching::volume_of(world, claim)
                .and_then(needing_copy)
                .into_iter()
                .collect(),
            Object::PersistentVolume(volume) => needing_copy(volume).into_iter().collect(),
            Object::StorageClass(_) => {
                world.volumes.iter().filter_map(|volume| needing_copy(volume)).collect()
            }
            Object::Node(_) => with_copies(),
            Object::Lease(lease) if fencing::is_fenced(lease) => with_copies(),
            _ => Vec::new(),
        };
        keys.dedup();
        keys
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        if !key.name.is_empty() {
            return plan;
        }
        failover::do_plan_promotions(world, &key.namespace, now, &mut plan);
        let copies = world.standby_copies.in_namespace(&key.namespace);
        let records: Vec<_> = copies
            .filter_map(|copy| {
                shutdown::record(world, copy)
                    .or_else(|| failover::record_failed_disk(world, copy))
                    .or_else(|| failover::record_restore(world, copy))
            })
            .collect();
        // Two guarded writes of one object would conflict.
        if records.is_empty() {
            assignment::do_plan_copies(world, &key.namespace, now, &mut plan);
        }
        plan.actions.extend(records);
        for copy in world.standby_copies.in_namespace(&key.namespace).map(|copy| &**copy) {
            let Some(problem) = copy.problem(world, now) else { continue };
            let reason = match problem {
                StandbyWait::NoNode | StandbyWait::FirstSync { .. } | StandbyWait::UnprotectedSibling(_) => {
                    reasons::MISSING
                }
                _ => reasons::STALE,
            };
            plan.wait(copy, copy, reason, WaitCause::Standby(problem));
        }
        plan
    }

    fn status_summary(&self, _world: &World, object: &Object, now: Timestamp) -> Option<String> {
        let Object::StandbyCopy(copy) = object else { return None };
        Some(format!("is on node {}, and is {}", copy.spec.node_name, describe_age(copy.sync_time()?, now)))
    }
}

/// The methods of [`StandbyCopy`] that planners add.
pub trait StandbyCopyExt {
    /// Returns the reason why the copy does not protect its volume as configured.
    fn problem(&self, world: &World, now: Timestamp) -> Option<StandbyWait>;
}

impl StandbyCopyExt for StandbyCopy {
    fn problem(&self, world: &World, now: Timestamp) -> Option<StandbyWait> {
        let error = self.status.message.clone();
        let ns = namespace(&self.metadata);
        if self.spec.node_name.is_empty() {
            return Some(StandbyWait::NoNode);
        }
        let Some(synced) = self.sync_time() else {
            return Some(StandbyWait::FirstSync { progress: self.status.progress, error });
        };
        if let Some(problem) = failover::failed_disk_problem(world, self, now) {
            return Some(problem);
        }
        let volume = world.volumes.get("", &self.spec.volume_name);
        let source = volume.and_then(|volume| world.nodes.get("", home(world, volume)));
        if shutdown::lacks_final_sync(world, self)
            && !source.is_some_and(|node| plan_core::nodes::is_ready(node))
        {
            return Some(StandbyWait::MissedFinalSync);
        }
        if source.is_some_and(|node| fencing::is_lost(world, name(&node.metadata)))
            && let Some(group) = Group::of(world, ns, name(&self.metadata))
            && let Some(refusal) = failover::refusal(world, &group, now)
        {
            return Some(refusal);
        }
        let Some(age) = age(synced, now) else { return Some(StandbyWait::UnknownAge) };
        if is_paused(self) {
            return Some(StandbyWait::Paused { age, node: self.spec.node_name.clone(), error });
        }
        if !error.is_empty() || age > self.interval() * 2 + STALE_MARGIN.unsigned_abs() {
            return Some(StandbyWait::Stale { age, error });
        }
        let mut siblings = Unit::for_pod_failover(world, ns, name(&self.metadata)).volumes.into_keys();
        let unprotected = siblings.find(|claim| world.standby_copies.get(ns, claim).is_none())?;
        Some(StandbyWait::UnprotectedSibling(unprotected.to_owned()))
    }
}
