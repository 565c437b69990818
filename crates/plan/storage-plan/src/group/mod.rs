//! The snapshots of consistency groups ([`plan_core::group`]), their schedules, and the limit of a freeze.

pub(crate) mod expiry;
pub mod rollback;
mod schedule;
pub mod snapshot;
pub(crate) mod stranded;
pub mod unchanged;

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
pub use plan_core::group::{Group, groups, is_standalone, of_resource, of_workload, of_writers, only_reads};
use plan_core::objects::{annotation, name};
pub use stead_api::group::CONSISTENCY_LABEL as LABEL;
pub use stead_api::group::*;

pub use schedule::SnapshotSchedulePlanner;
pub use snapshot::{GroupSnapshotExt, GroupSnapshotPlanner};
pub use stranded::StrandedSnapshotPlanner;

/// The reasons for which group snapshots and their schedules need attention.
pub mod reasons {
    /// The latest snapshot of a set failed.
    pub const FAILED: &str = "GroupSnapshotFailed";
    /// The schedule is suspended.
    pub const SUSPENDED: &str = "SnapshotScheduleSuspended";
    /// The schedule's workload is missing, or has volumes that cannot be copied.
    pub const SOURCE_UNAVAILABLE: &str = "SnapshotSourceUnavailable";
}

/// The annotation of a VolumeSnapshotContent whose data is not kept in the trash after its deletion.
pub const SKIP_TRASH_ANNOTATION: &str = "stead.dev/skip-trash";
/// The pod annotation that limits how long its group stays frozen, in seconds.
pub const MAX_FREEZE_ANNOTATION: &str = "stead.dev/max-freeze-seconds";
/// The default limit for a group with several pods, which may elect a new primary after a long pause.
const REPLICATED_FREEZE_LIMIT: Duration = Duration::from_secs(10);
/// The default limit for a single pod.
const SINGLE_FREEZE_LIMIT: Duration = Duration::from_secs(600);
/// The highest value of [`MAX_FREEZE_ANNOTATION`].
const MAX_FREEZE_SECONDS: u64 = 3600;

/// Returns how long the pods of a group may stay frozen: the lowest annotated limit, or else the default.
///
/// # Errors
///
/// Returns a message that names the pod with an invalid annotation.
pub fn freeze_limit(pods: &[&Pod]) -> Result<Duration, String> {
    let mut limits = Vec::new();
    for pod in pods {
        let Some(text) = annotation(&pod.metadata, MAX_FREEZE_ANNOTATION) else { continue };
        let seconds = text.parse().ok().filter(|seconds| (1..=MAX_FREEZE_SECONDS).contains(seconds));
        limits.push(seconds.map(Duration::from_secs).ok_or_else(|| {
            format!(
                "pod/{}: metadata.annotations[{MAX_FREEZE_ANNOTATION}]: {text:?}: write a number of seconds from 1 to \
                 {MAX_FREEZE_SECONDS}, like 30",
                name(&pod.metadata)
            )
        })?);
    }
    let default = if pods.len() > 1 { REPLICATED_FREEZE_LIMIT } else { SINGLE_FREEZE_LIMIT };
    Ok(limits.into_iter().min().unwrap_or(default))
}
