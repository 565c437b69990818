//! The copies that a BackupSchedule adds to its backups, as `stead protect` sets them up.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::workload::WorkloadRef;

/// The workloads that get local copies and rehearsals, where the disks have room.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Protection {
    /// The workloads, such as `sts/db`. The default is all in the schedule's scope, including later ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub only: Vec<String>,
    /// Whether to start the workloads of one namespace from each backup, by turns. The default is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rehearse: Option<bool>,
    /// The bytes that these rehearsals may download in a calendar month, before compression, such as `200Gi`. The
    /// default is the size of all volumes in the backup, and at least `50Gi`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::upstream::Quantity>")]
    pub rehearsal_budget: Option<Quantity>,
}

/// The downloads of a schedule's rehearsals in one calendar month, in UTC.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RehearsalUsage {
    /// The creation time of the last rehearsal that is counted. It determines the month.
    #[schemars(with = "Option<crate::upstream::Time>")]
    pub time: Option<Time>,
    /// The bytes that they have downloaded, before compression.
    pub bytes: u64,
}

/// The protection of one workload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ProtectedWorkload {
    /// The workload's namespace.
    pub namespace: String,
    /// The workload, such as `sts/db`.
    pub workload: String,
    /// Whether it gets snapshots, periodically and before updates.
    pub snapshots: bool,
    /// Whether its volumes get standby copies.
    pub standby: bool,
    /// Whether it takes part in rehearsals.
    pub rehearsal: bool,
    /// Whether a disk lacks room to restore it, even without the periodic snapshots that stead may delete.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_room_to_restore: bool,
    /// The parts that it should get and does not, each with the reason.
    pub skipped: Vec<String>,
    /// The parts that cannot apply to it, each with the reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<String>,
    /// Whether a part is skipped only until the next measurement of a disk.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_measurement: bool,
    /// Whether backups skip one of its PVCs that is not excluded.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_backups: bool,
}

impl Protection {
    /// The default of `spec.retention.keepWithin` in a schedule with a protection.
    pub const KEEP_WITHIN: &str = "48h";

    /// Returns whether a workload in the schedule's scope is selected.
    pub fn selects(&self, workload: WorkloadRef<'_>) -> bool {
        self.only.is_empty() || self.only.iter().any(|entry| WorkloadRef::parse(entry) == Some(workload))
    }
}

impl ProtectedWorkload {
    /// Returns whether this is the entry of a workload.
    pub fn is_about(&self, namespace: &str, workload: WorkloadRef<'_>) -> bool {
        self.namespace == namespace && WorkloadRef::parse(&self.workload) == Some(workload)
    }
}
