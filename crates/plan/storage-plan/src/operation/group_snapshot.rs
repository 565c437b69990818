//! Queues and retries the attempts of a GroupSnapshot.

use std::time::Duration;

use backoff::Backoff;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use plan_core::identity::object_ref;
use plan_core::{EventType, Plan, World};

use super::{Failure, HasStatus, Next, Operation, Reason, milliseconds};
use crate::backup::Phase;
use crate::group::snapshot::sources_of;
use crate::group::{GroupSnapshot, GroupSnapshotExt, reasons};

const BACKOFF: Backoff = Backoff::uncapped(Duration::from_millis(100));
/// The number of attempts after which a snapshot fails.
const MAX_ATTEMPTS: u32 = 3;

impl Operation for GroupSnapshot {
    /// An attempt at copying these PVCs, given as pairs of node and name.
    type Step = Vec<(String, String)>;

    fn has_work(&self) -> bool {
        self.has_work()
    }

    fn next_step(&self, world: &World, _now: Timestamp) -> Next<Self::Step> {
        if self.is_queued(world) {
            return Next::Write(Plan::default());
        }
        sources_of(world, self).map_or_else(|message| Next::Fail(Reason::Rejected, message), Next::Run)
    }

    fn after_failure(&self, _world: &World, failure: &Failure, now: Timestamp) -> Plan {
        let may_retry = failure.reason == Reason::Interrupted && self.status.attempts < MAX_ATTEMPTS;
        let mut plan = self.update(|status| {
            status.message = failure.message.clone();
            status.snapshots = Vec::new();
            if !may_retry {
                status.phase = Phase::Failed;
                status.completion_time = Some(MicroTime(now));
            }
        });
        if may_retry {
            return failure.retry(&BACKOFF, plan);
        }
        plan.record(&object_ref(self), EventType::Warning, reasons::FAILED, failure.message.clone());
        plan
    }
}

/// Returns the write that completes a snapshot of the instant `time`.
pub fn complete(group: &GroupSnapshot, time: Timestamp, frozen: Duration, now: Timestamp) -> Plan {
    group.update(|status| {
        status.phase = Phase::Completed;
        status.completion_time = Some(MicroTime(now));
        status.snapshot_time = Some(Time(time));
        status.frozen_milliseconds = milliseconds(frozen);
        status.message.clear();
    })
}
