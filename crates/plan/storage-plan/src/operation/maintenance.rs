//! Retries a BackupMaintenance. Each attempt repeats it from its start.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use backoff::Backoff;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::identity::object_ref;
use plan_core::objects::{controller_of, label, namespace};
use plan_core::{EventType, Plan, World};

use super::{Failure, HasStatus, Next, Operation, Reason};
use crate::backup::maintenance::{BackupMaintenance, BackupMaintenanceStatus as Status};
use crate::backup::{Phase, SCHEDULE_LABEL, SYSTEM_NAMESPACE, resolve_repository};
use crate::restore::{Restore, RestorePhase};

/// Keeps a status well below etcd's request limit.
const MAX_LISTED_BACKUPS: usize = 2000;
/// The delays of a recovery, which is retried without a limit.
const RECOVERY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// The time for which a lock of another program or an unreachable repository is retried.
const MANUAL_RETRY_TIMEOUT: Duration = Duration::from_secs(6);
const SCHEDULED_RETRY_TIMEOUT: Duration = Duration::from_mins(5);
/// The message of a prune while it [yields](yields_to_restore). The restore may be another namespace's.
pub const YIELDING: &str = "waiting for a restore from the repository to finish";

impl Operation for BackupMaintenance {
    type Step = ();

    fn has_work(&self) -> bool {
        !self.status.phase.is_finished()
    }

    fn next_step(&self, world: &World, now: Timestamp) -> Next<()> {
        if yields_to_restore(self, world) {
            return Next::Write(self.update(|status| {
                status.reason = Some(Reason::Queued.as_str().to_owned());
                YIELDING.clone_into(&mut status.message);
                status.progress = None;
            }));
        }
        if self.status.message == YIELDING {
            return Next::Write(self.update(|status| {
                status.reason = None;
                status.message.clear();
            }));
        }
        if self.status.start_time.is_some() {
            return Next::Run(());
        }
        Next::Write(self.update(|status| {
            status.phase = Phase::Running;
            status.start_time = Some(Time(now));
        }))
    }

    fn after_failure(&self, _world: &World, failure: &Failure, now: Timestamp) -> Plan {
        let reason = failure.reason;
        let message = failure.message.clone();
        let mut retries = self.status.retries;
        let is_scheduled = label(&self.metadata, SCHEDULE_LABEL).is_some();
        let timeout = if is_scheduled { SCHEDULED_RETRY_TIMEOUT } else { MANUAL_RETRY_TIMEOUT };
        let may_pass = reason.is_transient() || reason == Reason::Locked;
        if self.spec.recover.is_some() || reason == Reason::Queued {
            retries = None;
        } else if !may_pass
            || !failure.charge(&mut retries.get_or_insert_default().failing_milliseconds, timeout)
        {
            let reason = Some(reason.as_str().to_owned());
            return finish(self, Status { phase: Phase::Failed, reason, message, ..Status::default() }, now);
        }
        let plan = self.update(|status| {
            status.reason = (reason == Reason::Queued).then(|| reason.as_str().to_owned());
            status.message = message;
            status.progress = None;
            status.retries = retries;
        });
        if self.spec.recover.is_some() {
            return failure.retry(&RECOVERY_BACKOFF, plan);
        }
        // The jitter separates two operations that keep seeing each other's lock.
        let jitter =
            BuildHasherDefault::<DefaultHasher>::new().hash_one((&self.metadata.uid, failure.count)) % 2000;
        Plan { requeue_after: Some(SignedDuration::from_millis(1000 + jitter.cast_signed())), ..plan }
    }
}

/// Returns whether this is a prune whose exclusive lock would delay a restore. It then stops, and starts again later.
pub fn yields_to_restore(run: &BackupMaintenance, world: &World) -> bool {
    if run.spec.prune.is_none() || run.spec.is_query() {
        return false;
    }
    let location = |namespace: &str, reference: &str| {
        let repository = resolve_repository(world, namespace, reference).ok()?;
        Some(repository.spec.url.trim_end_matches('/'))
    };
    let Some(pruned) = location(namespace(&run.metadata), &run.spec.repository) else { return false };
    world.restores.iter().filter(|restore| is_urgent(restore)).any(|restore| {
        let reference = restore.spec.repository.as_deref().unwrap_or_default();
        // An administrator can restore from a repository that the namespace may not use.
        let read = location(namespace(&restore.metadata), reference)
            .or_else(|| location(SYSTEM_NAMESPACE, reference));
        read == Some(pruned)
    })
}

/// Returns whether a user waits for a restore that needs its repository. A schedule's rehearsal can wait instead.
fn is_urgent(restore: &Restore) -> bool {
    restore.is_running()
        && restore.status.phase < RestorePhase::Testing
        && restore.spec.reads_backup()
        && controller_of(&restore.metadata).is_none_or(|owner| owner.kind != "BackupSchedule")
}

/// Returns the writes that end the operation with `result`.
pub fn finish(run: &BackupMaintenance, mut result: Status, now: Timestamp) -> Plan {
    result.backups.drain(..result.backups.len().saturating_sub(MAX_LISTED_BACKUPS));
    result.start_time = run.status.start_time.clone();
    result.completion_time = Some(Time(now));
    result.conditions.clone_from(&run.status.conditions);
    let mut plan = run.update(|status| status.clone_from(&result));
    if !run.spec.is_query()
        && let Some(reason) = result.reason
    {
        plan.record(&object_ref(run), EventType::Warning, &reason, result.message);
    }
    plan
}
