//! Decides whether a volume or disk is running out of bytes or inodes.

use std::time::Duration;

use apimachinery::size::format_bytes;
use apimachinery::time::human_duration;

use crate::measurements::{Level, Trend};

/// A firing alert resolves at this usage.
const RESOLVED_PERCENT: u64 = 80;
const CRITICAL_PERCENT: u64 = 95;
/// Above this usage, writes may already fail.
const FULL_PERCENT: u64 = 97;
/// How far ahead a forecast warns. A firing alert resolves beyond twice this time.
const HORIZON: Duration = Duration::from_hours(24);
/// Before this time, a forecast is only advice: a build or an import often ends long before it comes true.
const IMMINENT: Duration = Duration::from_mins(30);

/// The resource that is running out.
#[derive(Clone, Copy)]
pub(super) struct Shortage {
    pub(super) level: Level,
    pub(super) is_inodes: bool,
    /// Whether the usage is still below the threshold.
    pub(super) is_forecast: bool,
}

impl Shortage {
    /// Returns the most urgent shortage. `growth` returns the capacity that a resource reaches automatically.
    pub(super) fn find(
        bytes: Level,
        inodes: Level,
        is_firing: bool,
        growth: impl Fn(u64) -> u64,
    ) -> Option<Self> {
        let (threshold, horizon) =
            if is_firing { (RESOLVED_PERCENT, HORIZON * 2) } else { (Level::WARNING_PERCENT, HORIZON) };
        let shortages = [(inodes, true), (bytes, false)].into_iter().filter_map(|(level, is_inodes)| {
            let is_forecast = level.percent() <= threshold;
            let fills = || {
                level.full_in().is_some()
                    && Level { capacity: growth(level.capacity), ..level }
                        .full_in()
                        .is_some_and(|time| time < horizon)
            };
            // A new leader needs samples before it can end a forecast. Meanwhile the alert has the current usage.
            let is_undecided = is_firing && level.trend == Trend::Unknown && level.capacity > 0;
            (!is_forecast || is_undecided || fills()).then_some(Self { level, is_inodes, is_forecast })
        });
        shortages.max_by_key(|shortage| shortage.level.percent())
    }

    /// Returns whether this is a forecast that leaves time to see whether it holds.
    pub(super) fn is_distant(&self) -> bool {
        self.is_forecast && self.level.full_in().is_none_or(|time| time > IMMINENT)
    }

    pub(super) fn is_critical(&self) -> bool {
        self.level.percent() > CRITICAL_PERCENT
    }

    pub(super) fn is_full(&self) -> bool {
        self.level.percent() > FULL_PERCENT
    }

    /// Returns the growth per day.
    pub(super) fn rate(&self) -> u64 {
        if let Trend::Rising(per_day) = self.level.trend { per_day } else { 0 }
    }

    pub(super) fn amount(&self, amount: u64) -> String {
        if self.is_inodes { format!("{amount} inodes") } else { format_bytes(amount) }
    }

    /// Returns the sentence about `subject`.
    pub(super) fn describe(&self, subject: &str) -> String {
        let percent = self.level.percent();
        let Level { used, capacity, .. } = self.level;
        let state = if self.is_inodes {
            format!("{subject} uses {percent}% of its inodes ({used} of {capacity})")
        } else {
            format!("{subject} is {percent}% full ({} of {})", format_bytes(used), format_bytes(capacity))
        };
        match self.level.full_in().filter(|time| used < capacity && *time < HORIZON * 2) {
            Some(time) => {
                let time = human_duration(Duration::from_mins(time.as_secs().div_ceil(60).max(1)));
                format!(
                    "{state}, and will be full in about {time} at {} per hour",
                    self.amount(self.rate().div_ceil(24))
                )
            }
            None if self.is_forecast && self.level.trend == Trend::Unknown => {
                format!("{state}, and its growth is not known yet")
            }
            None => state,
        }
    }
}
