//! Retention policies, with the meaning of restic's `--keep-*` options. Periods are calendar periods in UTC.
//!
//! **Invariant: a step of the clock does not age a backup.** The caller orders the series, and [`ages`] does not count
//! a jump in its times.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use jiff::{SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The largest error of a clock that counts as the passing of time.
pub const MAX_CLOCK_STEP: SignedDuration = SignedDuration::from_hours(1);

/// The time that a copy is known to have taken, or for which it is known to have been current.
pub type Span = RangeInclusive<Timestamp>;

/// Returns the time from the end of each span to the end of the first.
///
/// A step of the clock cannot be told from an outage. So an interval counts as no longer than the one before it, apart
/// from [`MAX_CLOCK_STEP`], and as zero if it is negative.
pub fn ages(newest_first: &[Span]) -> Vec<SignedDuration> {
    let between =
        |earlier: &Timestamp, later: &Timestamp| later.duration_since(*earlier).max(SignedDuration::ZERO);
    let intervals: Vec<_> =
        newest_first.windows(2).map(|pair| between(pair[1].end(), pair[0].start())).collect();
    let mut ages = Vec::new();
    let mut age = SignedDuration::ZERO;
    for (index, span) in newest_first.iter().enumerate() {
        ages.push(age);
        let Some(interval) = intervals.get(index) else { break };
        // The oldest interval has none before it.
        let usual = intervals.get(index + 1).or_else(|| intervals.get(index.checked_sub(1)?));
        let limit = usual.copied().unwrap_or_default() + MAX_CLOCK_STEP;
        age += between(span.start(), span.end()) + limit.min(*interval);
    }
    ages
}

/// The backups to keep. A backup is kept if any rule selects it, and a policy without rules keeps all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Retention {
    /// The number of most recent backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_last: Option<u32>,
    /// The number of hours whose last backup is kept. Periods without a backup do not count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_hourly: Option<u32>,
    /// The number of days whose last backup is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_daily: Option<u32>,
    /// The number of ISO weeks whose last backup is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_weekly: Option<u32>,
    /// The number of months whose last backup is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_monthly: Option<u32>,
    /// The number of years whose last backup is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_yearly: Option<u32>,
    /// A duration such as `48h`. All backups that finished this close to the newest one, or later, are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_within: Option<String>,
}

impl Retention {
    /// Returns whether the policy has no rules.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns for each backup whether `keepWithin` selects it. A malformed duration selects all.
    pub fn keeps_within(&self, newest_first: &[Span]) -> Vec<bool> {
        let within = self.keep_within.as_deref().map(apimachinery::duration::parse);
        let is_recent = |age| within.is_some_and(|limit| limit.is_none_or(|limit| age <= limit));
        ages(newest_first).into_iter().map(is_recent).collect()
    }

    /// Returns for each time whether one of the other rules keeps its backup. The newest always is kept.
    pub fn keeps(&self, newest_first: &[Timestamp]) -> Vec<bool> {
        let last = self.keep_last.unwrap_or(0).max(1) as usize;
        let mut kept: Vec<bool> =
            (0..newest_first.len()).map(|index| self.is_empty() || index < last).collect();
        for (count, period) in [
            (self.keep_hourly, "%F %H"),
            (self.keep_daily, "%F"),
            (self.keep_weekly, "%G %V"),
            (self.keep_monthly, "%Y %m"),
            (self.keep_yearly, "%Y"),
        ] {
            let Some(count) = count else { continue };
            // After a step of the clock, a period can occur twice in the series.
            let mut periods = BTreeMap::new();
            for (index, time) in newest_first.iter().enumerate() {
                periods.entry(time.strftime(period).to_string()).or_insert(index);
            }
            periods.values().rev().take(count as usize).for_each(|index| kept[*index] = true);
        }
        kept
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_rule_keeps_the_last_backup_of_its_periods() {
        // 2027-01-04 is a Monday, and the ISO week before it spans the new year.
        let times = [
            "2027-01-04T03:30",
            "2027-01-04T03:00",
            "2027-01-04T01:00",
            "2027-01-03T23:00",
            "2026-12-31T12:00",
            "2026-12-20T12:00",
            "2026-10-01T12:00",
        ];
        let times = times.map(|time| format!("{time}Z").parse().unwrap());
        for (policy, expected) in [
            (json!({}), "xxxxxxx"),
            (json!({"keepLast": 0}), "x......"),
            (json!({"keepLast": 2}), "xx....."),
            (json!({"keepHourly": 2}), "x.x...."),
            (json!({"keepDaily": 3}), "x..xx.."),
            (json!({"keepWeekly": 3}), "x..x.x."),
            (json!({"keepMonthly": 3}), "x...x.x"),
            (json!({"keepYearly": 9, "keepLast": 2}), "xx..x.."),
            (json!({"keepWithin": "2h30m"}), "xxx...."),
            (json!({"keepWithin": "soon"}), "xxxxxxx"),
        ] {
            assert_eq!(kept(&policy, &times), expected, "{policy}");
        }
    }

    fn kept(policy: &serde_json::Value, times: &[Timestamp]) -> String {
        let retention = Retention::deserialize(policy).unwrap();
        let spans: Vec<Span> = times.iter().map(|time| *time..=*time).collect();
        let rules = retention.keeps(times).into_iter().zip(retention.keeps_within(&spans));
        rules.map(|(by_count, by_age)| if by_count || by_age { 'x' } else { '.' }).collect()
    }

    #[test]
    fn step_of_the_clock_ages_no_backup() {
        let within = json!({"keepWithin": "4h"});
        for (policy, hours, expected) in [
            (&within, &[106, 105, 104, 103, 102, 101][..], "xxxxx."),
            (&within, &[177, 104, 103, 102, 101], "xxxx."),
            (&within, &[177, 104], "xx"),
            (&within, &[178, 177, 104], "xxx"),
            // The clock was behind, and then ahead, for one backup.
            (&within, &[106, 0, 104, 103, 102, 101], "xxxxxx"),
            (&within, &[106, 177, 104, 103], "xxxx"),
            (&json!({"keepDaily": 3}), &[100, 0, 99, 75, 50, 25], "x..xx."),
        ] {
            let times = hours.iter().map(|hour| Timestamp::from_second(hour * 3600).unwrap());
            assert_eq!(kept(policy, &Vec::from_iter(times)), expected, "{policy} {hours:?}");
        }
    }
}
