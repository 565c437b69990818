//! The nodes' reports on change tracking and damaged copies, and the limits for freezes of volumes without it.

use std::fmt;
use std::time::Duration;

use apimachinery::size::format_bytes;
use plan_core::World;
use plan_core::objects::annotation;
use serde::{Deserialize, Serialize};

use crate::group::{MAX_FREEZE_ANNOTATION, freeze_limit};

/// The time for which a forecast is valid. It spans a weekly schedule.
pub const FORECAST_TTL: Duration = Duration::from_hours(8 * 24);
/// The time for which a missed write or a damaged copy is reported.
pub const FINDING_TTL: Duration = Duration::from_hours(24);
/// The advice for a volume without change tracking.
pub const REMEDY: &str = "move the data to a disk for which `stead check` reports change tracking";
/// The longest freeze without a warning, unless the pods have chosen a limit.
const TOLERATED_FREEZE: Duration = Duration::from_secs(5);
/// A longer freeze of a tracked volume is reported, because a native snapshot would avoid it.
pub const SLOW_FREEZE: Duration = Duration::from_secs(1);

/// The advice for a file that write tracking refuses.
pub const UNTRACKED_REMEDY: &str =
    "move the volume to another disk: ext4 or XFS with default options, or btrfs";
/// Rereading a smaller file needs no warning.
const COSTLY_BYTES: u64 = 32 << 20;

/// The state of a volume at its last freeze, and the findings in its copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TrackingReport {
    /// Set for the first untracked volume of its group on the node, and covers all of them.
    pub forecast: Option<Forecast>,
    /// The name of a file in which a scrub has found an unreported change.
    pub missed_write: Option<String>,
    /// The latest damage to a copy of the volume. Damage that remains takes precedence.
    pub damage: Option<Damage>,
    /// The duration of the last freeze, if it listed the files of a tracked volume and exceeded [`SLOW_FREEZE`].
    pub slow_freeze: Option<Duration>,
    /// The most costly file that write tracking has refused within [`FINDING_TTL`].
    pub untracked: Option<UntrackedFile>,
}

/// A file that write tracking has refused, on a disk where it works.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UntrackedFile {
    /// The name of the file.
    pub file: String,
    /// Its size.
    pub bytes: u64,
    /// Whether it is being written, so that copies read it completely.
    pub is_changing: bool,
    /// The reason for the refusal.
    pub reason: String,
}

impl UntrackedFile {
    /// Orders files by the cost of their refusal.
    pub fn cost(&self) -> (bool, u64) {
        (self.is_changing, self.bytes)
    }

    /// Returns whether the file prolongs each freeze noticeably.
    pub fn is_costly(&self) -> bool {
        self.is_changing && self.bytes >= COSTLY_BYTES
    }
}

/// A block of a copy that has failed its checksum, or cannot be read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Damage {
    /// The name of a snapshot or of replaced data on the node, or empty for the copy of a standby or a move.
    pub copy: String,
    /// The path within the volume.
    pub file: String,
    /// The position in the file, in bytes.
    pub offset: u64,
    /// Whether the block is restored from the volume.
    pub is_repaired: bool,
}

/// The predicted freeze of volumes without change tracking.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    /// The time to read `bytes`.
    pub duration: Duration,
    /// The size of the files that are read during the freeze.
    pub bytes: u64,
    /// The reason why changes are not tracked.
    pub reason: String,
}

impl fmt::Display for Forecast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.duration.as_millis().div_ceil(1000);
        let size = format_bytes(self.bytes);
        write!(f, "the pods must be frozen for about {seconds} s to reread {size}, because {}", self.reason)
    }
}

impl Forecast {
    /// Returns the message that refuses a freeze, if it cannot finish within `limit`.
    pub fn refusal(&self, limit: Duration) -> Option<String> {
        (self.duration > limit).then(|| {
            format!(
                "{self}, but their limit is {} s: {REMEDY}, or raise the limit with the pod annotation \
                 {MAX_FREEZE_ANNOTATION}",
                limit.as_secs()
            )
        })
    }
}

/// Returns the durations above which a freeze of a PVC's group is reported and refused, if it has pods.
pub fn thresholds(world: &World, namespace: &str, claim: &str) -> Option<(Duration, Duration)> {
    limits(world, namespace, claim, TOLERATED_FREEZE)
}

/// Returns the duration above which a freeze of a PVC's group is reported: `default`, unless its pods have a limit.
pub fn tolerated_freeze(world: &World, namespace: &str, claim: &str, default: Duration) -> Option<Duration> {
    limits(world, namespace, claim, default).map(|(tolerated, _)| tolerated)
}

fn limits(world: &World, namespace: &str, claim: &str, default: Duration) -> Option<(Duration, Duration)> {
    let group = plan_core::group::of_claim(world, namespace, claim);
    let pods: Vec<_> = group.pods.iter().filter_map(|pod| Some(&**world.pods.get(namespace, pod)?)).collect();
    if pods.is_empty() {
        return None;
    }
    let limit = freeze_limit(&pods).ok()?;
    let is_chosen = pods.iter().any(|pod| annotation(&pod.metadata, MAX_FREEZE_ANNOTATION).is_some());
    Some((if is_chosen { limit / 2 } else { default }, limit))
}
