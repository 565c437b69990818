//! Queues and retries the attempts of a Backup.

use std::time::Duration;

use backoff::Backoff;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use plan_core::identity::object_ref;
use plan_core::nodes::is_out_of_service;
use plan_core::objects::{name, namespace};
use plan_core::{EventType, Plan, World};

use super::{Failure, HasStatus, Next, Operation, RECONNECT_TIMEOUT, Reason, milliseconds};
use crate::backup::{Backup, BackupExt, BackupStatus, Phase, Retries, pair, resolve_repository};

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
/// The time for which an unavailable repository is retried.
const RETRY_PERIOD: Duration = Duration::from_secs(20);
/// An attempt that ran this long has made progress, and starts a new retry period.
const LONG_ATTEMPT: Duration = Duration::from_secs(600);
/// The time for which a backup waits for a prune.
const LOCK_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// The limit that ends a backup which keeps crashing the leader.
pub(crate) const MAX_ATTEMPTS: u32 = 30;
/// The number of interruptions after which a backup is stored as partial.
const MAX_INTERRUPTIONS: u32 = 3;
/// The time for which a backup waits for running restores. The PVCs that they still hold then make it partial.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(600);

/// One attempt at storing the backup.
#[derive(Clone, Debug, PartialEq)]
pub struct Attempt {
    /// The write that counts the attempt before it starts.
    pub start: Plan,
    /// The name of the BackupRepository.
    pub repository: String,
    /// Whether an interruption fails the attempt instead of leaving gaps.
    pub may_repeat: bool,
}

impl Operation for Backup {
    type Step = Attempt;

    fn has_work(&self) -> bool {
        !self.status.phase.is_finished()
    }

    fn next_step(&self, world: &World, now: Timestamp) -> Next<Attempt> {
        let status = &self.status;
        let retries = self.status.retries.unwrap_or_default();
        let requested = resolve_repository(world, namespace(&self.metadata), &self.spec.repository);
        let repository = match (pair::preferred_fallback(world, self), requested) {
            (Some(second), _) => second.to_owned(),
            _ if !status.repository.is_empty() => status.repository.clone(),
            (_, Ok(found)) => name(&found.metadata).to_owned(),
            (_, Err(error)) => return Next::Fail(Reason::Misconfigured, error.to_string()),
        };
        if let Some(other) = self.queued_behind(world) {
            let message = format!("waiting for backup/{other} to finish");
            return Next::Write(report(self, Reason::Queued, message, status.retries));
        }
        if retries.queued_milliseconds < milliseconds(RESTORE_TIMEOUT)
            && let Some(message) = self.restore_wait_message(world)
        {
            return Next::Fail(Reason::Queued, message);
        }
        let attempts = status.attempts + u32::from(status.reason != Reason::Locked.as_str());
        if attempts > MAX_ATTEMPTS {
            let message =
                format!("the backup was interrupted {MAX_ATTEMPTS} times: check the log of the leader");
            return Next::Fail(Reason::Rejected, message);
        }
        let start = self.update(|status| {
            status.phase = Phase::Running;
            status.attempts = attempts;
            status.repository = repository.clone();
            status.start_time.get_or_insert(Time(now));
        });
        Next::Run(Attempt { start, repository, may_repeat: retries.interruptions < MAX_INTERRUPTIONS })
    }

    fn after_failure(&self, world: &World, failure: &Failure, now: Timestamp) -> Plan {
        let reason = failure.reason;
        let message = &failure.message;
        let mut retries = self.status.retries.unwrap_or_default();
        let second = pair::fallback(world, self).filter(|_| reason.is_of_repository());
        if let Some(second) = second.filter(|second| pair::is_up(world, second)) {
            return turn_to(self, second, failure);
        }
        match reason {
            Reason::Queued => _ = failure.charge(&mut retries.queued_milliseconds, RESTORE_TIMEOUT),
            Reason::Interrupted => {
                retries = Retries { interruptions: retries.interruptions + 1, ..Retries::default() }
            }
            Reason::Locked if failure.charge(&mut retries.locked_milliseconds, LOCK_TIMEOUT) => {}
            _ if reason.is_transient() && failure.duration > LONG_ATTEMPT => retries.failing_milliseconds = 0,
            _ if reason.is_transient() && failure.charge(&mut retries.failing_milliseconds, RETRY_PERIOD) => {
            }
            _ => {
                let fail = || finish(self, Phase::Failed, reason.as_str(), message, now, |_| ());
                return second.map_or_else(fail, |second| turn_to(self, second, failure));
            }
        }
        let message = if reason == Reason::Queued { message.clone() } else { format!("retrying: {message}") };
        failure.retry(&BACKOFF, report(self, reason, message, Some(retries)))
    }

    fn waits_for_node(&self, world: &World, node: &str, elapsed: Duration) -> bool {
        elapsed < RECONNECT_TIMEOUT && world.nodes.get("", node).is_some_and(|node| !is_out_of_service(node))
    }
}

/// Continues a backup in the second repository of its schedule.
fn turn_to(backup: &Backup, second: &str, failure: &Failure) -> Plan {
    let message = format!("continuing in repository {second}: {}", failure.message);
    let mut plan = backup.update(|status| {
        second.clone_into(&mut status.repository);
        status.reason = failure.reason.as_str().to_owned();
        status.message.clone_from(&message);
        status.retries = None;
    });
    plan.record(&object_ref(backup), EventType::Warning, failure.reason.as_str(), message);
    plan
}

fn report(backup: &Backup, reason: Reason, message: String, retries: Option<Retries>) -> Plan {
    backup.update(|status| {
        status.reason = reason.as_str().to_owned();
        status.message = message;
        status.retries = retries;
    })
}

/// Returns the writes that end a backup. `result` adds the details of the stored data.
pub fn finish(
    backup: &Backup,
    phase: Phase,
    reason: &str,
    message: &str,
    now: Timestamp,
    result: impl FnOnce(&mut BackupStatus),
) -> Plan {
    let mut plan = backup.update(|status| {
        status.phase = phase;
        status.reason = reason.to_owned();
        status.message = message.to_owned();
        status.completion_time = Some(MicroTime(now));
        status.progress = None;
        status.retries = None;
        result(status);
    });
    let event_type = if phase == Phase::Completed { EventType::Normal } else { EventType::Warning };
    plan.record(&object_ref(backup), event_type, reason, message.to_owned());
    plan
}
