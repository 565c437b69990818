//! The phase changes and retries of a Restore.

use std::time::Duration;

use backoff::Backoff;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::identity::{display_name, object_ref};
use plan_core::objects::namespace;
use plan_core::{EventType, Plan, World};

use super::{Failure, HasStatus, Next, Operation, Reason};
use crate::restore::{Restore, RestorePhase, RestoreStatus, Step, next_step};

/// The delays between attempts at a step.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// The time for which a phase is retried as long as no data has been replaced. Later ones are retried indefinitely.
const RETRY_PERIOD: Duration = Duration::from_secs(120);
/// The default of `spec.rehearsal.timeoutSeconds`.
const REHEARSAL_TIMEOUT_SECONDS: i64 = 600;

impl Operation for Restore {
    type Step = Step;

    fn has_work(&self) -> bool {
        self.has_work()
    }

    fn next_step(&self, world: &World, _now: Timestamp) -> Next<Step> {
        if self.is_running() && is_queued(self, world) {
            let progress = "waiting for an earlier rehearsal".to_owned();
            return Next::Write(self.update(|status| status.progress = progress));
        }
        Next::Run(if self.is_running() { next_step(world, self) } else { Step::CleanUp })
    }

    fn after_failure(&self, _world: &World, failure: &Failure, now: Timestamp) -> Plan {
        if !self.is_running() {
            // The message has the result, which an error of the cleanup must not replace.
            return failure.retry(&BACKOFF, Plan::default());
        }
        let message = failure.message.clone();
        let mut retries = self.status.retries;
        let may_retry = match (failure.reason, self.status.phase) {
            (reason, _) if is_fatal(reason) => false,
            (Reason::Locked, _) | (_, RestorePhase::Replacing | RestorePhase::Starting) => true,
            _ => failure.charge(&mut retries.get_or_insert_default().failing_milliseconds, RETRY_PERIOD),
        };
        if !may_retry {
            return finish(self, Some(message), now);
        }
        let plan = self.update(|status| {
            status.message = message;
            status.retries = retries;
        });
        failure.retry(&BACKOFF, plan)
    }

    /// A rehearsal is unattended, so the waits of each phase are limited.
    fn time_left(&self, step: &Step, now: Timestamp) -> Option<(Duration, String)> {
        let limit = self.spec.rehearsal.as_ref()?.timeout_seconds.unwrap_or(REHEARSAL_TIMEOUT_SECONDS);
        let subject = match step {
            Step::Wait(blocker, _) => display_name(blocker),
            Step::Start => "the workloads".to_owned(),
            Step::Test => "the command".to_owned(),
            _ => return None,
        };
        let started = self.status.last_transition_time.as_ref().map_or(now, |time| time.0);
        let left = limit.saturating_sub(now.duration_since(started).as_secs()).try_into().unwrap_or(0);
        let advice = "investigate in a copy made with --to-namespace";
        let message = format!("timed out after {limit} s waiting for {subject}: {advice}");
        Some((Duration::from_secs(left), message))
    }

    fn ends_delay(&self, _world: &World, step: &Step) -> bool {
        !self.is_running() && *step != Step::CleanUp
    }
}

/// A namespace's rehearsals run one at a time, because each may take all of its unused quota.
fn is_queued(restore: &Restore, world: &World) -> bool {
    let order = |one: &Restore| (one.metadata.creation_timestamp.clone(), one.metadata.name.clone());
    let mut all = world.restores.in_namespace(namespace(&restore.metadata));
    restore.spec.rehearsal.is_some()
        && restore.status.phase == RestorePhase::Pending
        && all
            .any(|other| other.spec.rehearsal.is_some() && other.has_work() && order(other) < order(restore))
}

/// Returns the class of any error from opening the repository. A restore that has begun may be holding PVCs.
pub fn unopened_repository(phase: RestorePhase) -> Reason {
    if phase == RestorePhase::Pending { Reason::Rejected } else { Reason::Other }
}

/// Returns whether an error ends a restore in any phase.
pub fn is_fatal(reason: Reason) -> bool {
    matches!(reason, Reason::Rejected | Reason::Denied | Reason::Damaged)
}

fn set_phase(status: &mut RestoreStatus, phase: RestorePhase, now: Timestamp) {
    status.phase = phase;
    status.last_transition_time = Some(Time(now));
    (status.message, status.progress, status.retries) = Default::default();
}

/// Returns the write that enters a phase which is not final.
pub fn enter(restore: &Restore, phase: RestorePhase, now: Timestamp) -> Plan {
    restore.update(|status| {
        set_phase(status, phase, now);
        status.replaced = phase > RestorePhase::Replacing;
        // From the first exchange to the last, the volumes are from different times.
        if phase >= RestorePhase::Replacing {
            status.volumes.iter_mut().for_each(|volume| volume.incomplete = phase == RestorePhase::Replacing);
        }
    })
}

/// Returns the writes that end a restore.
pub fn finish(restore: &Restore, error: Option<String>, now: Timestamp) -> Plan {
    let created = restore.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
    // The clock may have stepped back, and the API rejects a negative duration.
    let seconds = now.duration_since(created).as_secs().max(0);
    let (phase, reason, event_type) = match error {
        Some(_) => (RestorePhase::Failed, "Failed", EventType::Warning),
        None => (RestorePhase::Completed, "Complete", EventType::Normal),
    };
    let mut plan = restore.update(|status| {
        set_phase(status, phase, now);
        status.message = error.clone().unwrap_or_default();
        status.duration_seconds = Some(seconds);
        // A template that could not be reverted must not start on the data of another revision.
        if error.is_some()
            && restore.group_snapshot().is_some()
            && status.replaced
            && !status.reverted.is_empty()
        {
            status.volumes.iter_mut().for_each(|volume| volume.incomplete = true);
        }
    });
    if !restore.spec.dry_run {
        let message = error.unwrap_or_else(|| format!("completed in {seconds} s"));
        plan.record(&object_ref(restore), event_type, reason, message);
    }
    plan
}
