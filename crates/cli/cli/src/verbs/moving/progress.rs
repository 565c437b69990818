//! Shows the progress of a copy on one terminal line.

use std::cell::RefCell;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use apimachinery::size::format_bytes;

/// The minimum interval between redraws.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// The progress of one volume.
#[derive(Clone, Copy, Debug, Default)]
struct VolumeProgress {
    done: u64,
    total: u64,
}

/// A progress line that is redrawn in place. It prints nothing unless stderr is a terminal.
pub(super) struct Progress {
    visible: bool,
    started: Instant,
    state: RefCell<(Vec<VolumeProgress>, Instant, bool)>,
}

impl Progress {
    /// Creates a progress line for this many volumes.
    pub(super) fn new(volumes: usize) -> Self {
        let now = Instant::now();
        let state = RefCell::new((vec![VolumeProgress::default(); volumes], now, false));
        Self { visible: std::io::stderr().is_terminal(), started: now, state }
    }

    /// Records the progress of a volume.
    pub(super) fn update(&self, volume: usize, done: u64, total: u64) {
        let mut state = self.state.borrow_mut();
        state.0[volume] = VolumeProgress { done, total };
        if !self.visible || state.1.elapsed() < REFRESH_INTERVAL {
            return;
        }
        (state.1, state.2) = (Instant::now(), true);
        let (done, total) = state.0.iter().fold((0, 0), |sum, part| (sum.0 + part.done, sum.1 + part.total));
        // Ignore write errors. The escape sequence "K" erases the rest of the line.
        let _ = write!(std::io::stderr(), "\r{}\x1b[K", text(done, total, self.started.elapsed()));
    }

    /// Erases the progress line.
    pub(super) fn clear(&self) {
        if std::mem::take(&mut self.state.borrow_mut().2) {
            let _ = write!(std::io::stderr(), "\r\x1b[K");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

fn text(done: u64, total: u64, time: Duration) -> String {
    let milliseconds = time.as_millis().max(1);
    let rate = u64::try_from(u128::from(done) * 1000 / milliseconds).unwrap_or(u64::MAX);
    let remaining = Duration::from_secs(total.saturating_sub(done).div_ceil(rate.max(1)));
    format!(
        "{} of {}, {}/s, {} left",
        format_bytes(done),
        format_bytes(total),
        format_bytes(rate),
        format_duration(remaining)
    )
}

/// Formats a duration.
pub(super) fn format_duration(time: Duration) -> String {
    match time.as_secs() {
        0..10 => format!("{:.1} s", time.as_secs_f64()),
        seconds @ 10..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_has_a_rate_and_the_time_that_is_left() {
        let text = text(300 << 20, 1200 << 20, Duration::from_secs(10));
        assert_eq!(text, "300Mi of 1.2Gi, 30Mi/s, 30 s left");
        assert_eq!(format_duration(Duration::from_millis(3210)), "3.2 s");
        assert_eq!(format_duration(Duration::from_secs(7260)), "2 h 1 min");
    }
}
