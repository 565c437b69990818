//! Detects steps of the wall clock, such as a resume from suspend or a correction by NTP. Timers run on the monotonic
//! clock, so a timer for a wall-clock deadline has to be set again after a step.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

/// The longest time until a step is detected.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Smaller steps accumulate until they reach this size.
const MIN_STEP: SignedDuration = SignedDuration::from_secs(2);

/// Simultaneous readings of both clocks, from the last step.
#[derive(Default)]
pub(crate) struct StepDetector(Option<(Timestamp, Instant)>);

impl StepDetector {
    /// Takes a fresh reading of the wall clock and returns the size of the step, if there was one.
    pub(crate) fn observe(&mut self, now: Timestamp) -> Option<SignedDuration> {
        let instant = Instant::now();
        let (wall, monotonic) = *self.0.get_or_insert((now, instant));
        let step = now.duration_since(wall) - SignedDuration::try_from(instant - monotonic).ok()?;
        if step.abs() < MIN_STEP {
            return None;
        }
        self.0 = Some((now, instant));
        Some(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_step_is_reported_once_and_small_ones_accumulate() {
        let mut detector = StepDetector::default();
        let readings =
            [(0, None), (10, None), (120, Some(100)), (131, None), (142, Some(2)), (2, Some(-150))];
        for (second, step) in readings {
            let observed = detector.observe(Timestamp::from_second(second).unwrap());
            assert_eq!(observed, step.map(SignedDuration::from_secs), "at {second}");
            tokio::time::advance(Duration::from_secs(10)).await;
        }
    }
}
