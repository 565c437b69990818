//! Stops the pods of a failed disk, whose node is not lost, so that their standby copies can be promoted.
//!
//! Nothing can be recorded on that disk, so all steps are in the API:
//!
//! 1. The node reports the failure ([`disk_failure`]). It mounts no volume of the disk while the report lasts.
//! 2. If a promotion can follow, the leader puts a request on the PV of each volume that the pods have on that node.
//! 3. The node starts no container with such a volume, kills the running ones, and reports its [`confirmations`].
//! 4. The promotion replaces the PVs' locations, which ends the requests. Otherwise the leader withdraws them.
//!
//! **Invariant: the writes of step 4 are conditional on the same PV, so the pods never start again on a volume that is
//! promoted.** A node starts no pod before it has read the PVs, so a request outlasts a reboot.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::fencing::{LEASE_NAMESPACE, has_later_contact};
use plan_core::nodes::CLOCK_SKEW;
use plan_core::objects::{annotation, guarded_patch, name};
use plan_core::storage::capacity::StorageReport;
use plan_core::storage::disk_failure::{self, StopConfirmation};
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::{disk, disk_error};
use plan_core::{Action, World};
use serde_json::json;

use crate::placement::{Location, MountError, home, stop_annotations};
use crate::volume_move::Unit;

/// Returns the volumes whose pods `node` must stop.
pub fn requested<'w>(world: &'w World, node: &'w str) -> impl Iterator<Item = &'w PersistentVolume> {
    let volumes = world.volumes.iter().map(|volume| &**volume);
    volumes.filter(move |volume| Location::of(volume).stop_request.is_some() && home(world, volume) == node)
}

/// Checks that a container may start with a volume, also in a pod that has mounted it already.
///
/// # Errors
///
/// Fails while a request lasts.
pub fn check_start(volume: &PersistentVolume) -> Result<(), MountError> {
    match Location::of(volume).stop_request {
        Some(_) => Err(MountError::Stopped(name(&volume.metadata).to_owned())),
        None => Ok(()),
    }
}

/// Checks that the API no longer has a failure of the volume's disk. The leader would take the time of that failure
/// for the last possible write.
///
/// # Errors
///
/// Fails while the node's report has one, even if the disk has been repaired.
pub fn check_disk(world: &World, volume: &PersistentVolume) -> Result<(), MountError> {
    let Some((_, failure)) = disk_failure::of_volume(world, volume) else { return Ok(()) };
    let problem = failure.describe(disk(volume));
    Err(MountError::DiskFailed { volume: name(&volume.metadata).to_owned(), problem })
}

/// Returns the node's confirmations for the volumes that no process uses. `stopped` must be the PVs as they were before
/// the processes were looked for, so that no later request is confirmed.
pub fn confirmations<'v>(
    world: &World,
    stopped: impl IntoIterator<Item = &'v PersistentVolume>,
    now: Timestamp,
) -> BTreeMap<String, StopConfirmation> {
    let confirm = |volume: &PersistentVolume| {
        let new = StopConfirmation { request: Location::of(volume).stop_request?, time: now };
        Some((name(&volume.metadata).to_owned(), confirmation(world, volume).unwrap_or(new)))
    };
    stopped.into_iter().filter_map(confirm).collect()
}

/// Returns the reported confirmation of the PV's current request.
pub fn confirmation(world: &World, volume: &PersistentVolume) -> Option<StopConfirmation> {
    let request = Location::of(volume).stop_request?;
    let report = StorageReport::of(world.nodes.get("", home(world, volume))?)?;
    report.stopped_volumes.get(name(&volume.metadata)).copied().filter(|found| found.request == request)
}

/// Returns whether the disk of a volume has failed. Once its pods are being stopped, that includes a disk that is
/// unmounted, as after a reboot.
fn is_on_failed_disk(world: &World, volume: &PersistentVolume) -> bool {
    disk_failure::of_volume(world, volume).is_some()
        || (Location::of(volume).stop_request.is_some() && disk_error(world, volume).is_some())
}

/// Returns whether a volume's disk has failed, or that of its node's data directory, which has the containers' files
/// and the records of moves.
pub(crate) fn needs_failed_disk(world: &World, volume: &PersistentVolume) -> bool {
    let node = world.nodes.get("", home(world, volume));
    is_on_failed_disk(world, volume) || node.is_some_and(|node| disk_failure::of_disk(node, None).is_some())
}

/// Returns whether a unit's volumes on `node` need a failed disk.
pub(crate) fn has_failed_disk(world: &World, unit: &Unit<'_>, node: &str) -> bool {
    unit.volumes_on(world, node).any(|volume| needs_failed_disk(world, volume))
}

/// Returns whether a unit's volumes on `node` must not be synced. A failed disk may return data that it never stored,
/// and a promotion needs the copies as they are.
pub(crate) fn prevents_sync(world: &World, unit: &Unit<'_>, node: &str) -> bool {
    let mut volumes = unit.volumes_on(world, node);
    volumes.any(|volume| Location::of(volume).stop_request.is_some() || is_on_failed_disk(world, volume))
}

/// Returns whether a unit needs a failed disk of `node`, which has stopped the pods of all its volumes.
pub(crate) fn is_complete(world: &World, unit: &Unit<'_>, node: &str) -> bool {
    has_failed_disk(world, unit, node)
        && unit.volumes_on(world, node).all(|volume| confirmation(world, volume).is_some())
}

/// Returns the time after which a volume cannot have been written, if a failure or a stop proves one.
pub(super) fn last_write(world: &World, volume: &PersistentVolume) -> Option<Timestamp> {
    let node = home(world, volume);
    // Both times come from the node's own clock.
    if annotation(&world.nodes.get("", node)?.metadata, CLOCK_SKEW).is_some() {
        return None;
    }
    // A node without contact could not have reported that the disk was repaired.
    let is_outdated = world.leases.get(LEASE_NAMESPACE, node).is_some_and(|lease| has_later_contact(lease));
    let stopped = confirmation(world, volume).map(|confirmation| confirmation.time);
    let failure =
        if is_outdated && stopped.is_none() { None } else { disk_failure::of_volume(world, volume) };
    failure.map(|(_, failure)| failure.since).into_iter().chain(stopped).min()
}

/// Returns the writes after which exactly the `wanted` PVs of a namespace have a request.
pub(crate) fn update_requests(
    world: &World,
    ns: &str,
    wanted: &BTreeSet<&str>,
    now: Timestamp,
) -> Vec<Action> {
    let volumes = world.claims.in_namespace(ns).filter_map(|claim| volume_of(world, claim));
    let updates = volumes.filter_map(|volume| {
        let location = Location::of(volume);
        let is_wanted = wanted.contains(name(&volume.metadata));
        (is_wanted != location.stop_request.is_some()).then(|| {
            let annotations = stop_annotations(&location, is_wanted.then_some(now));
            guarded_patch(volume, json!({"metadata": {"annotations": annotations}}))
        })
    });
    updates.collect()
}
