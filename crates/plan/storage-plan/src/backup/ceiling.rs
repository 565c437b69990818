//! Applies `spec.keepAtMost` of a BackupSchedule to all copies in its scope.
//!
//! A copy is as old as its oldest data, so the logs of a database count ([`logs`]). The planner periodically creates a
//! BackupMaintenance for each repository ([`backups`]) and one for the nodes ([`snapshots`], [`nodes`]), and derives
//! the [`findings`] from their results.
//!
//! **Invariant: a copy is removed only after the leader has seen its time pass** ([`clock`]), **and one that remains
//! beyond the ceiling is a finding.**

pub mod backups;
pub mod clock;
mod findings;
pub mod logs;
pub mod nodes;
mod plan;
pub mod snapshots;
#[cfg(test)]
mod tests;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::World;
use plan_core::namespaces::is_self_or_namespace_terminating;
use plan_core::objects::namespace;
use plan_core::recovery::Purpose;
pub use stead_api::backup::ceiling::*;

pub use self::findings::{Exceeded, exceeded, versioned_repositories};
pub use self::plan::{CeilingPlanner, previous_result, runs};
use super::{BackupSchedule, SYSTEM_NAMESPACE};

/// The number of copies in each list of a result.
const MAX_LISTED: usize = 500;

/// The reasons for which a ceiling needs attention.
pub mod reasons {
    /// A copy has data that is older than `spec.keepAtMost` of a BackupSchedule allows.
    pub const EXCEEDED: &str = "CeilingExceeded";
}

/// A ceiling at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ceiling {
    /// The greatest age of any data.
    pub limit: SignedDuration,
    /// The namespace, or `None` for the cluster.
    pub scope: Option<String>,
    /// Copies with data from before this time are removed.
    pub before: Timestamp,
}

impl Ceiling {
    /// Returns the ceiling of a schedule, if it has one.
    pub fn of(schedule: &BackupSchedule, now: Timestamp) -> Option<Self> {
        let limit = parse(schedule.spec.keep_at_most.as_deref()?)?;
        let gaps = clock::gaps(schedule, limit, now);
        Some(Self {
            limit,
            scope: scope(namespace(&schedule.metadata), schedule.spec.all_namespaces),
            before: clock::count_back(&gaps, lifetime(limit), now),
        })
    }

    /// Returns the ceiling that a BackupMaintenance in `namespace` requests.
    pub fn requested(spec: &CeilingSpec, namespace: &str, now: Timestamp) -> Option<Self> {
        let limit = parse(&spec.keep_at_most)?;
        // The clock may have been set back since the request.
        let latest = clock::count_back(&[], lifetime(limit), now);
        let before = spec.before.as_ref().map_or(latest, |before| before.0.min(latest));
        Some(Self { limit, scope: scope(namespace, spec.all_namespaces), before })
    }

    /// Returns whether it applies to the copies of a namespace.
    pub fn covers(&self, namespace: &str) -> bool {
        self.scope.as_deref().is_none_or(|scope| scope == namespace)
    }
}

fn scope(namespace: &str, all_namespaces: bool) -> Option<String> {
    (!all_namespaces || namespace != SYSTEM_NAMESPACE).then(|| namespace.to_owned())
}

/// Returns whether the ceiling of a schedule may remove anything. Suspending a schedule keeps the copies, for example
/// during an investigation.
pub fn is_enforced(world: &World, schedule: &BackupSchedule) -> bool {
    !schedule.spec.suspend
        && Purpose::of(world) == Purpose::Production
        && !is_self_or_namespace_terminating(world, &schedule.metadata)
}

/// Returns the time before the ceiling at which a copy is removed, so that it is gone when it reaches the ceiling.
fn margin(limit: SignedDuration) -> SignedDuration {
    (limit / 30).min(SignedDuration::from_hours(24)).max((limit / 4).min(SignedDuration::from_hours(2)))
}

/// Returns the age at which a copy is removed.
pub fn lifetime(limit: SignedDuration) -> SignedDuration {
    limit - margin(limit)
}

/// Returns the time between two applications of a ceiling. The rest of the margin is for the removal itself.
fn interval(limit: SignedDuration) -> SignedDuration {
    margin(limit) / 2
}

/// Collects the result of one application.
#[derive(Debug)]
pub struct Tally {
    result: CeilingResult,
    /// The number of copies that were removed or made smaller.
    pub removed: usize,
    /// The number of copies that have reached the ceiling and remain.
    pub kept: usize,
}

impl Tally {
    /// Begins at this time. Later copies have no older data, unless they copy a counted one.
    pub fn new(now: Timestamp) -> Self {
        Self {
            result: CeilingResult { oldest: Some(Time(now)), ..CeilingResult::default() },
            removed: 0,
            kept: 0,
        }
    }

    /// Counts data that remains only because its time has not come, or that could not be examined.
    pub fn stays(&mut self, time: Timestamp) {
        self.result.oldest = self.result.oldest.take().map(|oldest| Time(oldest.0.min(time)));
    }

    /// Counts a copy that is removed or made smaller.
    pub fn remove(&mut self, name: String, time: Timestamp, message: impl Into<String>) {
        self.removed += 1;
        if self.result.removed.len() < MAX_LISTED {
            let copy =
                AgedCopy { name, time: Some(Time(time)), message: message.into(), command: String::new() };
            self.result.removed.push(copy);
        }
    }

    /// Counts a copy that remains. `command` has the arguments of `stead`.
    pub fn keep(
        &mut self,
        name: String,
        time: Option<Timestamp>,
        message: impl Into<String>,
        command: String,
    ) {
        self.kept += 1;
        self.result.kept.push(AgedCopy { name, time: time.map(Time), message: message.into(), command });
    }

    /// Returns the result, with the oldest of the remaining copies first.
    pub fn finish(mut self) -> CeilingResult {
        self.result.kept.sort_by_key(|copy| copy.time.as_ref().map(|time| time.0));
        self.result.kept.truncate(MAX_LISTED);
        self.result
    }
}
