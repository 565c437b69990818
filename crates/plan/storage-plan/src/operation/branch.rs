//! The phase changes and retries of a Branch.

use std::time::Duration;

use backoff::Backoff;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::identity::object_ref;
use plan_core::{EventType, Plan, World};

use super::restore::is_fatal;
use super::{Failure, HasStatus, Next, Operation};
use crate::branch::{Branch, BranchPhase, BranchStatus, Step, next_step};

/// The delays between attempts at a step.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// The time for which a phase is retried.
const RETRY_PERIOD: Duration = Duration::from_secs(120);
/// The time for which a database may stay unready. It includes the recovery from its log.
const START_TIMEOUT: Duration = Duration::from_mins(30);

impl Operation for Branch {
    type Step = Step;

    fn has_work(&self) -> bool {
        self.has_work()
    }

    fn next_step(&self, world: &World, now: Timestamp) -> Next<Step> {
        next_step(world, self, now)
    }

    fn after_failure(&self, _world: &World, failure: &Failure, now: Timestamp) -> Plan {
        if !self.is_running() {
            // The message has the result, which an error of the cleanup must not replace.
            return failure.retry(&BACKOFF, Plan::default());
        }
        let mut retries = self.status.retries.unwrap_or_default();
        let may_retry = !is_fatal(failure.reason)
            && self.status.phase != BranchPhase::Scrubbing
            && failure.charge(&mut retries.failing_milliseconds, RETRY_PERIOD);
        if !may_retry {
            return finish(self, Some(failure.message.clone()), now);
        }
        let plan = self.update(|status| {
            status.message.clone_from(&failure.message);
            status.retries = Some(retries);
        });
        failure.retry(&BACKOFF, plan)
    }

    fn time_left(&self, step: &Step, _now: Timestamp) -> Option<(Duration, String)> {
        let Step::WaitForDatabase(database) = step else { return None };
        let minutes = START_TIMEOUT.as_secs() / 60;
        Some((
            START_TIMEOUT,
            format!("{database} was not Ready after {minutes} minutes: check that a node has room for it"),
        ))
    }
}

/// Enters a phase.
pub fn set_phase(status: &mut BranchStatus, phase: BranchPhase, now: Timestamp) {
    status.phase = phase;
    status.last_transition_time = Some(Time(now));
    (status.message, status.progress, status.retries) = Default::default();
}

/// Returns the write that enters a phase which is not final.
pub fn enter(branch: &Branch, phase: BranchPhase, now: Timestamp) -> Plan {
    branch.update(|status| set_phase(status, phase, now))
}

/// Returns the write that begins the next refresh. `describe` records its cause, unless a user has requested it.
pub fn begin(branch: &Branch, now: Timestamp, describe: impl FnOnce(&mut BranchStatus)) -> Plan {
    branch.update(|status| {
        set_phase(status, BranchPhase::Pending, now);
        status.run = status.run.wrapping_add(1);
        status.observed_refresh = branch.spec.refresh;
        (status.scheduled, status.evicted_from, status.hazards) = Default::default();
        describe(status);
    })
}

/// Returns the writes that end a refresh.
pub fn finish(branch: &Branch, error: Option<String>, now: Timestamp) -> Plan {
    let (phase, reason, event_type) = match error {
        Some(_) => (BranchPhase::Failed, "Failed", EventType::Warning),
        None => (BranchPhase::Ready, "Refreshed", EventType::Normal),
    };
    let mut plan = branch.update(|status| {
        set_phase(status, phase, now);
        status.message = error.clone().unwrap_or_default();
    });
    if !branch.spec.dry_run {
        let message = error.unwrap_or_else(|| format!("has the data of {}", branch.source()));
        plan.record(&object_ref(branch), event_type, reason, message);
    }
    plan
}
