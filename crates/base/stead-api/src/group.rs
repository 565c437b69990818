//! The GroupSnapshot and SnapshotSchedule kinds.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, MicroTime, ObjectMeta, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::Phase;
use crate::backup::retention::Retention;
use crate::meta::is_terminating;
use crate::workload::WorkloadRef;

/// The label that joins workloads, pods and PVCs into one consistency group.
pub const CONSISTENCY_LABEL: &str = "stead.dev/consistency-group";
/// The label that names the GroupSnapshot of a VolumeSnapshot and its content.
pub const SNAPSHOT_LABEL: &str = "stead.dev/group-snapshot";
/// The label that names the schedule of a GroupSnapshot, its VolumeSnapshots and their contents.
pub const SCHEDULE_LABEL: &str = "stead.dev/snapshot-schedule";
/// The annotation of a snapshot before an update that still waits for the snapshots of related databases.
pub const AWAITS_RELATED: &str = "stead.dev/awaits-related";

/// A local snapshot of all volumes of a workload at one instant. It owns one VolumeSnapshot for each PVC.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GroupSnapshot {
    /// Standard object metadata.
    #[schemars(with = "crate::upstream::ObjectMeta")]
    pub metadata: ObjectMeta,
    /// The request. It is immutable.
    pub spec: GroupSnapshotSpec,
    /// The progress and result.
    pub status: GroupSnapshotStatus,
}

/// The source of a group snapshot.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct GroupSnapshotSpec {
    /// The name of the StatefulSet. The snapshot covers its whole consistency group.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stateful_set: String,
    /// The name of the Deployment, instead of `statefulSet`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub deployment: String,
    /// A custom resource with PVCs, as `KIND.GROUP/NAME`, instead of `statefulSet`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource: String,
    /// Whether `rollout undo --with-data` returns to this snapshot. It then expires after later updates.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub before_update: bool,
}

/// The revision of a workload that wrote the data in a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct SnapshotRevision {
    /// The number in `rollout history`.
    pub number: i64,
    /// The uid of the workload.
    pub workload_uid: String,
    /// Whether all pods had this revision and were Ready.
    pub ready: bool,
    /// Whether the rollout of this revision had completed, even if a pod has failed since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub served: bool,
    /// Whether the workload had no other update in the preceding hour. Restarts do not count.
    pub first_attempt: bool,
    /// A hash of the pod template, which a restart does not change.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub template_hash: String,
    /// The IDs of the images that the pods of this revision ran.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub image_ids: Vec<String>,
    /// The last earlier revision with another template or other images, if that has a snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_number: Option<i64>,
    /// The Secret with the saved objects. The snapshots of one revision can share it.
    pub secret_name: String,
}

/// The progress and result of a group snapshot.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct GroupSnapshotStatus {
    /// `Pending`, `Running`, `Completed` or `Failed`.
    pub phase: Phase,
    /// The error of the last attempt.
    pub message: String,
    /// The number of attempts that were started.
    pub attempts: u32,
    /// The names of the VolumeSnapshots of the current attempt.
    pub snapshots: Vec<String>,
    /// The instant that the snapshot captures. A scheduled run that finds the volumes unchanged advances it.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub snapshot_time: Option<Time>,
    /// The first `snapshotTime`, if that has advanced. The snapshot captures every instant in between.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub unchanged_since: Option<Time>,
    /// The time at which the snapshot completed or failed.
    #[schemars(with = "Option<crate::upstream::MicroTime>")]
    pub completion_time: Option<MicroTime>,
    /// The pods of generated databases that received the writes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub primaries: Vec<String>,
    /// The time for which the pods were frozen.
    pub frozen_milliseconds: u64,
    /// The revision that wrote the data. Release 0.4 records it only if `spec.beforeUpdate` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<SnapshotRevision>,
    /// `Reconciling` until the end; then `Complete`, or `Failed` and `Stalled`. The API server derives them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<crate::upstream::Condition>")]
    pub conditions: Vec<Condition>,
}

/// Creates GroupSnapshots periodically, and deletes old ones. Deleting the schedule keeps its snapshots.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SnapshotSchedule {
    /// Standard object metadata.
    #[schemars(with = "crate::upstream::ObjectMeta")]
    pub metadata: ObjectMeta,
    /// The desired state.
    pub spec: SnapshotScheduleSpec,
    /// The observed state.
    pub status: SnapshotScheduleStatus,
}

/// The source, times and retention of scheduled snapshots.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct SnapshotScheduleSpec {
    /// The name of the StatefulSet.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stateful_set: String,
    /// The name of the Deployment, instead of `statefulSet`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub deployment: String,
    /// A custom resource with PVCs, as `KIND.GROUP/NAME`, instead of `statefulSet`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource: String,
    /// The times in cron format.
    pub schedule: String,
    /// The time zone of the schedule. The default is UTC.
    pub time_zone: Option<String>,
    /// Whether to stop creating and deleting snapshots.
    pub suspend: bool,
    /// The snapshots to keep. At least one rule is required.
    pub retention: Retention,
}

/// The observed state of a snapshot schedule.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct SnapshotScheduleStatus {
    /// The last scheduled time for which a snapshot was created or compared.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub last_schedule_time: Option<Time>,
    /// The instant that the latest complete snapshot captures.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub last_successful_time: Option<Time>,
    /// `Running` while the volumes are compared with the latest snapshot, and `Changed` until a new one is created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Comparison>,
}

/// The state of the check whether a scheduled run needs a new snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Comparison {
    /// The nodes are comparing the volumes.
    Running,
    /// A volume may have changed.
    #[serde(other)]
    Changed,
}

crate::resource!(GroupSnapshot, NamespaceResourceScope, "groupsnapshots");
crate::resource!(SnapshotSchedule, NamespaceResourceScope, "snapshotschedules");

impl SnapshotSchedule {
    /// Returns the workload whose group is copied.
    pub fn workload(&self) -> WorkloadRef<'_> {
        WorkloadRef::from_fields(&self.spec.stateful_set, &self.spec.deployment, &self.spec.resource)
    }
}

impl GroupSnapshot {
    /// Returns the workload whose group is copied.
    pub fn workload(&self) -> WorkloadRef<'_> {
        WorkloadRef::from_fields(&self.spec.stateful_set, &self.spec.deployment, &self.spec.resource)
    }

    /// Returns whether the snapshot is still to be taken.
    pub fn has_work(&self) -> bool {
        !self.status.phase.is_finished() && !is_terminating(&self.metadata)
    }

    /// Returns the instant that the snapshot captures, if it is complete and not being deleted.
    pub fn taken_at(&self) -> Option<Timestamp> {
        let is_usable = self.status.phase == Phase::Completed && !is_terminating(&self.metadata);
        if is_usable { self.status.snapshot_time.as_ref().map(|time| time.0) } else { None }
    }

    /// Returns whether the snapshots of related databases are still to be taken.
    pub fn awaits_related(&self) -> bool {
        self.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(AWAITS_RELATED))
    }

    /// Returns the earliest instant that the snapshot captures. Its volumes were unchanged until [`Self::taken_at`].
    pub fn first_taken_at(&self) -> Option<Timestamp> {
        let last = self.taken_at()?;
        Some(self.status.unchanged_since.as_ref().map_or(last, |first| first.0.min(last)))
    }
}
