//! Decides when the next sync of a copy is due.

use std::time::Duration;

use planner::World;

use super::shutdown::Source;
use super::{Relocation, RelocationPhase, StandbyCopy, StandbyCopySpec};

/// Between two syncs, the pods run for at least this many times the duration of the freeze.
const MIN_RUN_PER_FREEZE: u32 = 10;
/// The longest delay before a final sync is retried, because a machine is waiting for it.
const FINAL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The state whose change makes a sync due at once. It is cheap to compute.
#[derive(Clone, Debug, PartialEq)]
pub struct Trigger {
    spec: StandbyCopySpec,
    shutdown: Option<String>,
    relocation: Option<Relocation>,
}

/// The end of an attempt to sync.
#[derive(Clone, Copy, Debug)]
pub enum Attempt {
    /// The sync succeeded.
    Synced {
        /// The interval of the group.
        interval: Duration,
        /// The duration of the sync.
        took: Duration,
    },
    /// The sync failed or could not start, and the backoff has reached this delay.
    Failed(Duration),
}

impl Trigger {
    /// Returns the current state of a copy.
    pub fn of(world: &World, copy: &StandbyCopy) -> Self {
        Self {
            spec: copy.spec.clone(),
            shutdown: Source::of(world, copy).shutdown_id().map(str::to_owned),
            relocation: copy.status.relocation.clone().filter(|next| next.phase != RelocationPhase::Copying),
        }
    }

    /// Returns the time from the end of an attempt to the next one, unless the trigger changes.
    pub fn delay(&self, attempt: Attempt, frozen: Duration) -> Duration {
        let delay = match attempt {
            Attempt::Synced { interval, took } => interval.saturating_sub(took),
            Attempt::Failed(backoff) if self.shutdown.is_some() => backoff.min(FINAL_RETRY_DELAY),
            Attempt::Failed(backoff) => backoff.min(Duration::from_secs(self.spec.interval_seconds.max(1))),
        };
        delay.max(frozen * MIN_RUN_PER_FREEZE)
    }
}
