//! Decides when a protection backs up a new volume, or the result of a restore, ahead of its next scheduled time.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::namespaces::is_disposable;
use plan_core::objects::{annotation, name, namespace};
use plan_core::{World, pods};

use super::coverage::{Catalog, Reason};
use super::pace::Rest;
use super::{BackupSchedule, Phase};
use crate::clock::is_future;
use crate::restore::{Restore, RestorePhase, is_ephemeral_claim};

/// The annotation of such a Backup.
pub(super) const ANNOTATION: &str = "stead.dev/new-data";
/// The time for the other parts of an application to start, so that one backup has them all.
const DELAY: SignedDuration = SignedDuration::from_mins(1);

/// Returns whether a change of the pod can make a backup due.
pub(super) fn may_have(pod: &Pod) -> bool {
    pods::is_ready(pod) && pods::claim_names(pod).next().is_some()
}

fn created(meta: &ObjectMeta) -> Option<Timestamp> {
    meta.creation_timestamp.as_ref().map(|time| time.0)
}

/// Returns the time of the next backup for new data, in whole seconds.
pub(super) fn due(world: &World, schedule: &BackupSchedule, now: Timestamp) -> Option<Timestamp> {
    schedule.spec.protection.as_ref()?;
    let mut own = Vec::from_iter(world.backups.owned_by(&schedule.metadata));
    own.retain(|backup| created(&backup.metadata).is_some_and(|time| !is_future(time, now)));
    own.sort_by_key(|backup| created(&backup.metadata));
    // A failed one is retried.
    let last = own.pop().filter(|last| last.status.phase != Phase::Failed)?;
    // Two backups have lacked an older PVC, so a pod that keeps becoming Ready causes no further ones.
    let former = own.last().and_then(|backup| created(&backup.metadata));
    let is_covered = |ns: &str| schedule.covers(ns) && !is_disposable(world, ns);
    let catalog = Catalog::new(world, now);
    let new = world.claims.iter().filter(|claim| {
        created(&claim.metadata) >= former
            && is_covered(namespace(&claim.metadata))
            && lacks_backup(&catalog, claim)
    });
    let restores = world.restores.iter().filter(|restore| is_covered(&restore.target_namespace()));
    let times =
        new.filter_map(|claim| in_use_since(world, claim)).chain(restores.filter_map(|one| restored_at(one)));
    // A backup that was deleted while it ran stays cancelled.
    let attempted =
        created(&last.metadata).max(schedule.status.last_schedule_time.as_ref().map(|time| time.0));
    let mut due = times
        .filter(|time| Some(*time) >= attempted && !is_future(*time, now))
        .min()?
        .checked_add(DELAY)
        .ok()?;
    // Namespaces that come and go must not keep slow backups running.
    if annotation(&last.metadata, ANNOTATION).is_some() {
        due = Rest::after_last(world, schedule, now).map_or(due, |rest| rest.end.max(due));
    }
    Timestamp::from_second(due.as_second()).ok()
}

fn lacks_backup(catalog: &Catalog<'_>, claim: &PersistentVolumeClaim) -> bool {
    let is_new = |reason| matches!(reason, Reason::NeverBackedUp | Reason::NewVolume);
    !is_ephemeral_claim(claim) && catalog.all_of_claim(claim).is_err_and(|problem| is_new(problem.reason))
}

fn in_use_since(world: &World, claim: &PersistentVolumeClaim) -> Option<Timestamp> {
    let users = world.pods.mounting(namespace(&claim.metadata), name(&claim.metadata));
    users.filter_map(pods::ready_since).min()
}

/// Returns the time at which a restore has replaced data. Earlier backups would bring back what it has discarded.
fn restored_at(restore: &Restore) -> Option<Timestamp> {
    let status = &restore.status;
    let has_replaced =
        status.phase == RestorePhase::Completed && status.volumes.iter().any(|one| one.had_data);
    Some(status.last_transition_time.as_ref().filter(|_| has_replaced && !restore.spec.dry_run)?.0)
}
