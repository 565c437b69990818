//! The ceiling on the age of all copies, which `spec.keepAtMost` of a BackupSchedule sets.

use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The lowest and the highest ceiling.
const LIMITS: std::ops::RangeInclusive<SignedDuration> =
    SignedDuration::from_secs(10)..=SignedDuration::from_hours(36_500 * 24);
/// The advice for a value that [`parse`] rejects.
pub const FORMAT: &str = "must be a time from 10s to 36500d in d, h or s, such as 30d";

/// Parses a ceiling. Minutes are rejected, because a user who writes `6m` for six months would lose all backups.
pub fn parse(text: &str) -> Option<SignedDuration> {
    apimachinery::duration::parse_with_days(text)
        .filter(|limit| !text.contains('m') && LIMITS.contains(limit))
}

/// One application of a ceiling, to a repository or to the nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct CeilingSpec {
    /// The ceiling, such as `30d`.
    pub keep_at_most: String,
    /// Keeps the data from this time on, even if the clock shows that it has reached the ceiling.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub before: Option<Time>,
    /// Whether it applies to the whole cluster instead of the object's namespace. Only valid in kube-system.
    pub all_namespaces: bool,
    /// Whether it applies to the snapshots and the trash on the nodes instead of the repository.
    pub nodes: bool,
}

/// The result of applying a ceiling.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct CeilingResult {
    /// The copies that were removed or made smaller, up to 500.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<AgedCopy>,
    /// The copies that have reached the ceiling and remain, up to 500.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<AgedCopy>,
    /// The IDs of the backups among those.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept_backups: Vec<String>,
    /// The time of the oldest data in all other copies, including the unused data in a repository's files.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub oldest: Option<Time>,
    /// Whether the repository's bucket keeps the versions of deleted files.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub versioning: bool,
}

/// A copy that has reached a ceiling.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct AgedCopy {
    /// The copy, such as `backup 2d00bc14`.
    pub name: String,
    /// The time of its oldest data. It is unset if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub time: Option<Time>,
    /// What happens to it, or why it remains.
    pub message: String,
    /// The arguments of the `stead` command that helps to remove a copy that remains.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub command: String,
}

/// The time that counts towards a ceiling.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct CeilingClock {
    /// The last time that the leader has recorded.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub time: Option<Time>,
    /// The periods that do not count, oldest first.
    pub gaps: Vec<ClockGap>,
}

/// A period in which the clock has stepped or no leader has run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ClockGap {
    /// Its start.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub from: Option<Time>,
    /// Its end.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub to: Option<Time>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ceiling_needs_an_unambiguous_unit() {
        assert_eq!(parse("30d"), Some(SignedDuration::from_hours(720)));
        assert_eq!(parse("1d12h"), parse("129600s"));
        for text in ["6m", "30", "0", "0d", "-1d", "5s", "1y", "", "36501d"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
