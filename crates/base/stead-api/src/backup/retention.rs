//! Retention policies, with the meaning of restic's `--keep-*` options. Periods are calendar periods in UTC.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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

    /// Returns whether `keepWithin` selects `time`. A malformed duration selects every time.
    pub fn is_within(&self, time: Timestamp, newest: Timestamp) -> bool {
        let within = self.keep_within.as_deref().map(apimachinery::duration::parse);
        within.is_some_and(|limit| limit.is_none_or(|limit| newest.duration_since(time) <= limit))
    }

    /// Returns for each time whether its backup is kept. The newest always is.
    pub fn keeps(&self, newest_first: &[Timestamp]) -> Vec<bool> {
        let last = self.keep_last.unwrap_or(0).max(1) as usize;
        let is_recent = |time| self.is_within(time, newest_first[0]);
        let times = || newest_first.iter().copied().enumerate();
        let mut kept: Vec<bool> =
            times().map(|(index, time)| self.is_empty() || index < last || is_recent(time)).collect();
        for (count, period) in [
            (self.keep_hourly, "%F %H"),
            (self.keep_daily, "%F"),
            (self.keep_weekly, "%G %V"),
            (self.keep_monthly, "%Y %m"),
            (self.keep_yearly, "%Y"),
        ] {
            let Some(count) = count else { continue };
            let mut periods: Vec<_> = times().collect();
            periods.dedup_by_key(|(_, time)| time.strftime(period).to_string());
            periods.iter().take(count as usize).for_each(|(index, _)| kept[*index] = true);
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
            let kept = Retention::deserialize(&policy).unwrap().keeps(&times);
            let kept: String = kept.into_iter().map(|is_kept| if is_kept { 'x' } else { '.' }).collect();
            assert_eq!(kept, expected, "{policy}");
        }
    }
}
