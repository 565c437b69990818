//! Classifies failed steps, and measures how long an operation has been failing.

use std::time::Duration;

use backoff::Backoff;
use plan_core::Plan;

use crate::backup::{maintenance, reasons};

/// The time without a failure after which a backoff restarts.
const BACKOFF_RESET: Duration = Duration::from_secs(60);

/// The class of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The repository's object or Secret is missing or invalid, or the namespace may not use it.
    Misconfigured,
    /// The location has no repository.
    Missing,
    /// The password opens no key of the repository.
    WrongPassword,
    /// The repository has a conflicting lock.
    Locked,
    /// The repository cannot be read or written.
    Unavailable,
    /// Data in the repository is corrupt.
    Damaged,
    /// A prune names a backup that cannot be removed.
    RemovalRefused,
    /// Another operation of this cluster must finish first.
    Queued,
    /// A node disconnected, or a volume changed during its capture.
    Interrupted,
    /// The API server rejected a request as invalid or forbidden.
    Denied,
    /// Another attempt would have the same result.
    Rejected,
    /// Any other error.
    Other,
}

impl Reason {
    /// Returns the value of `status.reason`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Misconfigured => "RepositoryMisconfigured",
            Self::Missing => "RepositoryMissing",
            Self::WrongPassword => "WrongPassword",
            Self::Locked => "RepositoryLocked",
            Self::Unavailable => reasons::REPOSITORY_UNAVAILABLE,
            Self::Damaged => maintenance::reasons::DAMAGED,
            Self::RemovalRefused => maintenance::REFUSED,
            Self::Queued => "Queued",
            Self::Interrupted => "Interrupted",
            Self::Denied | Self::Rejected | Self::Other => "Error",
        }
    }

    /// Returns whether this is a fault of the repository, which another one need not have.
    pub(super) fn is_of_repository(self) -> bool {
        matches!(
            self,
            Self::Misconfigured | Self::Missing | Self::WrongPassword | Self::Unavailable | Self::Damaged
        )
    }

    /// Returns whether this is an error that may end without action by the user.
    pub(super) fn is_transient(self) -> bool {
        matches!(self, Self::Unavailable | Self::Denied | Self::Other)
    }
}

/// A failed step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The class of the error.
    pub reason: Reason,
    /// One sentence for the user.
    pub message: String,
    /// The time for which the step ran.
    pub duration: Duration,
    /// The time since the previous step, if that failed in the same way under the same leader; otherwise zero.
    pub elapsed: Duration,
    /// The number of recent failures before this one.
    pub count: u32,
}

impl Failure {
    /// Adds the elapsed time to a counter of milliseconds, and returns whether that is still below `limit`.
    pub(super) fn charge(&self, spent: &mut u64, limit: Duration) -> bool {
        *spent = spent.saturating_add(milliseconds(self.elapsed));
        *spent < milliseconds(limit)
    }

    /// Adds the delay before the next attempt to `plan`.
    pub(super) fn retry(&self, backoff: &Backoff, plan: Plan) -> Plan {
        Plan { requeue_after: Some(backoff.signed_delay(self.count)), ..plan }
    }
}

/// The recent failures of an operation under one leader. Its times are readings of a monotonic clock.
#[derive(Debug, Default)]
pub struct Streak {
    reason: Option<Reason>,
    last: Duration,
    count: u32,
}

impl Streak {
    /// Records a success. The backoff continues, because an attempt can consist of several steps.
    pub fn succeed(&mut self) {
        self.reason = None;
    }

    /// Records the failure of a step that ran from `start` to `end`.
    pub fn fail(&mut self, reason: Reason, message: String, start: Duration, end: Duration) -> Failure {
        let gap = end - self.last;
        let is_same =
            self.reason.is_some_and(|last| last == reason || last.is_transient() && reason.is_transient());
        let count = if gap < BACKOFF_RESET { self.count } else { 0 };
        *self = Self { reason: Some(reason), last: end, count: count.saturating_add(1) };
        let elapsed = if is_same { gap } else { Duration::ZERO };
        Failure { reason, message, duration: end - start, elapsed, count }
    }
}

/// Returns a duration in the unit of statuses.
pub fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
