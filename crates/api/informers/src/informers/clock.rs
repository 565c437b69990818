//! Keeps the times in the world consistent with the wall clock.

use jiff::{SignedDuration, Timestamp};
use parking_lot::RwLockReadGuard;
use plan_core::World;
use plan_core::autoscaling::AutoscalerStates;
use tokio::sync::watch;

use super::Informers;
use crate::clock_steps::CHECK_INTERVAL;

impl Informers {
    /// Returns the world and the time to plan it at. A clock step never separates the two.
    pub fn world_and_time(&self) -> (RwLockReadGuard<'_, World>, Timestamp) {
        self.with_time(|| self.world())
    }

    /// Subscribes to steps of the wall clock. The value is the sum of all steps so far.
    pub fn clock_steps(&self) -> watch::Receiver<SignedDuration> {
        self.clock_offset.subscribe()
    }

    /// Reads the clock, adjusts the world if it has stepped, and calls `lock` before any further adjustment.
    pub(super) fn with_time<G>(&self, lock: impl FnOnce() -> G) -> (G, Timestamp) {
        let mut detector = self.step_detector.lock();
        let now = self.clock.now();
        if let Some(step) = detector.observe(now) {
            tracing::info!("the system clock stepped by {:+.0} s", step.as_secs_f64());
            let mut world = self.write();
            world.heartbeats.shift(step);
            // Autoscalers start again as after a restart: their stabilization windows are meaningless now.
            world.autoscaling = AutoscalerStates::default();
            self.clock_offset.send_modify(|offset| *offset += step);
        }
        (lock(), now)
    }

    /// Detects steps while nothing else reads the clock.
    pub(super) async fn watch_clock(&self) {
        loop {
            self.with_time(|| ());
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}
