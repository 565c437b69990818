//! Decides when the next sync of a copy is due, and what its result changes in the status.

use std::time::Duration;

use backoff::Backoff;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use plan_core::objects::{name, namespace};
use plan_core::{Plan, World};

use super::shutdown::Source;
use super::{Relocation, RelocationPhase, StandbyCopy, StandbyCopySpec, StandbyCopyStatus};
use crate::operation::{Failure, HasStatus, Next, Operation, milliseconds};
use crate::restore::held_by;
use crate::volume_move::RejectedNode;

/// The delays after a sync that failed.
pub const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// The delay after a sync that could not start. Its obstacles are too costly to evaluate at every change of the world.
pub const BLOCKED_DELAY: Duration = Duration::from_secs(1);
/// Between two syncs, the pods run for at least this many times the duration of the freeze.
const MIN_RUN_PER_FREEZE: u32 = 10;
/// A sync that did not fit waits this many times its duration, because each attempt writes until the disk is too full.
const PAUSE_PER_ATTEMPT: u32 = 10;
const MAX_PAUSE: Duration = Duration::from_mins(5);
/// The longest delay before a final sync is retried, because a machine is waiting for it.
const FINAL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The state whose change makes a sync due at once. It is cheap to compute.
#[derive(Clone, Debug, PartialEq)]
pub struct Trigger {
    spec: StandbyCopySpec,
    shutdown: Option<String>,
    relocation: Option<Relocation>,
    /// Whether a restore holds the volume.
    is_held: bool,
}

impl Trigger {
    /// Returns the current state of a copy.
    pub fn of(world: &World, copy: &StandbyCopy) -> Self {
        let claim = world.claims.get(namespace(&copy.metadata), name(&copy.metadata));
        Self {
            spec: copy.spec.clone(),
            shutdown: Source::of(world, copy).shutdown_id().map(str::to_owned),
            relocation: copy.status.relocation.clone().filter(|next| next.phase != RelocationPhase::Copying),
            is_held: claim.is_some_and(|claim| held_by(claim).is_some()),
        }
    }
}

impl Operation for StandbyCopy {
    type Step = Trigger;

    fn has_work(&self) -> bool {
        !self.spec.node_name.is_empty()
    }

    fn next_step(&self, world: &World, _now: Timestamp) -> Next<Trigger> {
        Next::Run(Trigger::of(world, self))
    }

    fn after_failure(&self, world: &World, failure: &Failure, _now: Timestamp) -> Plan {
        let retry = BACKOFF.delay(failure.count);
        let delay = match Source::of(world, self).shutdown_id() {
            Some(_) => retry.min(FINAL_RETRY_DELAY),
            None if super::is_paused(self) => {
                retry.min(self.interval()).max((failure.duration * PAUSE_PER_ATTEMPT).min(MAX_PAUSE))
            }
            None => retry.min(self.interval()),
        };
        let frozen = Duration::from_millis(self.status.frozen_milliseconds);
        let actions = self.update(|status| status.message.clone_from(&failure.message)).actions;
        Plan { actions, ..next_sync(delay, frozen) }
    }

    fn ends_delay(&self, world: &World, step: &Trigger) -> bool {
        Trigger::of(world, self) != *step
    }
}

/// Returns the plan that waits for `delay`, or longer after a long freeze.
pub fn next_sync(delay: Duration, frozen: Duration) -> Plan {
    Plan { requeue_after: delay.max(frozen * MIN_RUN_PER_FREEZE).try_into().ok(), ..Plan::default() }
}

/// Records the end of a sync: its time and its shutdown, or the message of its error.
pub fn record_sync(
    status: &mut StandbyCopyStatus,
    result: Result<(Timestamp, Option<String>), String>,
    frozen: Duration,
) {
    status.progress = None;
    status.frozen_milliseconds = milliseconds(frozen);
    match result {
        Ok((time, shutdown)) => {
            status.sync_time = Some(MicroTime(time));
            status.final_sync = shutdown;
            status.predates_restore = false;
            status.message.clear();
        }
        Err(message) => status.message = message,
    }
}

/// Records that `node` lacks the space for the copy, or with `None` that it no longer does.
pub fn record_space(status: &mut StandbyCopyStatus, node: &str, error: Option<String>, now: Timestamp) {
    let entry =
        error.map(|message| RejectedNode { name: node.to_owned(), message, time: Some(MicroTime(now)) });
    status.rejected_nodes.retain(|known| known.name != node);
    status.rejected_nodes.extend(entry);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::Reason;
    use crate::volume_move::tests::{Cluster, NOW};

    #[test]
    fn failed_sync_is_retried_within_the_interval_unless_it_froze_the_pods_for_long() {
        let world = Cluster::new(&["data"]).world();
        let mut copy = StandbyCopy::default();
        copy.spec.interval_seconds = 5;
        for (count, frozen, expected) in [(0, 0, 250), (20, 250, 5000), (0, 2000, 20_000)] {
            record_sync(&mut copy.status, Err(String::new()), Duration::from_millis(frozen));
            let failure = Failure {
                reason: Reason::Other,
                message: Default::default(),
                duration: Default::default(),
                elapsed: Default::default(),
                count,
            };
            let plan = copy.after_failure(&world, &failure, NOW);
            assert_eq!(plan.requeue_after.unwrap().as_millis(), expected);
        }
    }

    #[test]
    fn long_sync_that_did_not_fit_is_repeated_rarely() {
        let world = Cluster::new(&["data"]).world();
        let mut copy = StandbyCopy::default();
        copy.spec.interval_seconds = 5;
        copy.spec.node_name = "b".to_owned();
        record_sync(&mut copy.status, Err("full".to_owned()), Duration::ZERO);
        for (is_full, seconds, expected) in [(false, 8, 5), (true, 0, 5), (true, 8, 80), (true, 3600, 300)] {
            record_space(&mut copy.status, "b", is_full.then(String::new), NOW);
            let duration = Duration::from_secs(seconds);
            let failure = Failure {
                reason: Reason::Other,
                message: String::new(),
                duration,
                elapsed: duration,
                count: 20,
            };
            assert_eq!(copy.after_failure(&world, &failure, NOW).requeue_after.unwrap().as_secs(), expected);
        }
    }
}
