//! The passing of time, in seconds.
//!
//! The clock jumps to the next timer. Nothing else changes in between, so of the writes, renewals, contacts and syncs
//! of that time only the last ones are played.

use jiff::{SignedDuration, Timestamp};

use crate::disk::Run;
use crate::site::Site;

/// The sync interval, which is the default. Periodic syncs happen at its multiples.
pub(crate) const INTERVAL: i64 = 30;
/// The time without a step after which the cluster is at rest. It exceeds every timeout, and the age limit of a copy.
const QUIET_TIME: i64 = 200;
/// A rest ends just before a multiple of this time, when the standby copy is oldest. Sequences that differ only in the
/// time that they took then lead to the same decisions.
const ROUND: i64 = 10 * INTERVAL;

/// The error of a hardware clock in local time.
const CLOCK_ERROR: i64 = 8 * 3600;

pub(crate) fn timestamp(second: i64) -> Timestamp {
    Timestamp::from_second(second).expect("a time")
}

pub(crate) fn duration(seconds: i64) -> SignedDuration {
    SignedDuration::from_secs(seconds)
}

/// Rounds up.
pub(crate) fn seconds(duration: SignedDuration) -> i64 {
    duration.as_secs() + i64::from(duration.subsec_nanos() > 0)
}

#[derive(Clone, Copy)]
pub(crate) struct Clock {
    pub(crate) now: i64,
    /// The time at which the cluster is at rest, unless it takes another step.
    rest: i64,
    next_timer: i64,
}

impl Clock {
    pub(crate) fn new() -> Self {
        let mut clock = Self { now: ROUND, rest: 0, next_timer: 0 };
        clock.record_activity();
        clock
    }

    /// Returns the time that a machine's clock puts on a copy. It is hours off, and steps the other way in each round.
    pub(crate) fn wrong_time(&self, machine: usize) -> i64 {
        let is_ahead = (self.now / ROUND + machine as i64) % 2 == 0;
        self.now + if is_ahead { CLOCK_ERROR } else { -CLOCK_ERROR }
    }

    pub(crate) fn record_activity(&mut self) {
        self.rest = ((self.now + QUIET_TIME) / ROUND + 1) * ROUND - 1;
    }

    pub(crate) fn is_at_rest(&self) -> bool {
        self.now >= self.rest
    }

    pub(crate) fn clear_timers(&mut self) {
        self.next_timer = self.rest;
    }

    /// Returns whether `time` has come, and otherwise sets a timer.
    pub(crate) fn is_due(&mut self, time: i64) -> bool {
        self.set_timer(time);
        time <= self.now
    }

    pub(crate) fn set_timer(&mut self, time: i64) {
        if time > self.now {
            self.next_timer = self.next_timer.min(time);
        }
    }
}

impl Site {
    pub(crate) fn wait_for_timer(&mut self) {
        self.set_deadline_timers();
        let until = self.clock.next_timer;
        let last_sync = until - until % INTERVAL;
        let syncing = self.leaders().filter(|leader| self.is_sync_due(leader, last_sync));
        if !syncing.is_empty() {
            self.advance(last_sync);
            for leader in syncing {
                self.repeat_sync(leader);
            }
        }
        self.advance(until);
    }

    /// Lets the pods write for a second, in which the cluster takes no step.
    pub(crate) fn pass_second(&mut self) {
        self.advance(self.clock.now + 1);
        self.enforce_deadlines();
    }

    fn advance(&mut self, until: i64) {
        if until > self.clock.now {
            for node in self.writers().filter(|node| !self.machines[node].disk.has_failed) {
                let machine = &mut self.machines[node];
                let run = Run { node, from: machine.pod.expect("a pod").started, until };
                for slot in &mut machine.disk.slots {
                    slot.volume.as_mut().expect("a running pod has its volume").write(run);
                }
                self.facts.acknowledged.write(run);
            }
            self.extend_deadlines(until);
            self.clock.now = until;
        }
        self.replicate();
    }
}
